//! The simulated client, which writes to the leader and records the acknowledged writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::Leadership;
use raft_test_support::register::put;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::checks::{Acknowledged, Nodes, Running};

/// Writes keys to a node that claims to lead, and sometimes reads from one. That may be a deposed
/// leader that does not know of its successor yet.
pub(crate) struct Client {
    pub(crate) nodes: Arc<Mutex<Nodes>>,
    pub(crate) acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    pub(crate) is_stopped: Arc<AtomicBool>,
}

impl Client {
    pub(crate) async fn run(self, seed: u64) -> turmoil::Result {
        let mut random = StdRng::seed_from_u64(seed);
        let mut key = 0;
        while !self.is_stopped.load(Ordering::Relaxed) {
            let pause = Duration::from_millis(random.random_range(1..20));
            tokio::time::sleep(pause).await;
            let Some(node) = leader(&self.nodes, &mut random) else { continue };
            // Rarely longer than a lease: a client blocked on an old leader cannot catch a stale
            // read.
            let timeout = Duration::from_millis(random.random_range(20..800));
            if random.random_bool(0.2) {
                self.read(&node, timeout).await?;
            } else {
                key += 1;
                self.write(&node, timeout, key, random.random()).await;
            }
        }
        Ok(())
    }

    /// Proposes on the node's own runtime. The clocks of simulated hosts differ by their real start
    /// times, and `propose` compares the clock with the last quorum acknowledgement.
    async fn write(&self, node: &Running, timeout: Duration, key: u64, value: u64) {
        let proposer = node.node.clone();
        let mut proposing =
            node.runtime.spawn(async move { proposer.propose(put(key, value)).await });
        match tokio::time::timeout(timeout, &mut proposing).await {
            Ok(Ok(Ok(committed))) => {
                let index = committed.index;
                self.acknowledged.lock().push(Acknowledged { key, value, index });
            }
            Ok(Ok(Err(_)) | Err(_)) => {}
            Err(_) => proposing.abort(),
        }
    }

    /// Checks that a write acknowledged before the read barrier is visible after it.
    async fn read(&self, node: &Running, timeout: Duration) -> turmoil::Result {
        let before = self.acknowledged.lock().last().copied();
        let barrier = tokio::time::timeout(timeout, node.read_barrier()).await;
        if let (Some(write), Ok(Ok(_))) = (before, barrier) {
            let found = node.read(|register| register.get(write.key));
            if found != Some((write.value, write.index)) {
                return Err(format!("a read found {found:?} instead of {write:?}").into());
            }
        }
        Ok(())
    }
}

/// Picks a random node that claims to lead.
fn leader(nodes: &Mutex<Nodes>, random: &mut StdRng) -> Option<Running> {
    let nodes = nodes.lock();
    let leads = |node: &&Running| matches!(*node.leadership().borrow(), Leadership::Leading { .. });
    let leaders: Vec<_> = nodes.values().filter(leads).collect();
    if leaders.is_empty() {
        return None;
    }
    Some(leaders[random.random_range(0..leaders.len())].clone())
}
