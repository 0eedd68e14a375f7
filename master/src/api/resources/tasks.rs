//! `POST /api/v1/tasks/kill`: an operator kills a task of any framework. It becomes the same
//! command as a framework's KILL, so the framework sees an ordinary TASK_KILLED.

use std::collections::BTreeMap;

use axum::response::Response;
use resources::format::parse;
use resources::types::id::{FrameworkId, TaskId};
use schema::KillTask;

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned::stored_info;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::{Action, Forbidden};
use crate::leader::Consistency;
use crate::state::State;
use crate::state::command::CommandKind;

/// Handles the route. Killing a task that has ended succeeds, so a retry is safe.
pub(crate) async fn kill(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let KillTask { framework_id, task_id, grace } = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid body: {error}")))?;
    let grace = grace.as_deref().map(parse::duration).transpose();
    let grace = grace.map_err(|error| ApiError::invalid("grace", error))?;
    let framework_id = FrameworkId::parse(framework_id)
        .map_err(|error| ApiError::invalid("framework_id", error))?;
    let task_id = TaskId::parse(task_id).map_err(|error| ApiError::invalid("task_id", error))?;
    let kind =
        CommandKind::Kill { framework_id: framework_id.clone(), task_id: task_id.clone(), grace };
    request.set_command(&kind);
    let state = app.view(request, Consistency::Linearizable).await?.state;
    authorize(app, request, &state, &framework_id, &task_id)?;
    if options.run_mode == RunMode::DryRun {
        return dry_run::command(app, request, &state, &BTreeMap::new(), &kind);
    }
    drop(state);
    admin::execute_cluster(app, request, options, kind).await?;
    Ok(respond::done())
}

fn authorize(
    app: &App,
    request: &ApiRequest,
    state: &State,
    framework_id: &FrameworkId,
    task_id: &TaskId,
) -> Result<(), ApiError> {
    let unknown = || ApiError::NotFound(format!("Framework {framework_id} has no task {task_id}"));
    let framework = state.framework(framework_id).ok_or_else(unknown)?;
    let completed = || {
        let mut tasks = framework.completed_tasks.values();
        tasks.rfind(|task| task.task_id == *task_id).map(AsRef::as_ref)
    };
    let task = state.task(framework_id, task_id).or_else(completed).ok_or_else(unknown)?;
    let info = stored_info::task(task);
    let user = info.user().unwrap_or(&framework.info.user);
    let principal = request.principal.as_ref();
    if app.config.authorizer.may_in(
        principal,
        Action::KillTask,
        Some(user),
        framework.info.only_role(),
    ) {
        return Ok(());
    }
    let about = format!("task {task_id}; it needs a rule in 'kill_tasks'");
    Err(Forbidden::of(principal, "kill", &about).into())
}
