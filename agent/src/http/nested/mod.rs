//! The v1 calls for nested containers. See `docs/services/tasks.md`.
//!
//! - `launch.rs`: the three launch calls
//! - `attach.rs`: the streams of input and output

mod attach;
mod launch;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response as Answer};
use edge::auth::{Action, Viewer};
use edge::media;
use proto::mesos::v1;
use proto::mesos::v1::agent::call::{KillContainer, NestedContainer, Type};
use proto::mesos::v1::agent::{Call, Response, response};
use resources::types::id::{ExecutorId, Principal};
use resources::types::role::Role;
use resources::types::truncate;
use rustix::process::Signal;

pub(super) use self::attach::{input as attach_input, is_streamed};
use super::api::{bad_request, encode, not_acceptable};
use super::{Server, access, plain};
use crate::exec::nested::{Container, Context, Exit, Name};

/// Maximum number of levels in a container id.
const DEPTH_MAX: usize = 8;

/// A response, or the response that refuses the call.
type Outcome = Result<Answer, Box<Answer>>;

/// The sender of a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Caller<'a> {
    /// A client that the ACLs govern.
    Client(&'a Viewer<'a>),
    /// A custom executor with a token for this container.
    Executor(&'a str),
}

impl<'a> Caller<'a> {
    const fn principal(self) -> Option<&'a Principal> {
        match self {
            Self::Client(viewer) => viewer.principal(),
            Self::Executor(_) => None,
        }
    }

    /// Checks what does not depend on the container's users.
    fn admit(self, server: &Server, name: &Name) -> Result<(), Box<Answer>> {
        match self {
            Self::Client(_) => access::require_secured_port(server),
            Self::Executor(own) if name.first().is_some_and(|root| root == own) => Ok(()),
            Self::Executor(_) => Err(access::forbidden("use another executor's container").into()),
        }
    }

    fn authorize(self, action: Action, user: Option<&str>, role: &Role) -> Result<(), Box<Answer>> {
        match self {
            Self::Client(viewer) if !viewer.may_in(action, user, Some(role)) => {
                let text = if viewer.is_confined() {
                    let user = truncate::text(user.unwrap_or("unknown"));
                    format!(
                        "do this as user '{user}': it needs write access to the role, and one of \
                         the team's users other than root"
                    )
                } else {
                    format!("do this: it needs a rule in '{}'", action.key())
                };
                Err(access::forbidden(&text).into())
            }
            Self::Client(_) | Self::Executor(_) => Ok(()),
        }
    }

    /// Authorizes access to a container: for its task's user, and for the user that it runs as.
    fn authorize_in(self, action: Action, context: &Context) -> Result<(), Box<Answer>> {
        self.authorize(action, context.owner.as_deref(), &context.role)?;
        match (&context.user, self) {
            (None, _) => Ok(()),
            (Some(user), Self::Client(_)) => self.authorize(action, Some(user), &context.role),
            (Some(_), Self::Executor(_)) => {
                Err(access::forbidden("use a container of another user").into())
            }
        }
    }
}

/// Returns whether [`call`] serves this type.
pub(super) const fn serves(kind: Type) -> bool {
    matches!(
        kind,
        Type::LaunchNestedContainer
            | Type::LaunchNestedContainerSession
            | Type::LaunchContainer
            | Type::WaitNestedContainer
            | Type::WaitContainer
            | Type::KillNestedContainer
            | Type::KillContainer
            | Type::RemoveNestedContainer
            | Type::RemoveContainer
            | Type::AttachContainerInput
            | Type::AttachContainerOutput
    )
}

/// Handles a call whose request is not streamed.
pub(super) async fn call(
    server: &Server,
    caller: Caller<'_>,
    Parts { headers, extensions, .. }: &Parts,
    call: Call,
) -> Outcome {
    let kind = call.r#type();
    let request = Request { server, caller, headers, kind, peer: extensions.get().copied() };
    match kind {
        Type::LaunchNestedContainer => {
            launch::nested(request, request.argument(call.launch_nested_container)?).await
        }
        Type::LaunchNestedContainerSession => {
            launch::nested(request, request.argument(call.launch_nested_container_session)?).await
        }
        Type::LaunchContainer => {
            launch::container(request, request.argument(call.launch_container)?).await
        }
        Type::WaitNestedContainer => wait(request, call.wait_nested_container).await,
        Type::WaitContainer => wait(request, call.wait_container).await,
        Type::KillNestedContainer => kill(request, call.kill_nested_container).await,
        Type::KillContainer => kill(request, call.kill_container).await,
        Type::RemoveNestedContainer => remove(request, call.remove_nested_container).await,
        Type::RemoveContainer => remove(request, call.remove_container).await,
        Type::AttachContainerOutput => attach::output(request, call.attach_container_output),
        _ => {
            let text = "Expecting 'Content-Type' of application/recordio for a streamed call";
            Err(plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, text).into())
        }
    }
}

/// The circumstances of one call.
#[derive(Clone, Copy)]
struct Request<'a> {
    server: &'a Server,
    caller: Caller<'a>,
    headers: &'a HeaderMap,
    kind: Type,
    peer: Option<SocketAddr>,
}

impl Request<'_> {
    fn argument<T>(self, field: Option<T>) -> Result<T, Box<Answer>> {
        let name = self.kind.as_str_name().to_lowercase();
        field.ok_or_else(|| invalid(&format!("Expecting '{name}' to be present")))
    }

    /// Validates the id of a nested container, and admits the caller to it.
    fn name(self, id: &v1::ContainerId) -> Result<Name, Box<Answer>> {
        let levels = std::iter::successors(Some(id), |id| id.parent.as_deref());
        let mut name: Name = levels.map(|id| id.value.clone()).collect();
        name.reverse();
        if name.len() > DEPTH_MAX {
            let levels = name.len();
            return Err(invalid(&format!("'container_id' has {levels} levels, over {DEPTH_MAX}")));
        }
        for value in &name {
            // The values become directory names, as executor ids do.
            ExecutorId::parse(value)
                .map_err(|error| invalid(&format!("'container_id' is invalid: {error}")))?;
        }
        if id.parent.is_none() {
            let unsupported = |text| Box::new(plain(StatusCode::NOT_IMPLEMENTED, text));
            return Err(match self.kind {
                Type::LaunchContainer
                | Type::WaitContainer
                | Type::KillContainer
                | Type::RemoveContainer => unsupported(
                    "Standalone containers are not supported; set 'container_id.parent'",
                ),
                Type::AttachContainerInput | Type::AttachContainerOutput => unsupported(
                    "Attaching to a task is not supported; launch a session in it or read its log",
                ),
                _ => invalid("Expecting 'container_id.parent' to be present"),
            });
        }
        self.caller.admit(self.server, &name)?;
        Ok(name)
    }

    /// Returns a container on which the caller may perform `action`.
    fn find(self, id: &v1::ContainerId, action: Action) -> Result<Arc<Container>, Box<Answer>> {
        let name = self.name(id)?;
        let container = self.server.nested.get(&name).ok_or_else(|| not_found(&name))?;
        self.caller.authorize_in(action, &container.context)?;
        Ok(container)
    }
}

fn invalid(reason: &str) -> Box<Answer> {
    Box::new(bad_request(format!("Failed to validate agent::Call: {reason}")))
}

fn not_found(name: &[String]) -> Box<Answer> {
    Box::new(plain(StatusCode::NOT_FOUND, format!("Container {} cannot be found", name.join("."))))
}

async fn wait(request: Request<'_>, argument: Option<NestedContainer>) -> Outcome {
    let media = media::of_response(request.headers).ok_or_else(not_acceptable)?;
    let container = request.find(&request.argument(argument)?.container_id, Action::WaitNested)?;
    let Exit { status, message } = container.wait().await;
    let state = message.as_ref().map(|_| v1::TaskState::TaskKilled.into());
    let exit =
        response::WaitContainer { exit_status: Some(status), state, message, ..Default::default() };
    let mut response = Response::default();
    if request.kind == Type::WaitContainer {
        response.set_type(response::Type::WaitContainer);
        response.wait_container = Some(exit);
    } else {
        response.set_type(response::Type::WaitNestedContainer);
        response.wait_nested_container = Some(exit);
    }
    Ok(encode(&response, media))
}

async fn kill(request: Request<'_>, argument: Option<KillContainer>) -> Outcome {
    let KillContainer { container_id, signal } = request.argument(argument)?;
    let number = signal.unwrap_or(Signal::KILL.as_raw());
    let signal = Signal::from_named_raw(number)
        .ok_or_else(|| invalid(&format!("Expecting 'signal' from 1 to 31, found {number}")))?;
    request.find(&container_id, Action::KillNested)?.signal(signal).await;
    Ok(StatusCode::OK.into_response())
}

async fn remove(request: Request<'_>, argument: Option<NestedContainer>) -> Outcome {
    let name = request.name(&request.argument(argument)?.container_id)?;
    let nested = &request.server.nested;
    let Some(container) = nested.get(&name) else { return Ok(StatusCode::OK.into_response()) };
    request.caller.authorize_in(Action::RemoveNested, &container.context)?;
    // Mesos reports both failures as 500.
    let failure = |reason: &str| {
        let text = format!("Cannot remove container {}: {reason}", name.join("."));
        Box::new(plain(StatusCode::INTERNAL_SERVER_ERROR, text))
    };
    if container.is_running() {
        return Err(failure("it is running; kill it and wait for it first"));
    }
    nested.remove(&name, &container).await.map_err(|error| failure(&error.to_string()))?;
    Ok(StatusCode::OK.into_response())
}
