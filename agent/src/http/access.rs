//! Authenticates HTTP clients and filters the agent's state by their ACLs. See
//! `docs/operate/security.md`.
//!
//! `/health`, `/version`, `/probe-master` and `/leader-hint` never need credentials. Of the ACL
//! actions, an agent uses `access_sandboxes`, `access_mesos_logs`, `set_log_level`,
//! `get_endpoints`, those for viewing, and those for nested containers, images and volume data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use edge::auth::{Action, Realm, Viewer, is_service};
use proto::convert::agent::{LEADER_HINT_PATH, PROBE_PATH};
use proto::mesos::v1;
use resources::task::ExecutorName;
use resources::types::id::{FrameworkId, Principal};
use resources::types::role::Role;

use super::{Server, plain, render};
use crate::core::tasks::row::{ExecutorKind, FrameworkRow};
use crate::driver::{ExecutorView, TaskView, View};

/// Returns the realm of an endpoint, or `None` if it needs no credentials. Executors use tokens.
fn realm(path: &str) -> Option<Realm> {
    match path {
        "/health" | "/version" | "/api/v1/executor" | LEADER_HINT_PATH | PROBE_PATH => None,
        _ if path == "/logging/toggle" || path.starts_with("/api/v1") => Some(Realm::Readwrite),
        _ => Some(Realm::Readonly),
    }
}

/// Returns the client's principal, if the endpoint's realm requires one.
pub(super) async fn authenticate(
    server: &Server,
    path: &str,
    headers: &HeaderMap,
) -> Result<Option<Principal>, Box<Response>> {
    let Some(realm) = realm(path) else { return Ok(None) };
    let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let principal = server.access.authenticator.http(realm, header).await;
    principal.map_err(|error| {
        let challenge = [(WWW_AUTHENTICATE, realm.challenge("agent"))];
        Box::new((StatusCode::UNAUTHORIZED, challenge, error.to_string()).into_response())
    })
}

/// Returns the container of the running executor whose token the request has, if any.
pub(super) fn executor_container(server: &Server, headers: &HeaderMap) -> Option<String> {
    let tokens = server.access.executor_tokens.as_deref()?;
    tokens.container(tokens.verify(headers.get(AUTHORIZATION)?.to_str().ok()?)?)
}

/// Refuses a call that gives full access to tasks' data if the agent belongs to a secured cluster
/// but its own port is open. Otherwise an upgrade would open that cluster.
pub(super) fn require_secured_port(server: &Server) -> Result<(), Box<Response>> {
    let is_set = |flag: &str| server.flags.get(flag).is_some_and(|value| !value.is_empty());
    if server.access.required.readwrite || !(is_set("credential") || is_set("tls_cert")) {
        return Ok(());
    }
    let text = "This call gives full access to data, and this agent authenticates to its masters \
                but not its own clients; start it with --authenticate-http-readwrite and \
                --http-credentials";
    Err(Box::new(plain(StatusCode::FORBIDDEN, text)))
}

/// Returns whether the viewer may access the endpoint at all.
pub(super) fn may_read(path: &str, viewer: &Viewer<'_>) -> bool {
    match path {
        "/flags" => viewer.can_view_flags(),
        "/metrics" | "/metrics/snapshot" => viewer.can_read_endpoint("/metrics/snapshot"),
        "/containers" | "/files/debug" | "/logging/toggle" | "/monitor/statistics" => {
            viewer.can_read_endpoint(path)
        }
        _ => true,
    }
}

/// Returns a 403 response. `action` completes the sentence "Not authorized to …".
pub(super) fn forbidden(action: &str) -> Response {
    plain(StatusCode::FORBIDDEN, format!("Not authorized to {action}"))
}

/// Removes from the view what the viewer may not see. The resource total is not filtered.
pub(super) fn filter_view(mut view: View, viewer: &Viewer<'_>) -> View {
    if viewer.is_unlimited() {
        return view;
    }
    let users = Users::of(&view);
    let own_services = users.commands.iter().filter_map(|(name, user)| {
        let id = &name.framework_id;
        let framework = render::framework_info(id, view.frameworks.get(id)?);
        (is_service(&framework.name) && viewer.may(Action::ViewFramework, Some(user))).then_some(id)
    });
    let own_services: BTreeSet<&FrameworkId> = own_services.collect();
    // A team sees its role's executors, also those of frameworks that it does not see.
    let is_confined = viewer.is_confined();
    let can_view_framework = |id: &FrameworkId| {
        is_confined
            || own_services.contains(id)
            || viewer.may(Action::ViewFramework, users.framework(id))
    };
    let can_view_executor = |executor: &ExecutorView| {
        can_view_framework(&executor.name.framework_id)
            && viewer.may_in(
                Action::ViewExecutor,
                users.executor(executor),
                Some(&executor.row.role),
            )
    };
    let can_view_task = |task: &TaskView| {
        let task_user = user(task);
        let user = task_user.as_deref().or_else(|| users.framework(&task.name.framework_id));
        can_view_framework(&task.name.framework_id)
            && viewer.may_in(Action::ViewTask, user, Some(&task.row.role))
    };
    view.frameworks.retain(|id, row| {
        if is_confined {
            viewer.may_in(Action::ViewFramework, None, only_role(id, row).as_ref())
        } else {
            can_view_framework(id)
        }
    });
    view.executors.retain(can_view_executor);
    view.completed_executors.retain(can_view_executor);
    view.tasks.retain(can_view_task);
    view.completed_tasks.retain(can_view_task);
    let declared = &mut view.identity.info.resources;
    *declared = declared.iter().filter(|resource| viewer.can_view(resource)).cloned().collect();
    view.unavailable.retain(|entry| viewer.can_view(&entry.volume));
    Arc::make_mut(&mut view.disk_usage).retain(|key, _| viewer.can_view_role(key.role.as_str()));
    view.pending.retain(|order| viewer.can_view_operation(&order.operation));
    view.completed.retain(|completed| {
        completed.operation.as_ref().is_some_and(|operation| viewer.can_view_operation(operation))
    });
    view
}

/// Returns a framework's role, if it has exactly one.
pub(super) fn only_role(id: &FrameworkId, row: &FrameworkRow) -> Option<Role> {
    let info = proto::convert::framework::from_wire(render::framework_info(id, row), None);
    info.ok()?.only_role().cloned()
}

/// The Unix users of frameworks and executors, which are the objects of ACLs.
pub(super) struct Users {
    frameworks: BTreeMap<FrameworkId, String>,
    /// The users of command tasks, by their implicit executor.
    commands: BTreeMap<ExecutorName, String>,
    /// The users of executors that frameworks defined.
    executors: BTreeMap<ExecutorName, String>,
}

impl Users {
    /// Collects the users of all live and recently completed frameworks and executors.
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

    /// Returns a framework's user, or `None` if the framework has completed.
    fn framework(&self, id: &FrameworkId) -> Option<&str> {
        self.frameworks.get(id).map(String::as_str)
    }

    /// Returns the user of one of an executor's tasks, or without a task the executor's.
    pub(super) fn process(
        &self,
        view: &View,
        executor: &ExecutorView,
        task_id: Option<&str>,
    ) -> Option<String> {
        let Some(task_id) = task_id else { return self.executor(executor).map(str::to_owned) };
        let mut tasks = view.tasks.iter().chain(view.completed_tasks.iter().rev());
        let task =
            tasks.find(|task| executor.owns(task) && task.name.task_id.as_str() == task_id)?;
        user(task).or_else(|| self.framework(&executor.name.framework_id).map(str::to_owned))
    }

    /// Returns an executor's own user, or else its framework's.
    pub(super) fn executor(&self, executor: &ExecutorView) -> Option<&str> {
        let user = match executor.row.kind {
            ExecutorKind::Command => self.commands.get(&executor.name),
            _ => self.executors.get(&executor.name),
        };
        user.map(String::as_str).or_else(|| self.framework(&executor.name.framework_id))
    }
}

/// Returns the user that a task specifies.
fn user(task: &TaskView) -> Option<String> {
    let v1::TaskInfo { command, executor, .. } = render::decode_stored(&task.row.info.wire);
    command.and_then(|command| command.user).or_else(|| executor?.command?.user)
}
