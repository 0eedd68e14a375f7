//! Lease validation for RESERVE, and the RENEW_RESERVATIONS call, which requires the permission to
//! reserve for the role. The leader handles expiry.

use axum::response::Response;
use proto::convert;
use proto::mesos::v1::master::call::UnreserveResources;
use resources::operation::Operation;
use resources::resource::lease::TTL_LABEL;
use resources::resource::{Resource, lease};

use crate::api::App;
use crate::api::operator::agent_commands;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::state::command::{CommandKind, level};

/// Rejects a TTL that is invalid or not yet supported by all masters. It would be stored as an
/// ordinary label and never expire.
pub(crate) fn check(app: &App, operation: &Operation) -> Result<(), ApiError> {
    match lease::is_requested_by(operation) {
        Ok(false) => Ok(()),
        Ok(true) => app.check_level(level::OWNERSHIP),
        Err(invalid) => Err(ApiError::bad_request(format!("Invalid RESERVE operation: {invalid}"))),
    }
}

/// Handles RENEW_RESERVATIONS. Returns 200 once the renewal is committed and applied.
pub(crate) async fn renew(
    app: &App,
    request: &ApiRequest,
    call: UnreserveResources,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let (agent_id, named) = convert::operation::from_unreserve(call)?;
    let resources = named.consumed();
    let kind = CommandKind::Renew { agent_id: agent_id.clone(), resources: resources.clone() };
    request.set_command(&kind);
    let has_ttl = |resource: &Resource| {
        resource.is_dynamically_reserved()
            && matches!(lease::ttl(&resource.reservations), Ok(Some(_)))
    };
    if resources.is_empty() || !resources.iter().all(has_ttl) {
        let text = format!("Expecting reservations with a time to live (label {TTL_LABEL})");
        return Err(ApiError::bad_request(text));
    }
    let reserve = Operation::Reserve { resources, source: Vec::new() };
    app.config.authorizer.operation(request.principal.as_ref(), &reserve, |_| None)?;
    agent_commands::execute(app, request, options, (agent_id, kind)).await
}
