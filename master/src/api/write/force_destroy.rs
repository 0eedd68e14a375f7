//! Requires `?force=true` to destroy a volume whose directory is missing or was replaced. Its data
//! may still exist elsewhere, and destroying the volume would lose track of it.

use std::collections::BTreeSet;

use resources::operation::Operation;

use super::admission::Asked;
use crate::api::App;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::leader::Consistency;
use crate::state::reservations::safeguards::name_of;

/// Rejects destroying an unavailable volume unless the call has `?force=true`.
pub(crate) async fn check(app: &App, incoming: &Incoming, asked: &[Asked]) -> Result<(), Failure> {
    let is_forced = match incoming.query()?.get("force").map(String::as_str) {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => {
            let text = format!("Expecting 'force' to be 'true' or 'false', found '{other}'");
            return Err(Failure::bad_request(text));
        }
    };
    let destroys = |(_, operation): &Asked| matches!(operation, Operation::Destroy { .. });
    if is_forced || !asked.iter().any(destroys) {
        return Ok(());
    }
    // A stale read suffices: the leader applies every write before it responds.
    let state = Box::pin(app.view(incoming, Consistency::Stale)).await?.state;
    for (position, (agent_id, operation)) in asked.iter().enumerate() {
        let Operation::Destroy { volumes } = operation else { continue };
        let Some(agent) = state.agent(agent_id) else { continue };
        let unavailable: BTreeSet<_> = agent.unavailable.iter().filter_map(name_of).collect();
        let is_gone = |name| unavailable.contains(&name);
        let Some(volume) = volumes.iter().find(|it| name_of(it).is_some_and(is_gone)) else {
            continue;
        };
        let text = format!(
            "Invalid DESTROY operation on agent {agent_id}: Persistent volume {volume} is \
             unavailable: its directory is missing or was replaced, and its data may \
             be elsewhere; restore it, or destroy it with ?force=true"
        );
        let failure = Failure::bad_request(text);
        return Err(match asked.len() {
            1 => failure,
            _ => Failure::Member { position, failure: Box::new(failure) },
        });
    }
    Ok(())
}
