//! Decides whether a node with an empty directory may vote and acknowledge entries. The directory
//! is empty either because the cluster is new or because the disk was wiped. A wiped node has lost
//! votes and entries that others rely on, and its participation could lose acknowledged entries. So
//! it first compares store ids, the random ids of data directories, with its peers.
//!
//! - The initial members form a cluster when each has reached *all* others twice, with the same
//!   store ids, and none has any history. Each then persists all store ids, so any one of them can
//!   later detect that another was wiped.
//! - If some member has history, its record decides: this node may participate only if that member
//!   has its current store id.
//! - A node started without initial members waits for a call from a leader that knows its store id
//!   (see `network/server.rs`).
//!
//! The second round is needed because the responses of one round are not simultaneous. A member
//! that is wiped in between shows two different store ids.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use proto::holdfast::raft as wire;
use resources::types::id::MasterId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::adapter::env::{FatalHook, Network};
use crate::adapter::types::Raft;
use crate::error::{FatalError, StartError, Wiped};
use crate::lifecycle::bootstrap;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::peers::{Members, StoreIds};
use crate::network::{self, Handshake, IdentifyError};

/// Delay after the first round. It grows linearly, up to `BACKOFF_STEPS_MAX` times this.
const BACKOFF_STEP: Duration = Duration::from_millis(50);
const BACKOFF_STEPS_MAX: u32 = 10;
/// Time after which missing initial members are logged as a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Polls the initial members until this node is admitted or found to be wiped.
pub(crate) struct Formation<M: Machine> {
    pub(crate) identity: wire::Identity,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) members: Arc<Members>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) fatal: Arc<dyn FatalHook>,
}

/// The result of one round of polling.
#[derive(Debug, PartialEq, Eq)]
enum RoundResult {
    /// A member with history has this node's store id. Holds all store ids that it knows.
    Known(StoreIds),
    /// A member with history has another store id for this node, or none.
    Mismatch { reported_by: u64 },
    /// No member has history. Holds the store ids of all.
    AllFresh(StoreIds),
    /// These members did not respond, and the others have no history.
    Absent(Vec<u64>),
}

impl<M: Machine> Formation<M> {
    /// Makes one attempt. Returns `Ok(true)` if this node may participate.
    pub(crate) async fn step(&self) -> Result<bool, StartError> {
        if self.members.may_participate() {
            return Ok(true);
        }
        if self.identity.peers.is_empty() {
            return Ok(false);
        }
        match self.round().await {
            RoundResult::Mismatch { reported_by } => {
                Err(StartError::Wiped(self.wiped(reported_by)))
            }
            RoundResult::Known(stores) => self.admit(stores).await.map(|()| true),
            RoundResult::Absent(_) => Ok(false),
            RoundResult::AllFresh(stores) => {
                let is_stable = self.others().is_empty()
                    || self.round().await == RoundResult::AllFresh(stores.clone());
                if is_stable {
                    self.admit(stores).await?;
                }
                Ok(is_stable)
            }
        }
    }

    /// Retries until formation succeeds or fails fatally. Never returns.
    pub(crate) async fn run(self) {
        let decided = self.decide().await;
        if let Err(failure) = decided {
            let error = match failure {
                StartError::Wiped(wiped) => FatalError::Wiped(wiped),
                other => FatalError::Consensus(other.to_string()),
            };
            self.fatal.fatal(&error);
        }
        std::future::pending().await
    }

    async fn decide(&self) -> Result<(), StartError> {
        let mut rejected_by = self.handshake.store_rejected_by();
        let began = Instant::now();
        let mut warn_at = Some(began + WARN_AFTER);
        for round in 1.. {
            if self.step().await? {
                break;
            }
            if round == 1 {
                tracing::info!("{}", self.waiting_message());
            }
            if warn_at.is_some_and(|at| at <= Instant::now()) {
                warn_at = None;
                tracing::warn!("{}", self.waiting_message());
            }
            // An incoming call can also reveal the mismatch, possibly before any poll does.
            let mismatch = rejected_by.wait_for(Option::is_some);
            match tokio::time::timeout(BACKOFF_STEP * BACKOFF_STEPS_MAX.min(round), mismatch).await
            {
                Ok(Ok(reported_by)) => {
                    return Err(StartError::Wiped(self.wiped(reported_by.unwrap_or_default())));
                }
                Ok(Err(watch::error::RecvError { .. })) => break,
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn waiting_message(&self) -> String {
        if self.identity.peers.is_empty() {
            return "waiting to be added to a cluster".to_owned();
        }
        let peers: Vec<String> =
            self.others().iter().map(|peer| format!("{}={}", peer.node, peer.address)).collect();
        format!("waiting for all initial members to form the cluster: {}", peers.join(","))
    }

    fn others(&self) -> Vec<&wire::Member> {
        self.identity.peers.iter().filter(|peer| peer.node != self.identity.node).collect()
    }

    fn wiped(&self, reported_by: u64) -> Wiped {
        Wiped { id: MasterId(self.identity.node), reported_by: MasterId(reported_by) }
    }

    /// Polls all other initial members concurrently.
    async fn round(&self) -> RoundResult {
        let calls = self.others().into_iter().map(|peer| async {
            let (network, handshake) = (self.network.as_ref(), &*self.handshake);
            (peer.node, network::identify(network, handshake, peer.node, &peer.address).await)
        });
        let responses: BTreeMap<u64, Result<wire::Hello, IdentifyError>> =
            join_all(calls).await.into_iter().collect();
        for (peer, response) in &responses {
            if let Err(error) = response {
                tracing::debug!(peer, %error, "cannot reach an initial member");
            }
        }
        let responses =
            responses.into_iter().map(|(peer, response)| (peer, response.ok())).collect();
        evaluate(self.identity.node, self.members.own_store_id(), &responses)
    }

    /// Persists all store ids, and only then lets this node participate.
    async fn admit(&self, stores: StoreIds) -> Result<(), StartError> {
        self.members.record_store_ids(&stores);
        let written = self.log.set_store_ids(&self.members.store_ids()).await;
        written.map_err(|error| StartError::Config { reason: error.to_string() })?;
        self.members.admit();
        bootstrap::initialize_cluster(&self.raft, &self.identity).await
    }
}

/// Evaluates the peers' responses for node `own_id` with store id `own_store`.
fn evaluate(
    own_id: u64,
    own_store: u64,
    responses: &BTreeMap<u64, Option<wire::Hello>>,
) -> RoundResult {
    let known = |hello: &wire::Hello| -> StoreIds {
        hello.stores.iter().map(|known| (known.node, known.store)).collect()
    };
    let (mut fresh, mut known_stores, mut absent) =
        (StoreIds::from([(own_id, own_store)]), None, Vec::new());
    for (peer, response) in responses {
        match response.as_ref().map_or(wire::Stake::Unknown, wire::Hello::stake) {
            wire::Stake::Formed => {
                let stores = response.as_ref().map(known).unwrap_or_default();
                if stores.get(&own_id) != Some(&own_store) {
                    return RoundResult::Mismatch { reported_by: *peer };
                }
                known_stores = Some(stores);
            }
            wire::Stake::Fresh => {
                fresh.insert(*peer, response.as_ref().map_or(0, |hello| hello.store));
            }
            // An older build does not report whether it has history.
            wire::Stake::Unknown => absent.push(*peer),
        }
    }
    match (known_stores, absent.is_empty()) {
        (Some(stores), _) => RoundResult::Known(stores),
        (None, true) => RoundResult::AllFresh(fresh),
        (None, false) => RoundResult::Absent(absent),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(store: u64, stake: wire::Stake, stores: &[(u64, u64)]) -> Option<wire::Hello> {
        let known = |(node, store): &(u64, u64)| wire::KnownStore { node: *node, store: *store };
        let stores = stores.iter().map(known).collect();
        Some(wire::Hello { store, stake: stake.into(), stores, ..wire::Hello::default() })
    }

    /// Evaluates two responses for node 1 with store id 10.
    fn evaluate_two(two: Option<wire::Hello>, three: Option<wire::Hello>) -> RoundResult {
        evaluate(1, 10, &BTreeMap::from([(2, two), (3, three)]))
    }

    #[test]
    fn no_member_has_history() {
        let fresh = |store| hello(store, wire::Stake::Fresh, &[]);
        let all = StoreIds::from([(1, 10), (2, 20), (3, 30)]);
        assert_eq!(evaluate_two(fresh(20), fresh(30)), RoundResult::AllFresh(all));
        assert_eq!(evaluate_two(fresh(20), None), RoundResult::Absent(vec![3]));
        let older = hello(0, wire::Stake::Unknown, &[]);
        assert_eq!(evaluate_two(older, fresh(30)), RoundResult::Absent(vec![2]));
    }

    #[test]
    fn member_with_history_decides() {
        let formed = |stores: &[(u64, u64)]| hello(20, wire::Stake::Formed, stores);
        let ours = StoreIds::from([(1, 10), (2, 20)]);
        assert_eq!(evaluate_two(formed(&[(1, 10), (2, 20)]), None), RoundResult::Known(ours));
        assert_eq!(
            evaluate_two(formed(&[(1, 11)]), None),
            RoundResult::Mismatch { reported_by: 2 }
        );
        assert_eq!(evaluate_two(formed(&[]), None), RoundResult::Mismatch { reported_by: 2 });
        let three = hello(30, wire::Stake::Formed, &[(1, 12)]);
        assert_eq!(
            evaluate_two(formed(&[(1, 10)]), three),
            RoundResult::Mismatch { reported_by: 3 }
        );
    }
}
