//! Tells the agents that have not registered with a new leader that it leads. If its predecessor
//! went silent, they would otherwise wait for their keepalive.

use std::time::Duration;

use client::{Method, Request};
use proto::convert::agent::LEADER_HINT_PATH;
use resources::types::id::AgentId;
use tls::Tls;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::fitness::AgentClient;
use crate::leader::{Consistency, Handle, Leadership};

/// The pause before each pass over the agents. The first lets those register whose connections were
/// closed. The other passes replace lost hints.
const PASS_DELAYS: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_secs(1), Duration::from_secs(3)];
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Gives half the rate at which agents return by themselves after a closed connection.
const BATCH_SIZE: usize = 100;
const IN_FLIGHT_MAX: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Sends hints whenever this master starts to lead, until the leader's loop exits.
pub(crate) async fn run(handle: Handle, tls: Option<Tls>) {
    let mut leadership = handle.leadership_changes();
    loop {
        let led = leadership.borrow_and_update().clone();
        // Dropping the set ends the hints with the term.
        let mut announcing = JoinSet::new();
        if matches!(led, Leadership::Leading { .. }) {
            announcing.spawn(announce(handle.clone(), tls.clone()));
        }
        if leadership.wait_for(|now| *now != led).await.is_err() {
            return;
        }
    }
}

async fn announce(handle: Handle, tls: Option<Tls>) -> Option<()> {
    let client = AgentClient::new(tls.as_ref(), TIMEOUT)?;
    let hint = Request::new(Method::POST, LEADER_HINT_PATH)
        .query([("leader", handle.identity().advertise.as_str())])
        .header("connection", "close");
    let (mut sending, mut expected) = (JoinSet::new(), 0);
    let mut delays = PASS_DELAYS;
    // A leader that went silent has closed no connection.
    if handle.node().leader_silence() >= Some(handle.status().timing.election_timeout) {
        delays[0] = Duration::ZERO;
    }
    for delay in delays {
        sleep(delay).await;
        let mut missing = missing_agents(&handle).await?.into_iter().peekable();
        while missing.peek().is_some() {
            let registered = handle.view(Consistency::Stale).await.ok()?.registered;
            while sending.try_join_next().is_some() {}
            expected += BATCH_SIZE;
            // While agents return faster than hints would bring them, hints only add load.
            let count = expected.saturating_sub(registered.len()).min(BATCH_SIZE);
            let batch = missing.by_ref().filter(|(id, _)| !registered.contains_key(id));
            for (_, address) in batch.take(count.min(IN_FLIGHT_MAX - sending.len())) {
                sending.spawn(send(client.clone(), address, hint.clone()));
            }
            sleep(BATCH_INTERVAL).await;
        }
    }
    sending.join_all().await;
    Some(())
}

/// Lists the agents that have not registered, with their addresses.
async fn missing_agents(handle: &Handle) -> Option<Vec<(AgentId, String)>> {
    let view = handle.view(Consistency::Stale).await.ok()?;
    let present = view.state.agents().filter(|agent| agent.presence.is_present());
    let missing = present.filter(|agent| !view.has_registered(&agent.id));
    Some(missing.filter_map(|it| Some((it.id.clone(), AgentClient::address(it)?))).collect())
}

async fn send(client: AgentClient, address: String, hint: Request) {
    if let Err(error) = client.send(&address, &hint).await {
        tracing::debug!(address, %error, "cannot send a leader hint");
    }
}
