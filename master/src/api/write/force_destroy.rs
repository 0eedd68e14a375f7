//! Requires `?force=true` to destroy a volume whose directory is missing or was replaced. Its data
//! may still exist elsewhere, and destroying the volume would lose track of it.

use resources::operation::Operation;

use super::admission::AgentOperation;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Consistency;
use crate::state::reservations::safeguards::volume_name;

/// Rejects destroying an unavailable volume unless the call has `?force=true`.
pub(crate) async fn check(
    app: &App,
    request: &ApiRequest,
    operations: &[AgentOperation],
) -> Result<(), ApiError> {
    let is_forced = request.flag("force")?;
    let destroys = |(_, operation): &AgentOperation| matches!(operation, Operation::Destroy { .. });
    if is_forced || !operations.iter().any(destroys) {
        return Ok(());
    }
    // A stale read suffices: the leader applies every write before it responds.
    let state = Box::pin(app.view(request, Consistency::Stale)).await?.state;
    for (position, (agent_id, operation)) in operations.iter().enumerate() {
        let Operation::Destroy { volumes } = operation else { continue };
        let Some(agent) = state.agent(agent_id) else { continue };
        let is_unavailable = |name| !agent.is_available(&name);
        let Some(volume) = volumes.iter().find(|it| volume_name(it).is_some_and(is_unavailable))
        else {
            continue;
        };
        let text = format!(
            "Invalid DESTROY operation on agent {agent_id}: Persistent volume {volume} is \
             unavailable: its directory is missing or was replaced, or its disk has failed, and \
             its data may still exist; restore it, or destroy it with ?force=true"
        );
        let failure = ApiError::bad_request(text);
        return Err(match operations.len() {
            1 => failure,
            _ => ApiError::InTransaction { position, failure: Box::new(failure) },
        });
    }
    Ok(())
}
