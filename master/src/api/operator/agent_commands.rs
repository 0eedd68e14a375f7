//! Operator commands for a whole agent: MARK_AGENT_GONE, DRAIN_AGENT, DEACTIVATE_AGENT,
//! REACTIVATE_AGENT, adopting it and changing its principal.

use std::time::Duration;

use axum::response::Response;
use proto::mesos::v1;
use proto::mesos::v1::master::Call;
use proto::mesos::v1::master::call::{Type, drain_agent};
use resources::types::id::{AgentId, Principal};
use schema::AgentPrincipal;

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::admin::{self, agent_not_found};
use crate::api::write::advised::check_advised;
use crate::auth::{Action, Forbidden};
use crate::leader::Consistency;
use crate::state::command::CommandKind;

/// Nanoseconds per second.
const NANOS_PER_SECOND: i32 = 1_000_000_000;

/// A command for one agent, with the permissions it requires.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AgentCommand {
    agent_id: AgentId,
    kind: CommandKind,
    permissions: &'static [(Action, &'static str)],
}

/// Handles an agent command. Returns 200 once it is committed and applied.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    call: Call,
) -> Result<Response, ApiError> {
    let mut options = Options::of(request)?;
    let command = AgentCommand::of(call)?;
    request.set_command(&command.kind);
    authorize(app, request, &command)?;
    check_advised(app, request, &options, &command.kind).await?;
    if request.flag("if_empty")? {
        let version = check_empty(app, request, &command).await?;
        options.if_version = options.if_version.or(version);
    }
    admin::execute(app, request, options, command.agent_id, command.kind).await
}

/// Refuses to remove an agent that may have a task, or the only copy of a volume. Returns its
/// resource version, so that the removal fails if a volume is created after this check.
async fn check_empty(
    app: &App,
    request: &ApiRequest,
    command: &AgentCommand,
) -> Result<Option<u64>, ApiError> {
    if !matches!(command.kind, CommandKind::MarkGone { .. }) {
        return Err(ApiError::bad_request("Only MARK_AGENT_GONE takes 'if_empty'"));
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    let Some(agent) = view.state.agent(&command.agent_id) else { return Ok(None) };
    if !agent.has_complete_record() {
        let text = format!("Agent {} may have volumes that the masters do not know", agent.id);
        return Err(ApiError::conflict(text, "Bring it back, and run `holdfast agent reconcile`"));
    }
    let (tasks, volumes) = (agent.tasks.len(), view.state.only_copies(agent).len());
    if tasks + volumes == 0 {
        return Ok(Some(agent.resource_version));
    }
    let text = format!(
        "Agent {} is not empty (tasks: {tasks}, volumes without another copy: {volumes})",
        agent.id
    );
    Err(ApiError::conflict(text, "Empty it first, with `holdfast agent drain --move-all`"))
}

/// Moves an agent to another principal. That hands over all its volumes, so it requires the same
/// permission as MARK_AGENT_GONE.
pub(crate) async fn set_principal(
    app: &App,
    request: &mut ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let body = request.bytes().await?;
    let body: AgentPrincipal = negotiate::json_object(&body).map_err(|error| {
        ApiError::bad_request(format!("Expecting {{\"principal\": NAME or null}}: {error}"))
    })?;
    if body.principal.as_ref().is_some_and(String::is_empty) {
        return Err(ApiError::bad_request("Expecting a non-empty principal, or null to remove it"));
    }
    let agent_id = AgentId::parse(id).map_err(|_| ApiError::unknown_agent())?;
    let principal = body.principal.map(Principal::new);
    let kind = CommandKind::SetAgentPrincipal { agent_id: agent_id.clone(), principal };
    let command = AgentCommand { agent_id, kind, permissions: &[(Action::MarkAgentGone, "move")] };
    request.set_command(&command.kind);
    authorize(app, request, &command)?;
    admin::execute(app, request, options, command.agent_id, command.kind)
        .await
        .map(respond::or_done)
}

/// Takes back a gone agent. That readmits its host, so it requires the permissions of a join token.
pub(crate) async fn adopt(app: &App, request: &ApiRequest, id: &str) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let agent_id = AgentId::parse(id).map_err(|_| ApiError::unknown_agent())?;
    let kind = CommandKind::AdoptGone { agent_id: agent_id.clone() };
    let permissions = &[(Action::MarkAgentGone, "adopt"), (Action::ManageServers, "adopt")];
    let command = AgentCommand { agent_id, kind, permissions };
    request.set_command(&command.kind);
    authorize(app, request, &command)?;
    admin::execute(app, request, options, command.agent_id, command.kind)
        .await
        .map(respond::or_done)
}

impl AgentCommand {
    fn of(call: Call) -> Result<Self, ApiError> {
        const MARK_GONE: (Action, &str) = (Action::MarkAgentGone, "mark gone");
        const DRAIN: (Action, &str) = (Action::DrainAgent, "drain");
        // Fields that do not belong to the call type are ignored.
        match (call.r#type(), call) {
            (Type::MarkAgentGone, Call { mark_agent_gone: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(agent_not_found)?;
                let kind = CommandKind::MarkGone { agent_id: agent_id.clone() };
                Ok(Self { agent_id, kind, permissions: &[MARK_GONE] })
            }
            (Type::DrainAgent, Call { drain_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(ApiError::unknown_agent)?;
                let (max_grace, mark_gone) = (
                    command.max_grace_period.as_ref().map(parse_grace_period).transpose()?,
                    command.mark_gone.unwrap_or_default(),
                );
                let kind = CommandKind::Drain { agent_id: agent_id.clone(), max_grace, mark_gone };
                let permissions: &[_] = if mark_gone { &[DRAIN, MARK_GONE] } else { &[DRAIN] };
                Ok(Self { agent_id, kind, permissions })
            }
            (Type::DeactivateAgent, Call { deactivate_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(ApiError::unknown_agent)?;
                let kind = CommandKind::Deactivate { agent_id: agent_id.clone() };
                let permissions = &[(Action::DeactivateAgent, "deactivate")];
                Ok(Self { agent_id, kind, permissions })
            }
            (Type::ReactivateAgent, Call { reactivate_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(ApiError::unknown_agent)?;
                let kind = CommandKind::Reactivate { agent_id: agent_id.clone() };
                let permissions = &[(Action::ReactivateAgent, "reactivate")];
                Ok(Self { agent_id, kind, permissions })
            }
            _ => Err(ApiError::bad_request("Expecting a command about an agent")),
        }
    }
}

/// Authorizes the command without reading the state, so a denied caller learns nothing about the
/// agent.
fn authorize(app: &App, request: &ApiRequest, command: &AgentCommand) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    for (action, verb) in command.permissions {
        if !app.config.authorizer.may(principal, *action, None) {
            return Err(Forbidden::of(principal, verb, "agents").into());
        }
    }
    Ok(())
}

fn agent_id(id: &v1::AgentId) -> Option<AgentId> {
    AgentId::parse(&id.value).ok()
}

/// Converts a `google.protobuf.Duration`, rejecting negative values.
fn parse_grace_period(duration: &drain_agent::Duration) -> Result<Duration, ApiError> {
    let (seconds, nanos) =
        (duration.seconds.unwrap_or_default(), duration.nanos.unwrap_or_default());
    match (u64::try_from(seconds), u32::try_from(nanos)) {
        (Ok(seconds), Ok(nanoseconds)) if nanos < NANOS_PER_SECOND => {
            Ok(Duration::new(seconds, nanoseconds))
        }
        _ => Err(ApiError::bad_request(format!(
            "Expecting 'max_grace_period' to be a non-negative duration, found {seconds} \
             seconds and {nanos} nanoseconds"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::api::request::error::UNKNOWN_AGENT;

    fn parse_command(json: &str) -> Result<AgentCommand, (StatusCode, String)> {
        let call = proto::json::decode(json.as_bytes()).unwrap();
        AgentCommand::of(call).map_err(|failure| match failure {
            ApiError::BadRequest { text, .. } => (StatusCode::BAD_REQUEST, text),
            ApiError::Refused { status, text, .. } => (status, text),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn a_drain_that_ends_in_gone_needs_both_permissions() {
        let call = r#"{"type": "DRAIN_AGENT", "drain_agent": {"agent_id": {"value": "c-S0"},
            "max_grace_period": {"seconds": 10, "nanos": 5}, "mark_gone": true}}"#;
        let found = parse_command(call).unwrap();
        assert_eq!(
            found.kind,
            CommandKind::Drain {
                agent_id: AgentId::parse("c-S0").unwrap(),
                max_grace: Some(Duration::new(10, 5)),
                mark_gone: true,
            },
        );
        let actions: Vec<Action> = found.permissions.iter().map(|(action, _)| *action).collect();
        assert_eq!(actions, [Action::DrainAgent, Action::MarkAgentGone]);
        let plain = r#"{"type": "DRAIN_AGENT", "drain_agent": {"agent_id": {"value": "c-S0"}}}"#;
        assert_eq!(parse_command(plain).unwrap().permissions.len(), 1);
    }

    #[test]
    fn call_type_selects_the_command() {
        let call = r#"{"type": "DEACTIVATE_AGENT",
            "deactivate_agent": {"agent_id": {"value": "c-S0"}},
            "mark_agent_gone": {"agent_id": {"value": "c-S1"}}}"#;
        let agent_id = AgentId::parse("c-S0").unwrap();
        assert_eq!(parse_command(call).unwrap().kind, CommandKind::Deactivate { agent_id });
    }

    #[test]
    fn invalid_durations_are_400() {
        for period in [r#"{"seconds": -1}"#, r#"{"nanos": -1}"#, r#"{"nanos": 1000000000}"#] {
            let call = format!(
                r#"{{"type": "DRAIN_AGENT", "drain_agent": {{"agent_id": {{"value": "c-S0"}},
                "max_grace_period": {period}}}}}"#
            );
            let (status, text) = parse_command(&call).unwrap_err();
            assert_eq!(status, StatusCode::BAD_REQUEST, "{period}");
            assert!(text.contains("'max_grace_period'"), "{text}");
        }
    }

    #[test]
    fn invalid_ids_are_unknown_agents() {
        let refused = |name: &str| {
            let member = name.to_lowercase();
            let id = r#"{"agent_id": {"value": ""}}"#;
            parse_command(&format!(r#"{{"type": "{name}", "{member}": {id}}}"#)).unwrap_err()
        };
        for name in ["DRAIN_AGENT", "DEACTIVATE_AGENT", "REACTIVATE_AGENT"] {
            assert_eq!(
                refused(name),
                (StatusCode::BAD_REQUEST, UNKNOWN_AGENT.to_owned()),
                "{name}"
            );
        }
        assert_eq!(refused("MARK_AGENT_GONE"), (StatusCode::NOT_FOUND, UNKNOWN_AGENT.to_owned()));
    }
}
