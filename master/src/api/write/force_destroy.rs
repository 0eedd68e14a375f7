//! Requires `?force=true` to destroy a volume whose directory is missing or was replaced. Its data
//! may still exist elsewhere, and destroying the volume would lose track of it. A forced
//! DESTROY that is repeated may meet a usable copy under the same name, which two rules protect.

use resources::operation::Operation;
use resources::resource::Resource;

use super::admission::AgentOperation;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Consistency;
use crate::state::reservations::safeguards::volume_name;

/// Checks the volumes of each DESTROY against the call's parameters `force` and `lost`.
pub(crate) async fn check(
    app: &App,
    request: &ApiRequest,
    operations: &[AgentOperation],
) -> Result<(), ApiError> {
    let (is_forced, only_lost) = (request.flag("force")?, request.query()?.contains_key("lost"));
    let destroys = |(_, operation): &AgentOperation| matches!(operation, Operation::Destroy { .. });
    if !operations.iter().any(destroys) {
        return Ok(());
    }
    // A stale read suffices: the leader applies every write before it responds.
    let state = Box::pin(app.view(request, Consistency::Stale)).await?.state;
    for (position, (agent_id, operation)) in operations.iter().enumerate() {
        let Operation::Destroy { volumes } = operation else { continue };
        let Some(agent) = state.agent(agent_id) else { continue };
        let reason = |volume: &Resource| {
            if !agent.is_available(&volume_name(volume)?) {
                return (!is_forced && !only_lost).then_some(
                    "is unavailable: its directory is missing or was replaced, or its disk has \
                     failed, and its data may still exist; restore it, or destroy it with \
                     ?force=true",
                );
            }
            let stored = agent.stored_volume(volume)?;
            if only_lost {
                return Some("is not lost: its agent can use it");
            }
            let is_last = || state.is_last_copy(agent, stored) && agent.uid_of(stored).is_some();
            (is_forced && is_last()).then_some(
                "is the last usable copy of a lost volume; restore it, or destroy it without force",
            )
        };
        let Some((volume, reason)) = volumes.iter().find_map(|it| Some((it, reason(it)?))) else {
            continue;
        };
        let failure = ApiError::bad_request(format!(
            "Invalid DESTROY operation on agent {agent_id}: Persistent volume {volume} {reason}"
        ));
        return Err(match operations.len() {
            1 => failure,
            _ => ApiError::InTransaction { position, failure: Box::new(failure) },
        });
    }
    Ok(())
}
