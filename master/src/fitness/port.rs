//! Tells the leader when its public port can no longer be reached, which it cannot see itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use parking_lot::Mutex;
use raft::adapter::env::Network;
use raft::{Leadership, Node};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::machine::Replica;

const INTERVAL: Duration = Duration::from_millis(500);
/// The time between attempts at ports that were never reached.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
/// Above the longest supported round trip. The kernel accepts, so the leader's load adds nothing.
const TIMEOUT: Duration = Duration::from_millis(600);
/// A probe starts this many connections, evenly spaced within the timeout, until one succeeds. TCP
/// would repeat a lost packet only after a second, so a lossy link would look like a closed port.
const ATTEMPTS: u32 = 4;

/// The outcomes of this master's probes. A firewall may keep the masters from each other's public
/// ports while clients get through, so a failure counts only once some master's port has
/// been reached. It need not be the leader's, which may have closed before this master started.
#[derive(Default)]
struct History {
    reached: BTreeSet<String>,
    /// The terms in which probes have failed since the last success, up to `TERMS_MAX` + 1.
    failed_terms: BTreeSet<u64>,
}

/// If more leaders in a row are unreachable, the fault is not theirs.
const TERMS_MAX: usize = 2;

impl History {
    /// Records a probe of the leader, and returns whether to report it.
    fn record(&mut self, term: u64, address: &str, is_open: bool) -> bool {
        if is_open {
            self.reached.insert(address.to_owned());
            self.failed_terms.clear();
        } else if self.failed_terms.len() <= TERMS_MAX {
            self.failed_terms.insert(term);
        }
        !self.reached.is_empty() && (1..=TERMS_MAX).contains(&self.failed_terms.len())
    }
}

/// Runs until it is dropped.
pub(crate) async fn watch(node: Node<Replica>, network: Arc<dyn Network>) {
    let history = Mutex::default();
    tokio::join!(probe_leader(&node, &*network, &history), survey(&node, &*network, &history));
}

async fn probe_leader(node: &Node<Replica>, network: &dyn Network, history: &Mutex<History>) {
    let mut began = Instant::now();
    loop {
        sleep_until(began + INTERVAL).await;
        began = Instant::now();
        let Leadership::Following { leader, term } = *node.leadership().borrow() else { continue };
        let Some(address) = node.peer_advertise(leader) else { continue };
        let is_open = is_open(network, &address).await;
        let is_lost = history.lock().record(term.0, &address, is_open);
        node.progress().report_unreachable(is_lost.then_some(term.0));
    }
}

/// Reaches each peer's port once, which shows that no firewall is between all masters.
async fn survey(node: &Node<Replica>, network: &dyn Network, history: &Mutex<History>) {
    loop {
        for address in node.status().peers.into_iter().filter_map(|peer| peer.advertise) {
            let is_known = history.lock().reached.contains(&address);
            if !is_known && is_open(network, &address).await {
                history.lock().reached.insert(address);
            }
        }
        sleep(SURVEY_INTERVAL).await;
    }
}

async fn is_open(network: &dyn Network, address: &str) -> bool {
    let attempts = (0..ATTEMPTS).map(|number| {
        Box::pin(async move {
            sleep(TIMEOUT / ATTEMPTS * number).await;
            network.connect(address.to_owned()).await.map(drop)
        })
    });
    matches!(timeout(TIMEOUT, select_ok(attempts)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_reported_once_any_has_worked_and_not_for_every_leader() {
        let mut history = History::default();
        for (term, address, is_open, expected) in [
            (1, "a", false, false),
            (1, "a", true, false),
            (2, "b", false, true),
            (2, "b", true, false),
            (2, "b", false, true),
            (3, "a", false, true),
            (4, "b", false, false),
            (4, "b", true, false),
            (4, "b", false, true),
        ] {
            assert_eq!(history.record(term, address, is_open), expected, "term {term}");
        }
    }
}
