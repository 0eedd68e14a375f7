//! Operator commands for a whole agent: MARK_AGENT_GONE, DRAIN_AGENT, DEACTIVATE_AGENT,
//! REACTIVATE_AGENT and changing its principal. Also proposes administrative commands for other
//! endpoints.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use proto::mesos::v1;
use proto::mesos::v1::master::Call;
use proto::mesos::v1::master::call::{Type, drain_agent};
use resources::types::id::{AgentId, Principal};
use serde::Deserialize;

use crate::api::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::write::dry_run;
use crate::api::write::execute::call_leader;
use crate::auth::{Action, Forbidden};
use crate::leader::{Consistency, Mutation, Request};
use crate::state;
use crate::state::command::CommandKind;
use crate::state::command::rejection::Rejection;
use crate::state::operations::idempotency::IdempotencyKey;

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
    let options = Options::of(request)?;
    let command = AgentCommand::of(call)?;
    request.set_command(&command.kind);
    authorize(app, request, &command)?;
    execute(app, request, options, (command.agent_id, command.kind)).await
}

/// The body of `POST /api/v1/agents/{id}/principal`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrincipalBody {
    /// Must be present: `null` removes the binding.
    #[serde(deserialize_with = "Option::deserialize")]
    principal: Option<String>,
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
    let body: PrincipalBody = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad_request(format!("Expecting {{\"principal\": NAME or null}}: {error}"))
    })?;
    if body.principal.as_ref().is_some_and(String::is_empty) {
        return Err(ApiError::bad_request("Expecting a non-empty principal, or null to remove it"));
    }
    let agent_id = AgentId::parse(id).map_err(|_| unknown())?;
    let principal = body.principal.map(Principal::new);
    let kind = CommandKind::SetAgentPrincipal { agent_id: agent_id.clone(), principal };
    let command = AgentCommand { agent_id, kind, permissions: &[(Action::MarkAgentGone, "move")] };
    request.set_command(&command.kind);
    authorize(app, request, &command)?;
    execute(app, request, options, (command.agent_id, command.kind)).await
}

/// Executes or dry-runs an agent command that is already authorized.
pub(crate) async fn execute(
    app: &App,
    request: &ApiRequest,
    options: Options,
    (agent_id, kind): (AgentId, CommandKind),
) -> Result<Response, ApiError> {
    app.check_level(kind.required_level())?;
    let if_versions = options.if_versions(&agent_id);
    if options.run_mode == RunMode::DryRun {
        let view = app.view(request, Consistency::Linearizable).await?;
        return dry_run::command(app, request, &view.state, (&if_versions, &kind));
    }
    let decided = propose(app, request, (options.key, if_versions), kind.clone());
    decided.await.map_err(|failure| to_mesos_error(&kind, failure))?;
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// Executes a cluster-wide command that is already authorized.
pub(crate) async fn execute_cluster(
    app: &App,
    request: &ApiRequest,
    options: Options,
    kind: CommandKind,
) -> Result<state::Response, ApiError> {
    app.check_level(kind.required_level())?;
    propose(app, request, (options.key, BTreeMap::new()), kind).await
}

/// Proposes a command and waits for its result. A rejection is in the log, so it is already
/// audited.
pub(crate) async fn propose(
    app: &App,
    request: &ApiRequest,
    (key, if_versions): (Option<IdempotencyKey>, BTreeMap<AgentId, u64>),
    kind: CommandKind,
) -> Result<state::Response, ApiError> {
    let proposed =
        Request { caller: request.caller(key), if_versions, kind: Mutation::Admin(kind) };
    let decided = call_leader(app, request, || app.handle.execute(proposed.clone()));
    decided.await.inspect_err(|failure| {
        request.is_audited.store(matches!(failure, ApiError::Rejected(_)), Ordering::Relaxed);
    })
}

impl AgentCommand {
    fn of(call: Call) -> Result<Self, ApiError> {
        const MARK_GONE: (Action, &str) = (Action::MarkAgentGone, "mark gone");
        const DRAIN: (Action, &str) = (Action::DrainAgent, "drain");
        // Fields that do not belong to the call type are ignored.
        match (call.r#type(), call) {
            (Type::MarkAgentGone, Call { mark_agent_gone: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(not_found)?;
                let kind = CommandKind::MarkGone { agent_id: agent_id.clone() };
                Ok(Self { agent_id, kind, permissions: &[MARK_GONE] })
            }
            (Type::DrainAgent, Call { drain_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(unknown)?;
                let (max_grace, mark_gone) = (
                    command.max_grace_period.as_ref().map(grace).transpose()?,
                    command.mark_gone.unwrap_or_default(),
                );
                let kind = CommandKind::Drain { agent_id: agent_id.clone(), max_grace, mark_gone };
                let permissions: &[_] = if mark_gone { &[DRAIN, MARK_GONE] } else { &[DRAIN] };
                Ok(Self { agent_id, kind, permissions })
            }
            (Type::DeactivateAgent, Call { deactivate_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(unknown)?;
                let kind = CommandKind::Deactivate { agent_id: agent_id.clone() };
                let permissions = &[(Action::DeactivateAgent, "deactivate")];
                Ok(Self { agent_id, kind, permissions })
            }
            (Type::ReactivateAgent, Call { reactivate_agent: Some(command), .. }) => {
                let agent_id = agent_id(&command.agent_id).ok_or_else(unknown)?;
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

/// Maps an unknown agent to 404 for MARK_AGENT_GONE, as Mesos does. Other calls return 400.
pub(crate) fn to_mesos_error(kind: &CommandKind, failure: ApiError) -> ApiError {
    let is_unknown = matches!(
        &failure,
        ApiError::Rejected(refused) if matches!(
            **refused, RejectionError { rejection: Rejection::UnknownAgent { .. }, .. }
        )
    );
    match kind {
        CommandKind::MarkGone { .. } if is_unknown => not_found(),
        _ => failure,
    }
}

fn agent_id(id: &v1::AgentId) -> Option<AgentId> {
    AgentId::parse(&id.value).ok()
}

fn unknown() -> ApiError {
    ApiError::bad_request(UNKNOWN)
}

fn not_found() -> ApiError {
    ApiError::NotFound(UNKNOWN.to_owned())
}

const UNKNOWN: &str = "No agent found with specified ID";

/// Converts a `google.protobuf.Duration`, rejecting negative values.
fn grace(given: &drain_agent::Duration) -> Result<Duration, ApiError> {
    let (seconds, nanos) = (given.seconds.unwrap_or_default(), given.nanos.unwrap_or_default());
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

    fn parse_command(json: &str) -> Result<AgentCommand, (StatusCode, String)> {
        let call = proto::json::decode(json.as_bytes()).unwrap();
        AgentCommand::of(call).map_err(|failure| match failure {
            ApiError::BadRequest { text, .. } => (StatusCode::BAD_REQUEST, text),
            ApiError::NotFound(text) => (StatusCode::NOT_FOUND, text),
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
            assert_eq!(refused(name), (StatusCode::BAD_REQUEST, UNKNOWN.to_owned()), "{name}");
        }
        assert_eq!(refused("MARK_AGENT_GONE"), (StatusCode::NOT_FOUND, UNKNOWN.to_owned()));
    }
}
