//! Frameworks and tasks as rows, including the recently completed ones.

use resources::types::id::Principal;
use schema::SearchPage;

use super::capacity::Amounts;
use super::inventory::volume_ids;
use super::query::{Field, Query, Row};
use crate::api::render::read_context::ReadContext;
use crate::api::render::unversioned::seconds;
use crate::api::request::error::ApiError;
use crate::leader::View;
use crate::state::{Framework, Task};

struct FrameworkRow<'a>(&'a ReadContext<'a>, &'a Framework);

impl Row for FrameworkRow<'_> {
    const SEARCHED: &'static str = "id name state user principal hostname roles";
    const OTHERS: &'static str = "tasks subscribed_at failover_timeout suppressed_roles";

    fn get(&self, name: &str) -> Field<'_> {
        let Self(context, framework) = *self;
        let info = &framework.info;
        match name {
            "id" => Field::text(framework.id.as_str()),
            "name" => Field::text(&info.name),
            "state" if framework.removed_at.is_some() => Field::text("removed"),
            "state" if framework.is_subscribed() => Field::text("connected"),
            "state" => Field::text("disconnected"),
            "user" => Field::text(&info.user),
            "principal" => Field::optional(info.principal.as_ref().map(Principal::as_str)),
            "hostname" => Field::text(&info.hostname),
            "roles" => Field::List(info.roles.iter().map(ToString::to_string).collect()),
            "tasks" => {
                let tasks = framework.tasks.values();
                Field::Count(tasks.filter(|it| context.can_view_task(framework, it)).count() as u64)
            }
            "subscribed_at" => Field::Number(seconds(framework.subscribed_at)),
            "failover_timeout" => Field::Number(info.failover_timeout.as_secs_f64()),
            _ => Field::List(framework.suppressed.iter().map(ToString::to_string).collect()),
        }
    }
}

pub(super) fn frameworks(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let all = context.frameworks().chain(context.completed_frameworks());
    query.run(all.map(|framework| FrameworkRow(context, framework)))
}

struct TaskRow<'a>(&'a View, &'a Framework, &'a Task);

impl Row for TaskRow<'_> {
    const SEARCHED: &'static str = "id name state role framework agent_id hostname";
    const OTHERS: &'static str =
        "framework_id ended message launched_at volumes cpus mem disk gpus";

    fn get(&self, name: &str) -> Field<'_> {
        let Self(view, framework, task) = *self;
        match name {
            "id" => Field::text(task.task_id.as_str()),
            "name" => Field::text(task.name.as_str()),
            "state" => Field::text(task.state.as_str()),
            "role" => Field::text(task.role.as_str()),
            "framework" => Field::text(&framework.info.name),
            "framework_id" => Field::text(framework.id.as_str()),
            "agent_id" => Field::text(task.agent_id.as_str()),
            "hostname" => {
                Field::optional(view.state.agent(&task.agent_id).map(|it| &*it.info.hostname))
            }
            "message" => Field::optional(task.status().and_then(|status| status.message)),
            "ended" => Field::Flag(task.state.is_terminal()),
            "launched_at" => Field::Number(seconds(task.launched_at)),
            "volumes" => volume_ids(&task.resources),
            _ => Amounts::of(task.resources.iter()).get(name),
        }
    }
}

pub(super) fn tasks(context: &ReadContext<'_>, query: &Query) -> Result<SearchPage, ApiError> {
    let all = context.frameworks().chain(context.completed_frameworks());
    let selected = all.filter(|framework| query.allows("framework_id", framework.id.as_str()));
    query.run(selected.flat_map(|framework| {
        let tasks = framework.completed_tasks.values().chain(framework.tasks.values());
        let visible = tasks.filter(move |task| context.can_view_task(framework, task));
        visible.map(move |task| TaskRow(context.view, framework, task))
    }))
}
