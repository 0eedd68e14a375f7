//! SAFEGUARD_VOLUMES: protects, unprotects, trashes or restores volumes. It requires the permission
//! to destroy them.

use std::time::Duration;

use axum::response::Response;
use proto::convert;
use proto::mesos::v1::master::call::safeguard_volumes::Change;
use proto::mesos::v1::master::call::{DestroyVolumes, SafeguardVolumes};

use crate::api::App;
use crate::api::operator::agent_commands;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::request::options::Options;
use crate::api::write::{admission, force_destroy};
use crate::state::command::CommandKind;
use crate::state::reservations::safeguards::Care;

/// Handles the call. Returns 200 once the change is committed and applied.
pub(crate) async fn call(
    app: &App,
    incoming: &Incoming,
    asked: SafeguardVolumes,
) -> Result<Response, Failure> {
    let options = Options::of(incoming)?;
    let care = care(&asked)?;
    let SafeguardVolumes { agent_id, volumes, .. } = asked;
    let asked = convert::operation::from_destroy(DestroyVolumes { agent_id, volumes })?;
    let (agent_id, volumes) = (asked.0.clone(), asked.1.consumed());
    let kind = CommandKind::Safeguard { agent_id: agent_id.clone(), volumes, care };
    incoming.asks_for(&kind);
    admission::operation(app, incoming, options.earnest, &asked).await?;
    if matches!(care, Care::Trash { .. }) {
        force_destroy::check(app, incoming, std::slice::from_ref(&asked)).await?;
    }
    agent_commands::execute(app, incoming, options, (agent_id, kind)).await
}

fn care(asked: &SafeguardVolumes) -> Result<Care, Failure> {
    let grace = asked.grace_period.as_ref().map(|grace| u64::try_from(grace.nanoseconds));
    match (Change::try_from(asked.change), grace) {
        (Ok(Change::Protect), None) => Ok(Care::Protect),
        (Ok(Change::Unprotect), None) => Ok(Care::Unprotect),
        (Ok(Change::Restore), None) => Ok(Care::Restore),
        (Ok(Change::Trash), Some(Ok(nanoseconds))) if nanoseconds > 0 => {
            Ok(Care::Trash { grace: Duration::from_nanos(nanoseconds) })
        }
        (Ok(Change::Trash), _) => Err(Failure::bad_request(
            "Expecting 'safeguard_volumes.grace_period' to be how long the volumes can be restored",
        )),
        (Ok(Change::Protect | Change::Unprotect | Change::Restore), Some(_)) => {
            Err(Failure::bad_request("Expecting 'safeguard_volumes.grace_period' with TRASH alone"))
        }
        (Ok(Change::Unknown) | Err(_), _) => Err(Failure::bad_request(
            "Expecting 'safeguard_volumes.change' to be PROTECT, UNPROTECT, TRASH or RESTORE",
        )),
    }
}
