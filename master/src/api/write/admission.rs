//! Validates and then authorizes operations, including dry runs, idempotent retries and each
//! operation of a transaction. Availability is not checked here, so a denied caller learns nothing
//! about the state.

use std::sync::Arc;

use resources::operation::{Operation, validate};
use resources::resource::value::{Scalar, Value};
use resources::resource::{Resource, lease};
use resources::types::id::{AgentId, Principal};

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::RunMode;
use crate::leader::Consistency;
use crate::state::command::level;
use crate::state::command::rejection::Rejection;
use crate::state::desired::{Declaration, reversals};
use crate::state::operations::name;
use crate::state::operations::transactions::extended_stack;
use crate::state::{Code, StateSnapshot};

/// An operation and its target agent.
pub(crate) type AgentOperation = (AgentId, Operation);

/// Checks one operation.
pub(crate) async fn operation(
    app: &App,
    request: &ApiRequest,
    run_mode: RunMode,
    target: &AgentOperation,
) -> Result<(), ApiError> {
    let state = state_for_authorization(app, request, std::slice::from_ref(target)).await?;
    check(app, request, run_mode, request.principal.as_ref(), target, state.as_deref())
}

/// Checks each operation of a transaction.
pub(crate) async fn transaction(
    app: &App,
    request: &ApiRequest,
    run_mode: RunMode,
    operations: &[AgentOperation],
) -> Result<(), ApiError> {
    let state = state_for_authorization(app, request, operations).await?;
    for (position, target) in operations.iter().enumerate() {
        let extended = extended_stack(operations[position..].iter().map(|it| (&it.0, &it.1)));
        let named = request.principal.as_ref().filter(|_| extended.is_none());
        check(app, request, run_mode, named, target, state.as_deref())
            .map_err(|failure| ApiError::InTransaction { position, failure: Box::new(failure) })?;
    }
    Ok(())
}

/// Checks the plan of a desired state. Every permission is the caller's own, also for resources
/// that record another principal.
pub(crate) async fn declaration(
    app: &App,
    request: &ApiRequest,
    operations: &[AgentOperation],
    declaration: &Declaration,
) -> Result<(), ApiError> {
    let state = state_for_authorization(app, request, operations).await?;
    for target in operations {
        check(app, request, RunMode::Real, None, target, state.as_deref())?;
    }
    let principal = request.principal.as_ref();
    // A placement changes without an operation, and needs the right to make its reservation.
    let placed = declaration.placements.iter().map(|((stack, _), _)| {
        let disk = Resource::plain("disk", Value::Scalar(Scalar::from_milli(1_000)));
        let resources = vec![Resource { reservations: stack.clone(), ..disk }];
        Operation::Reserve { resources, source: Vec::new() }
    });
    for implied in reversals(operations, principal).into_iter().chain(placed) {
        app.config.authorizer.operation(principal, &implied, |it| Some(it.creator().cloned()))?;
    }
    Ok(())
}

/// `named` is the principal that new reservations and volumes must have, if any.
fn check(
    app: &App,
    request: &ApiRequest,
    run_mode: RunMode,
    named: Option<&Principal>,
    (agent_id, operation): &AgentOperation,
    state: Option<&StateSnapshot>,
) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    // A dry run reports every failing check, and the state machine repeats this validation.
    if run_mode == RunMode::Real {
        validate_operation(app, request, named, agent_id, operation)?;
    }
    check_lease(app, operation)?;
    let creator = |volume: &Resource| -> Option<Option<Principal>> {
        let agent = state?.agent(agent_id)?;
        let stored = agent.total.find_volume(volume.reservation_role()?, volume.volume_id()?)?;
        Some(stored.creator().cloned())
    };
    app.config.authorizer.operation(principal, operation, creator).map_err(ApiError::from)
}

fn validate_operation(
    app: &App,
    request: &ApiRequest,
    principal: Option<&Principal>,
    agent_id: &AgentId,
    operation: &Operation,
) -> Result<(), ApiError> {
    let Err(invalid) = validate::operation(operation, principal) else { return Ok(()) };
    let rejection = Rejection::Invalid {
        agent_id: agent_id.clone(),
        operation: name(operation).to_owned(),
        reason: Code::InvalidOperation(invalid.clone()).into(),
    };
    let mut rejected = RejectionError::new(rejection, &app.viewer(request));
    rejected.index = invalid.location().map(|(_, index)| index);
    Err(ApiError::Rejected(Box::new(rejected)))
}

/// Returns the state if authorization depends on a volume's creator.
async fn state_for_authorization(
    app: &App,
    request: &ApiRequest,
    target: &[AgentOperation],
) -> Result<Option<Arc<StateSnapshot>>, ApiError> {
    let authorizer = &app.config.authorizer;
    if !target.iter().any(|(_, operation)| authorizer.needs_creators(operation)) {
        return Ok(None);
    }
    // A stale read suffices: the leader applies every write before it responds.
    Ok(Some(Box::pin(app.view(request, Consistency::Stale)).await?.state))
}

/// Rejects a TTL that is invalid or not yet supported by all masters. It would be stored as an
/// ordinary label and never expire.
fn check_lease(app: &App, operation: &Operation) -> Result<(), ApiError> {
    match lease::is_requested_by(operation) {
        Ok(false) => Ok(()),
        Ok(true) => app.check_level(level::OWNERSHIP),
        Err(invalid) => Err(ApiError::bad_request(format!("Invalid RESERVE operation: {invalid}"))),
    }
}
