//! SAFEGUARD_VOLUMES: protects, unprotects, trashes or restores volumes. It requires the permission
//! to destroy them.

use std::time::Duration;

use axum::response::Response;
use proto::convert;
use proto::mesos::v1::master::call::safeguard_volumes::Change;
use proto::mesos::v1::master::call::{DestroyVolumes, SafeguardVolumes};

use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::Options;
use crate::api::write::{admin, admission, force_destroy};
use crate::state::command::CommandKind;
use crate::state::reservations::safeguards::SafeguardAction;

/// Handles the call. Returns 200 once the change is committed and applied.
pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    target: SafeguardVolumes,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let action = parse_action(&target)?;
    let SafeguardVolumes { agent_id, volumes, .. } = target;
    let target = convert::operation::from_destroy(DestroyVolumes { agent_id, volumes })?;
    let (agent_id, volumes) = (target.0.clone(), target.1.consumed());
    let kind = CommandKind::Safeguard { agent_id: agent_id.clone(), volumes, action };
    request.set_command(&kind);
    admission::operation(app, request, options.run_mode, &target).await?;
    if matches!(action, SafeguardAction::Trash { .. }) {
        force_destroy::check(app, request, std::slice::from_ref(&target)).await?;
    }
    admin::execute(app, request, options, agent_id, kind).await
}

fn parse_action(target: &SafeguardVolumes) -> Result<SafeguardAction, ApiError> {
    let grace = target.grace_period.as_ref().map(|grace| u64::try_from(grace.nanoseconds));
    match (Change::try_from(target.change), grace) {
        (Ok(Change::Protect), None) => Ok(SafeguardAction::Protect),
        (Ok(Change::Unprotect), None) => Ok(SafeguardAction::Unprotect),
        (Ok(Change::Restore), None) => Ok(SafeguardAction::Restore),
        (Ok(Change::Trash), Some(Ok(nanoseconds))) if nanoseconds > 0 => {
            Ok(SafeguardAction::Trash { grace: Duration::from_nanos(nanoseconds) })
        }
        (Ok(Change::Trash), _) => Err(ApiError::bad_request(
            "Expecting 'safeguard_volumes.grace_period' to be how long the volumes can be restored",
        )),
        (Ok(Change::Protect | Change::Unprotect | Change::Restore), Some(_)) => Err(
            ApiError::bad_request("Expecting 'safeguard_volumes.grace_period' with TRASH alone"),
        ),
        (Ok(Change::Unknown) | Err(_), _) => Err(ApiError::bad_request(
            "Expecting 'safeguard_volumes.change' to be PROTECT, UNPROTECT, TRASH or RESTORE",
        )),
    }
}
