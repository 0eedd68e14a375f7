//! Resolves the names of all masters and agents ahead of a failover, in which any master may have
//! to connect to them at once.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use raft::Node;
use tokio::time::sleep;

use crate::machine::Replica;

/// The pause between two searches for new names.
const INTERVAL: Duration = Duration::from_secs(1);
/// Lengthens that pause, so that searching costs a large cluster no more than a small one.
const INTERVAL_PER_AGENT: Duration = Duration::from_millis(1);
/// The time after which the agents' names are looked up again.
const AGENTS_REFRESH: Duration = Duration::from_secs(300);
/// With `LOOKUP_PAUSE`, limits the lookups of agents to 320 a second.
const LOOKUPS_MAX: usize = 32;
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);

/// Runs until it is dropped.
pub(crate) async fn run(node: Node<Replica>) {
    tokio::join!(masters(&node), agents(&node));
}

async fn masters(node: &Node<Replica>) {
    loop {
        for member in node.membership() {
            tls::connect::prefetch(&member.address);
            member.advertise.iter().for_each(|address| tls::connect::prefetch(address));
        }
        sleep(INTERVAL).await;
    }
}

async fn agents(node: &Node<Replica>) {
    let (mut resolved, mut since) = (BTreeSet::new(), Instant::now());
    loop {
        if since.elapsed() >= AGENTS_REFRESH {
            (resolved, since) = (BTreeSet::new(), Instant::now());
        }
        let (mut new, mut pause) = (Vec::new(), INTERVAL);
        let state = node.read(|replica| replica.state().clone());
        for agent in state.agents().filter(|agent| agent.presence.is_present()) {
            pause += INTERVAL_PER_AGENT;
            let host = agent.info.host.trim_matches(['[', ']']);
            if host.parse::<IpAddr>().is_err() && resolved.insert(host.to_owned()) {
                new.push(format!("{host}:{}", agent.info.port));
            }
        }
        drop(state);
        stream::iter(new).for_each_concurrent(LOOKUPS_MAX, look_up).await;
        sleep(pause).await;
    }
}

async fn look_up(address: String) {
    let _logged = tls::connect::resolve(&address).await;
    sleep(LOOKUP_PAUSE).await;
}
