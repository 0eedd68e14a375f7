//! The RENEW_RESERVATIONS call, which requires the permission to reserve for the role. The leader
//! handles expiry.

use axum::response::Response;
use proto::convert;
use proto::mesos::v1::master::call::UnreserveResources;
use resources::operation::Operation;
use resources::resource::lease::TTL_LABEL;
use resources::resource::{Resource, lease};

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::api::write::admin;
use crate::state::command::CommandKind;

/// Handles RENEW_RESERVATIONS. Returns 200 once the renewal is committed and applied.
pub(crate) async fn renew(
    app: &App,
    request: &ApiRequest,
    call: UnreserveResources,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let (agent_id, operation) = convert::operation::from_unreserve(call)?;
    let resources = operation.consumed();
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
    admin::execute(app, request, options, agent_id, kind).await
}
