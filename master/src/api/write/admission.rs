//! Validates and then authorizes operations, including dry runs, idempotent retries and each
//! operation of a transaction. Availability is not checked here, so a denied caller learns nothing
//! about the state.

use std::sync::Arc;

use resources::operation::{Operation, validate};
use resources::resource::Resource;
use resources::types::id::{AgentId, Principal};

use crate::api::App;
use crate::api::extension::leases;
use crate::api::request::Incoming;
use crate::api::request::error::{Failure, Refused};
use crate::api::request::options::Earnest;
use crate::leader::Consistency;
use crate::state::Frozen;
use crate::state::command::rejection::Rejection;
use crate::state::operations::name;

/// An operation and its target agent.
pub(crate) type Asked = (AgentId, Operation);

/// Checks one operation.
pub(crate) async fn operation(
    app: &App,
    incoming: &Incoming,
    earnest: Earnest,
    asked: &Asked,
) -> Result<(), Failure> {
    let state = on_record(app, incoming, std::slice::from_ref(asked)).await?;
    check(app, incoming, earnest, asked, state.as_deref())
}

/// Checks each operation of a transaction.
pub(crate) async fn transaction(
    app: &App,
    incoming: &Incoming,
    earnest: Earnest,
    members: &[Asked],
) -> Result<(), Failure> {
    let state = on_record(app, incoming, members).await?;
    for (position, asked) in members.iter().enumerate() {
        check(app, incoming, earnest, asked, state.as_deref())
            .map_err(|failure| Failure::Member { position, failure: Box::new(failure) })?;
    }
    Ok(())
}

fn check(
    app: &App,
    incoming: &Incoming,
    earnest: Earnest,
    (agent_id, operation): &Asked,
    state: Option<&Frozen>,
) -> Result<(), Failure> {
    let principal = incoming.principal.as_ref();
    // A dry run reports every failing check, and the state machine repeats this validation.
    if earnest == Earnest::Real {
        well_formed(app, incoming, agent_id, operation)?;
    }
    leases::check(app, operation)?;
    let creator = |volume: &Resource| -> Option<Option<Principal>> {
        let agent = state?.agent(agent_id)?;
        let stored = agent.total.find_volume(volume.reservation_role()?, volume.volume_id()?)?;
        Some(stored.creator().cloned())
    };
    app.config.authorizer.operation(principal, operation, creator).map_err(Failure::from)
}

fn well_formed(
    app: &App,
    incoming: &Incoming,
    agent_id: &AgentId,
    operation: &Operation,
) -> Result<(), Failure> {
    let principal = incoming.principal.as_ref();
    let Err(invalid) = validate::operation(operation, principal) else { return Ok(()) };
    let rejection = Rejection::Invalid {
        agent_id: agent_id.clone(),
        operation: name(operation).to_owned(),
        reason: invalid.to_string(),
    };
    let mut refused = Refused::new(rejection, &app.viewer(incoming));
    refused.index = invalid.place().map(|(_, index)| index);
    Err(Failure::Refused(Box::new(refused)))
}

/// Returns the state if authorization depends on a volume's creator.
async fn on_record(
    app: &App,
    incoming: &Incoming,
    asked: &[Asked],
) -> Result<Option<Arc<Frozen>>, Failure> {
    let authorizer = &app.config.authorizer;
    match asked.iter().any(|(_, operation)| authorizer.asks_for_creators(operation)) {
        // A stale read suffices: the leader applies every write before it responds.
        true => Ok(Some(Box::pin(app.view(incoming, Consistency::Stale)).await?.state)),
        false => Ok(None),
    }
}
