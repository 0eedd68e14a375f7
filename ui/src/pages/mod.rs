//! The content of each URL. `list.rs` builds tables with search, sorting and paging, `lists.rs`
//! defines those that several pages show, and `doctor.rs` gathers findings. Each other file has the
//! pages of one subject, as has `services/`.

mod agents;
mod doctor;
mod drains;
mod drills;
mod frameworks;
mod history;
mod list;
mod lists;
mod masters;
mod overview;
mod roles;
mod services;
mod storage;
mod tasks;

use futures::FutureExt as _;

use crate::api::Error;
use crate::context::Context;
use crate::view::Reply;

pub(crate) async fn serve(cx: &Context, path: &[&str]) -> Result<Reply, Error> {
    let page = match *path {
        [] => overview::page(cx).boxed(),
        ["masters"] => masters::page(cx).boxed(),
        ["agents"] => lists::AGENTS.page(cx).boxed(),
        ["agents", id] => agents::detail(cx, id).boxed(),
        ["reservations"] => lists::RESERVATIONS.page(cx).boxed(),
        ["reservations", agent, id] => storage::reservation(cx, agent, id).boxed(),
        ["volumes"] => lists::VOLUMES.page(cx).boxed(),
        ["volumes", agent, ref role @ .., id] => {
            storage::volume(cx, agent, role.join("/"), id).boxed()
        }
        ["roles"] => roles::list(cx).boxed(),
        ["roles", ref role @ ..] => roles::detail(cx, role.join("/")).boxed(),
        ["services"] => services::list(cx).boxed(),
        ["services", name] => services::detail(cx, name).boxed(),
        ["services", name, "events"] => services::activity::events(cx, name).boxed(),
        ["services", name, "backups"] => services::backups::list(cx, name).boxed(),
        ["frameworks"] => lists::FRAMEWORKS.page(cx).boxed(),
        ["frameworks", id] => frameworks::detail(cx, id).boxed(),
        ["frameworks", id, "offers"] => frameworks::offers(cx, id).boxed(),
        ["tasks"] => lists::TASKS.page(cx).boxed(),
        ["tasks", framework, id] => tasks::detail(cx, framework, id).boxed(),
        ["tasks", framework, id, "files"] => tasks::directory(cx, framework, id).boxed(),
        ["tasks", framework, id, "file"] => tasks::file(cx, framework, id).boxed(),
        ["tasks", framework, id, "download"] => return tasks::download(cx, framework, id).await,
        ["operations"] => lists::OPERATIONS.page(cx).boxed(),
        ["operations", id] => history::operation(cx, id).boxed(),
        ["audit"] => history::audit(cx).boxed(),
        ["audit", id] => history::audit_entry(cx, id).boxed(),
        _ => return Err(Error::missing("page", &cx.path)),
    };
    page.await.map(Reply::Page)
}
