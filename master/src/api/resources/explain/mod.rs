//! EXPLAIN: reports, per agent, the first check that prevents a reservation, volume or offer. It
//! runs the same checks as the real call and the allocator, changes nothing, and omits anything the
//! caller may not view.
//!
//! This file explains operations; `offers.rs` explains offers.

mod offers;

use http::StatusCode;
use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::master::response::explain::{Check, Finding};
use proto::mesos::v1::master::response::{Explain, Type};
use proto::mesos::v1::master::{Response, call};
use proto::mesos::v1::offer;
use resources::operation::Operation;
use resources::types::id::AgentId;

use super::agents;
use crate::api::app::App;
use crate::api::render::v1_messages;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, ErrorBody, RejectionError};
use crate::api::request::options::RunMode;
use crate::api::write::admission;
use crate::api::write::admission::AgentOperation;
use crate::auth::Viewer;
use crate::leader::{Consistency, Mutation, View};
use crate::state::codec::encoded_bytes;
use crate::state::operations::explain::OperationExplanation;
use crate::state::{Agent, AgentStatus, Rejection};

/// The maximum number of operations to try: enough for a reservation and its volumes.
const OPERATIONS_MAX: usize = 16;
/// The maximum encoded size of the operations. Each agent's finding may repeat them.
const OPERATIONS_BYTES_MAX: u64 = 64 << 10;

/// Handles EXPLAIN.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    input: call::Explain,
) -> Result<Response, ApiError> {
    let call::Explain { operations, framework_id, role, agent_id } = input;
    let view = app.view(request, Consistency::Linearizable).await?;
    let agents = agents(&view, agent_id.as_ref())?;
    let findings = match &framework_id {
        Some(framework_id) if operations.is_empty() => {
            offers::explain(app, request, &view, framework_id, role.as_deref(), &agents).await?
        }
        None if !operations.is_empty() => {
            explain(app, request, &view, parse_operations(operations)?, &agents).await?
        }
        Some(_) | None => {
            let text = "Expecting either 'explain.operations' or 'explain.framework_id'";
            return Err(ApiError::bad_request(text));
        }
    };
    let explain = Some(Explain { findings });
    Ok(Response { r#type: Some(Type::Explain.into()), explain, ..Response::default() })
}

/// Returns the requested agent, or all known agents.
fn agents<'a>(view: &'a View, only: Option<&v1::AgentId>) -> Result<Vec<&'a Agent>, ApiError> {
    let is_selected = |agent: &&Agent| only.is_none_or(|id| id.value == agent.id.as_str());
    let agents: Vec<&Agent> = view.state.agents().filter(is_selected).collect();
    if agents.is_empty() && only.is_some() { Err(ApiError::unknown_agent()) } else { Ok(agents) }
}

fn parse_operations(operations: Vec<offer::Operation>) -> Result<Vec<Operation>, ApiError> {
    if operations.len() > OPERATIONS_MAX {
        let text = format!("Expecting at most {OPERATIONS_MAX} operations to explain");
        return Err(ApiError::bad_request(text));
    }
    let operations = operations.into_iter().map(convert::operation::from_wire);
    let operations: Vec<Operation> = operations.collect::<Result<_, _>>()?;
    let bytes = encoded_bytes(&operations);
    if bytes > OPERATIONS_BYTES_MAX {
        return Err(ApiError::OverLimit(format!(
            "The operations to explain take {bytes} bytes; the limit is {OPERATIONS_BYTES_MAX}. \
             Try them on one agent with ?dry_run=true"
        )));
    }
    let is_supported =
        |wanted: &Operation| matches!(wanted, Operation::Reserve { .. } | Operation::Create { .. });
    if operations.iter().all(is_supported) {
        Ok(operations)
    } else {
        Err(ApiError::bad_request(
            "Expecting RESERVE and CREATE only: check other operations with ?dry_run=true",
        ))
    }
}

/// Checks the operations against each agent.
async fn explain(
    app: &App,
    request: &ApiRequest,
    view: &View,
    operations: Vec<Operation>,
    agents: &[&Agent],
) -> Result<Vec<Finding>, ApiError> {
    let Some(first) = agents.first() else { return Ok(Vec::new()) };
    if let Err(failure) = check_admission(app, request, &first.id, &operations).await {
        // These failures apply to every agent, and the real call would stop here too.
        return match failure.status() {
            StatusCode::FORBIDDEN => Ok(vec![error_finding(Check::Permission, &failure)]),
            StatusCode::INSUFFICIENT_STORAGE => {
                Ok(vec![error_finding(Check::MasterDisk, &failure)])
            }
            _ => Err(failure),
        };
    }
    let (viewer, principal) = (app.viewer(request), request.principal.as_ref());
    let findings = agents.iter().map(|agent| {
        let mut finding = match view.state.explain(principal, &agent.id, &operations) {
            None => Finding::default(),
            Some(explained) => rejection_finding(explained, &viewer)?,
        };
        // The real call uses Mesos' "no agent found" text here, which would mislead.
        if !agent.is_counted() && finding.check == Some(Check::Agent.into()) {
            finding.message = Some(format!("Agent {} accepts no calls until it is back", agent.id));
            finding.hint = Some("Bring it back, or choose another agent".to_owned());
        }
        Ok(with_agent(view, &viewer, agent, finding))
    });
    findings.collect()
}

/// Runs the checks that do not depend on the agent: validation, authorization and disk space.
async fn check_admission(
    app: &App,
    request: &ApiRequest,
    agent_id: &AgentId,
    operations: &[Operation],
) -> Result<(), ApiError> {
    let input = operations.iter().map(|operation| (agent_id.clone(), operation.clone()));
    let input: Vec<AgentOperation> = input.collect();
    match input.as_slice() {
        [only] => admission::operation(app, request, RunMode::Real, only).await?,
        several => admission::transaction(app, request, RunMode::Real, several).await?,
    }
    Ok(app.handle.preview_space(|| Mutation::Transact(input))?)
}

/// Converts a rejection into a finding. A rejection of the request itself fails the whole call.
fn rejection_finding(
    explained: OperationExplanation,
    viewer: &Viewer<'_>,
) -> Result<Finding, ApiError> {
    let OperationExplanation { rejection, reserved } = explained;
    let check = check_for(&rejection);
    let is_used_by_volumes =
        matches!(rejection.root(), Rejection::Insufficient { volumes, .. } if !volumes.is_empty());
    let failure = ApiError::Rejected(Box::new(RejectionError::new(rejection, viewer)));
    let Some(check) = check else { return Err(failure) };
    let reserved = reserved.iter().filter(|resource| viewer.can_view(resource));
    let reserved = reserved.map(ToString::to_string).collect();
    let mut finding = Finding { reserved, ..error_finding(check, &failure) };
    if is_used_by_volumes {
        finding.hint = Some("Reserve more disk: volumes use the rest".to_owned());
    }
    Ok(finding)
}

/// Returns the per-agent check behind a rejection, or `None` if the request itself is invalid.
fn check_for(rejection: &Rejection) -> Option<Check> {
    match rejection.root() {
        Rejection::UnknownAgent { .. }
        | Rejection::Regressed { .. }
        | Rejection::Diverged { .. } => Some(Check::Agent),
        Rejection::Overloaded { .. } => Some(Check::Orders),
        Rejection::VolumeExists { .. } => Some(Check::Volume),
        Rejection::Insufficient { .. } => Some(Check::Resources),
        _ => None,
    }
}

/// Builds a finding from the error that the real call would return.
fn error_finding(check: Check, failure: &ApiError) -> Finding {
    let ErrorBody { message, wanted, available, blocked_by, hint, .. } = failure.to_body();
    Finding {
        check: Some(check.into()),
        message: Some(message),
        wanted: wanted.unwrap_or_default(),
        available: available.unwrap_or_default(),
        blocked_by: blocked_by.unwrap_or_default(),
        hint: Some(hint),
        ..Finding::default()
    }
}

/// Adds the agent's identity and any abnormal states to a finding.
fn with_agent(view: &View, viewer: &Viewer<'_>, agent: &Agent, finding: Finding) -> Finding {
    let (state, info) = (&view.state, &agent.info);
    let mut states = Vec::new();
    let mut add = |text: &str| states.push(text.to_owned());
    if !agent.presence.is_present() {
        add(agents::presence(agent).as_str());
    } else if !view.is_connected(&agent.id) {
        add("DISCONNECTED");
    }
    if agent.status != AgentStatus::Registered {
        add(&agent.status.to_string());
    }
    if !agent.activation.is_active() {
        add(agents::activation(agent).as_str());
    }
    if viewer.can_view_maintenance() && state.unavailability(info).is_some() {
        add("MAINTENANCE");
    }
    if viewer.can_view_maintenance() && state.machine_down(info).is_some() {
        add("DOWN");
    }
    Finding {
        agent_id: Some(v1_messages::agent_id(&agent.id)),
        hostname: Some(info.hostname.clone()),
        agent_state: states,
        ..finding
    }
}
