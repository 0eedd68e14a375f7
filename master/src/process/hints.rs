//! Tells the agents that have not registered with a new leader that it leads. If its predecessor
//! went silent, they would otherwise wait for their keepalive.
//!
//! The leader keeps sending hints to all agents without a session. They may know no current master,
//! and take an unknown address from a master of a self-managed cluster. Or they may follow another
//! incarnation, which they then report.

use std::io;
use std::time::Duration;

use client::{Method, Request};
use proto::convert::agent::LEADER_HINT_PATH;
use resources::types::id::AgentId;
use tls::Tls;
use tls::join::Holder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::fitness::AgentClient;
use crate::leader::{Consistency, Handle, Leadership};
use crate::state::Presence;

/// The pause before each pass over the agents. The first lets those register whose connections were
/// closed. The other passes replace lost hints.
const PASS_DELAYS: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_secs(1), Duration::from_secs(3)];
/// The pause before each further pass.
const REPEAT_DELAY: Duration = Duration::from_secs(5);
/// Limits those passes to 100 hints a second, and with `TIMEOUT` to 200 connections.
const REPEAT_DELAY_PER_AGENT: Duration = Duration::from_millis(10);
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Gives a quarter of the rate at which agents return by themselves after a closed connection.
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
            announcing.spawn(keep_calling(handle.clone(), tls.clone()));
        }
        if leadership.wait_for(|now| *now != led).await.is_err() {
            return;
        }
    }
}

async fn announce(handle: Handle, tls: Option<Tls>) -> Option<()> {
    let client = AgentClient::new(tls.as_ref(), TIMEOUT)?;
    let hint = hint(&handle);
    let (mut sending, mut expected) = (JoinSet::new(), 0);
    let mut delays = PASS_DELAYS;
    // A leader that went silent has closed no connection.
    if handle.node().leader_silence() >= Some(handle.status().timing.election_timeout) {
        delays[0] = Duration::ZERO;
    }
    for delay in delays {
        sleep(delay).await;
        let mut missing =
            missing_agents(&handle, Presence::is_present).await?.into_iter().peekable();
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

async fn keep_calling(handle: Handle, tls: Option<Tls>) -> Option<()> {
    let (client, mut sending) = (AgentClient::new(tls.as_ref(), TIMEOUT)?, JoinSet::new());
    loop {
        sleep(REPEAT_DELAY).await;
        let introducer =
            tls.as_ref().filter(|it| it.leaf().is_some_and(|it| it.holder == Holder::Master));
        for (id, address) in missing_agents(&handle, |_| true).await.unwrap_or_default() {
            // A pass over many agents takes minutes.
            let view = handle.view(Consistency::Stale).await;
            if view.is_ok_and(|it| it.state.agent(&id).is_some_and(|agent| it.needs_hint(agent))) {
                if let Some(tls) = introducer.cloned() {
                    let leader = handle.identity().advertise.clone();
                    let call = timeout(TIMEOUT, introduce(tls, address, leader));
                    sending.spawn(async move { drop(call.await) });
                } else {
                    sending.spawn(send(client.clone(), address, hint(&handle)));
                }
                sleep(REPEAT_DELAY_PER_AGENT).await;
            }
            while sending.try_join_next().is_some() {}
        }
    }
}

fn hint(handle: &Handle) -> Request {
    Request::new(Method::POST, LEADER_HINT_PATH)
        .query([("leader", handle.identity().advertise.as_str())])
        .header("connection", "close")
}

/// Sends a hint without checking the agent's certificate, which the agent cannot renew before it
/// knows a master.
async fn introduce(tls: Tls, agent: String, leader: String) -> io::Result<()> {
    let mut stream = tls.connect_to_anyone(tls::connect::tcp(&agent).await?).await?;
    let request = format!(
        "POST {LEADER_HINT_PATH}?leader={leader} HTTP/1.1\r\nhost: agent\r\n\
         content-length: 0\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    // A server drops the request of a client that has left.
    stream.read_u8().await.map(drop)
}

/// Lists the agents that need a hint, with their addresses.
async fn missing_agents(
    handle: &Handle,
    wanted: fn(&Presence) -> bool,
) -> Option<Vec<(AgentId, String)>> {
    let view = handle.view(Consistency::Stale).await.ok()?;
    let agents = view.state.agents().filter(|agent| wanted(&agent.presence));
    let missing = agents.filter(|agent| view.needs_hint(agent));
    Some(missing.filter_map(|it| Some((it.id.clone(), AgentClient::address(it)?))).collect())
}

async fn send(client: AgentClient, address: String, hint: Request) {
    if let Err(error) = client.send(&address, &hint).await {
        tracing::debug!(address, %error, "cannot send a leader hint");
    }
}
