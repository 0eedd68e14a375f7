//! Who asks, and what of the agent they may see (spec §9). Must not know how an answer is written.
//! Next: `http/files.rs`.

use std::collections::BTreeMap;

use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use edge::auth::{Action, Realm, Viewer};
use proto::mesos::v1;
use resources::task::ExecutorName;
use resources::types::id::{FrameworkId, Principal};

use super::{Server, plain, render};
use crate::core::tasks::row::{ExecutorKind, FrameworkRow};
use crate::driver::{ExecutorView, TaskView, View};

/// Whose credentials an endpoint asks for; none for open ones. Executors show a token instead.
fn realm(path: &str) -> Option<Realm> {
    match path {
        "/health" | "/version" | "/api/v1/executor" => None,
        "/api/v1" | "/logging/toggle" => Some(Realm::Readwrite),
        _ => Some(Realm::Readonly),
    }
}

/// Who asks, where that is asked for.
pub(super) async fn authenticate(
    server: &Server,
    path: &str,
    headers: &HeaderMap,
) -> Result<Option<Principal>, Box<Response>> {
    let Some(realm) = realm(path) else { return Ok(None) };
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let known = server.access.authenticator.http(realm, header).await;
    known.map_err(|error| {
        let challenge = [(WWW_AUTHENTICATE, realm.challenge("agent"))];
        Box::new((StatusCode::UNAUTHORIZED, challenge, error.to_string()).into_response())
    })
}

/// Whether the endpoint may be read at all.
pub(super) fn may_read(path: &str, viewer: &Viewer<'_>) -> bool {
    match path {
        "/flags" => viewer.sees_flags(),
        "/metrics" | "/metrics/snapshot" => viewer.reads("/metrics/snapshot"),
        "/containers" | "/files/debug" | "/logging/toggle" | "/monitor/statistics" => {
            viewer.reads(path)
        }
        _ => true,
    }
}

/// The answer to what somebody may not do.
pub(super) fn forbidden(what: &str) -> Response {
    plain(StatusCode::FORBIDDEN, format!("{what} not for everybody"))
}

/// The agent as its reader may see it. What it has in total stays whole.
pub(super) fn seen(mut view: View, viewer: &Viewer<'_>) -> View {
    if viewer.is_unlimited() {
        return view;
    }
    let users = Users::of(&view);
    let sees = |id: &FrameworkId| viewer.may(Action::ViewFramework, users.framework(id));
    let sees_executor = |executor: &ExecutorView| {
        sees(&executor.name.framework_id)
            && viewer.may(Action::ViewExecutor, users.executor(executor))
    };
    let sees_task = |task: &TaskView| {
        let own = user(task);
        let user = own.as_deref().or_else(|| users.framework(&task.name.framework_id));
        sees(&task.name.framework_id) && viewer.may(Action::ViewTask, user)
    };
    view.frameworks.retain(|id, _| sees(id));
    view.executors.retain(sees_executor);
    view.completed_executors.retain(sees_executor);
    view.tasks.retain(sees_task);
    view.completed_tasks.retain(sees_task);
    let declared = &mut view.identity.info.resources;
    *declared = declared.iter().filter(|resource| viewer.sees(resource)).cloned().collect();
    view.unavailable.retain(|found| viewer.sees(&found.volume));
    view.disk.retain(|key, _| viewer.sees_role(key.role.as_str()));
    view.pending.retain(|order| viewer.sees_operation(&order.operation));
    view.ended.retain(|ended| {
        ended.operation.as_ref().is_some_and(|operation| viewer.sees_operation(operation))
    });
    view
}

/// As whom things run here.
pub(super) struct Users {
    frameworks: BTreeMap<FrameworkId, String>,
    /// Of commands, by the executor that stands for each.
    commands: BTreeMap<ExecutorName, String>,
    /// Of executors that their frameworks gave.
    executors: BTreeMap<ExecutorName, String>,
}

impl Users {
    /// Those of everything that is there, and of what ended lately.
    pub(super) fn of(view: &View) -> Self {
        let framework = |(id, row): (&FrameworkId, &FrameworkRow)| {
            (id.clone(), render::framework_info(id, row).user)
        };
        let command = |task: &TaskView| {
            let framework_id = task.name.framework_id.clone();
            let executor_id = task.row.executor_id.clone();
            Some((ExecutorName { framework_id, executor_id }, user(task)?))
        };
        let executor = |executor: &ExecutorView| {
            Some((executor.name.clone(), render::executor_info(executor).command?.user?))
        };
        Self {
            frameworks: view.frameworks.iter().map(framework).collect(),
            commands: view.completed_tasks.iter().chain(&view.tasks).filter_map(command).collect(),
            executors: view
                .completed_executors
                .iter()
                .chain(&view.executors)
                .filter_map(executor)
                .collect(),
        }
    }

    /// The user of a framework; none of one that is over.
    fn framework(&self, id: &FrameworkId) -> Option<&str> {
        self.frameworks.get(id).map(String::as_str)
    }

    /// The user of an executor: who was named for it, or else its framework's.
    pub(super) fn executor(&self, executor: &ExecutorView) -> Option<&str> {
        let named = match executor.row.kind {
            ExecutorKind::Command => self.commands.get(&executor.name),
            _ => self.executors.get(&executor.name),
        };
        named.map(String::as_str).or_else(|| self.framework(&executor.name.framework_id))
    }
}

/// Whom a task says that it runs as.
fn user(task: &TaskView) -> Option<String> {
    let v1::TaskInfo { command, executor, .. } = render::stored(&task.row.info.wire);
    command.and_then(|command| command.user).or_else(|| executor?.command?.user)
}
