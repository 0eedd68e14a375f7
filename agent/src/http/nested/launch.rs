//! Validates and authorizes the launch of a nested container.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response as Answer};
use edge::auth::Action;
use proto::mesos::v1;
use proto::mesos::v1::agent::call::{LaunchContainer, LaunchNestedContainer, Type};
use resources::types::truncate;
use tracing::info;

use super::attach::{self, Framing};
use super::{Caller, Outcome, Request, invalid, not_found};
use crate::driver::principals::ExecRecord;
use crate::exec::isolation::entry::Entry;
use crate::exec::nested::{Context, Launch, LaunchError, WindowSize};
use crate::exec::program::Program;
use crate::exec::protocol::TASKS;
use crate::exec::runner::plan;
use crate::exec::system::master_files;
use crate::http::access::{self, Users};
use crate::http::{current_view, plain, ready_driver, recovering};

/// The audit log keeps this much of a description.
const DESCRIPTION_BYTES_MAX: usize = 200;
/// The size of a terminal for which the call names none.
const DEFAULT_SIZE: WindowSize = WindowSize { rows: 24, columns: 80 };

/// LAUNCH_CONTAINER, which is served only for nested containers.
pub(super) async fn container(request: Request<'_>, call: LaunchContainer) -> Outcome {
    let LaunchContainer { container_id, command, resources, container, limits } = call;
    request.name(&container_id)?;
    refuse_if(!resources.is_empty(), "resources")?;
    refuse_if(!limits.is_empty(), "limits")?;
    nested(request, LaunchNestedContainer { container_id, command, container }).await
}

/// LAUNCH_NESTED_CONTAINER and LAUNCH_NESTED_CONTAINER_SESSION.
pub(super) async fn nested(request: Request<'_>, call: LaunchNestedContainer) -> Outcome {
    let LaunchNestedContainer { container_id, command, container } = call;
    let is_session = request.kind == Type::LaunchNestedContainerSession;
    let framing = is_session.then(|| Framing::of(request.headers)).transpose()?;
    let name = request.name(&container_id)?;
    let command = command.ok_or_else(|| invalid("Expecting 'command' to be present"))?;
    refuse_if(!command.uris.is_empty(), "command.uris")?;
    let program = plan::program(&command).map_err(|reason| invalid(&reason))?;
    let variables = plan::environment(&command).map_err(|reason| invalid(&reason))?;
    let terminal = container.map(terminal).transpose()?.flatten();

    let parent_name = &name[..name.len() - 1];
    let mut context = parent(request, parent_name, &container_id).await?;
    let permitted = authorize(request, &mut context, command.user);
    audit(request, &context, &program, permitted.is_err()).await;
    permitted?;
    context.environment.extend(variables);
    context.directory = context.directory.join("containers").join(&container_id.value);

    let (id, user) = (name.join("."), context.user.clone().or_else(|| context.owner.clone()));
    let program_name = match &program {
        Program::Exec(path, _) => truncate::text(path).to_string(),
        _ => "the command".to_owned(),
    };
    let task = context.entry.task_id.clone();
    let revocation = request.server.access.authenticator.principals().revocation(request.headers);
    let revocation = revocation.filter(|_| request.caller.principal().is_some());
    let launch = Launch { name, context, program, terminal, is_session, revocation };
    let session = request.server.nested.launch(launch).await.map_err(|error| {
        let status = match error {
            LaunchError::Exists if is_session => StatusCode::CONFLICT,
            LaunchError::Exists => StatusCode::ACCEPTED,
            LaunchError::NoParent => StatusCode::NOT_FOUND,
            LaunchError::TooMany => StatusCode::TOO_MANY_REQUESTS,
            LaunchError::Failed(_) => StatusCode::BAD_REQUEST,
        };
        plain(status, format!("Cannot launch {program_name}: {error}"))
    })?;
    let principal = request.caller.principal().map(|principal| principal.as_str());
    info!(container = id, task, user, principal, is_session, "nested container started");
    Ok(match framing.zip(session) {
        Some((framing, session)) => attach::stream_session(framing, session),
        None => StatusCode::OK.into_response(),
    })
}

/// Authorizes a launch in `context`, and sets the user that it runs as.
fn authorize(
    request: Request<'_>,
    context: &mut Context,
    user: Option<String>,
) -> Result<(), Box<Answer>> {
    let (under_parent, as_user) = if request.kind == Type::LaunchNestedContainerSession {
        (Action::LaunchSession, Action::LaunchSessionAsUser)
    } else {
        (Action::LaunchNested, Action::LaunchNestedAsUser)
    };
    request.caller.authorize_in(under_parent, context)?;
    if let Some(user) = user.filter(|user| !user.is_empty()) {
        context.user = Some(user).filter(|user| Some(user) != context.owner.as_ref());
    }
    request.caller.authorize(
        as_user,
        context.user.as_deref().or(context.owner.as_deref()),
        &context.role,
    )?;
    if context.user.is_some() && request.caller.principal().is_none() {
        // Otherwise every task could become root, whatever the masters allow.
        let text = "run as another user than the task's without a credential; the agent needs \
                    --authenticate-http-readwrite for that";
        return Err(access::forbidden(text).into());
    }
    Ok(())
}

/// Records a client's launch before it starts. Arguments and scripts may hold passwords.
async fn audit(request: Request<'_>, context: &Context, program: &Program, is_refused: bool) {
    let sync = ready_driver(request.server).and_then(|driver| driver.principals);
    let (Some(sync), Caller::Client(viewer)) = (sync, request.caller) else { return };
    let user = context.user.as_ref().or(context.owner.as_ref()).map_or("unknown", String::as_str);
    let task = context.entry.task_id.as_deref().unwrap_or("an executor");
    let program = if let Program::Exec(path, _) = program { path.as_str() } else { "a script" };
    let mut description = format!("{task} of role {} as {user}: {program}", context.role);
    description.truncate(description.floor_char_boundary(DESCRIPTION_BYTES_MAX));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let record = ExecRecord {
        unix_nanos: u64::try_from(now.as_nanos()).unwrap_or_default(),
        principal: viewer.principal().map(ToString::to_string),
        source: request.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
        description,
        is_refused,
    };
    sync.record(record).await;
}

fn refuse_if(is_set: bool, field: &str) -> Result<(), Box<Answer>> {
    if is_set {
        let reason = "a nested container shares its parent's resources, files and network";
        return Err(invalid(&format!("'{field}' is not supported: {reason}")));
    }
    Ok(())
}

/// Returns the terminal that `info` asks for, which is all that it may ask for.
fn terminal(info: v1::ContainerInfo) -> Result<Option<WindowSize>, Box<Answer>> {
    if info.r#type() != v1::container_info::Type::Mesos {
        return Err(invalid("Expecting 'container.type' to be MESOS"));
    }
    for (is_set, field) in [
        (!info.volumes.is_empty(), "volumes"),
        (info.docker.is_some(), "docker"),
        (info.hostname.is_some(), "hostname"),
        (info.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some()), "mesos.image"),
        (!info.network_infos.is_empty(), "network_infos"),
        (info.linux_info.is_some(), "linux_info"),
        (info.rlimit_info.is_some(), "rlimit_info"),
    ] {
        refuse_if(is_set, &format!("container.{field}"))?;
    }
    info.tty_info.map(|tty| Ok(attach::window_size(&tty)?.unwrap_or(DEFAULT_SIZE))).transpose()
}

/// Returns the context of the parent of `id`: a nested container, a task or a custom executor.
async fn parent(
    request: Request<'_>,
    name: &[String],
    id: &v1::ContainerId,
) -> Result<Context, Box<Answer>> {
    if let Some(parent) = request.server.nested.get(name) {
        return Ok(parent.context.clone());
    }
    let view = current_view(request.server).await.ok_or_else(recovering)?;
    let executor = view.executors.iter().find(|executor| executor.row.container == name[0]);
    let executor = executor.ok_or_else(|| not_found(name))?;
    let (work_dir, parent_id) = (request.server.work_dir.clone(), id.parent.clone());
    let find = move || Entry::find(&work_dir, &parent_id.unwrap_or_default());
    let entry = tokio::task::spawn_blocking(find).await.unwrap_or_else(|error| Err(error.into()));
    let entry =
        entry.map_err(|error| plain(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let entry = entry.filter(Entry::is_running).ok_or_else(|| {
        let text = format!(
            "Container {} has no running process to enter: it is starting, has ended, is a task \
             group's executor, or was started by the previous release",
            name.join(".")
        );
        plain(StatusCode::NOT_FOUND, text)
    })?;
    let task_id = entry.task_id.as_deref();
    let owner = Users::of(&view).process(&view, executor, task_id);
    let directory = match task_id {
        Some(task_id) if name.len() > 1 => executor.directory.join(TASKS).join(task_id),
        _ => executor.directory.clone(),
    };
    let (principals, role) = (request.server.access.authenticator.principals(), &executor.row.role);
    Ok(Context {
        entry,
        owner,
        role: role.clone(),
        user: None,
        foreign_users: principals.foreign_users(role),
        master_dirs: master_files::directories(principals, role, &request.server.work_dir),
        environment: Default::default(),
        directory,
    })
}
