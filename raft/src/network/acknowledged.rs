//! Tracks what followers have acknowledged, to report one that later lacks those entries: its
//! directory is an older copy, or its disk loses synced writes. The entries are resent at once,
//! since rejecting the follower would only leave them under-replicated for longer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The index that a follower has acknowledged in a term of this leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ack {
    pub(super) term: u64,
    pub(super) index: u64,
}

#[derive(Debug, Default)]
pub(crate) struct AckTracker {
    by_peer: Mutex<BTreeMap<u64, Ack>>,
    losses: AtomicU64,
}

impl AckTracker {
    /// Returns how often a follower had lost acknowledged entries since this process started.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// Returns what `peer` has acknowledged so far in `term`. Read it before sending a request,
    /// since later acknowledgements may overtake that request's response.
    pub(super) fn last_ack(&self, peer: u64, term: u64) -> Option<Ack> {
        self.by_peer.lock().get(&peer).copied().filter(|ack| ack.term == term)
    }

    pub(super) fn record(&self, peer: u64, ack: Ack) {
        let mut by_peer = self.by_peer.lock();
        let known = by_peer.entry(peer).or_insert(ack);
        *known = ack.max(*known);
    }

    /// Handles a conflict at `index` from a peer that had acknowledged `before`. Logs each loss
    /// once.
    pub(super) fn record_conflict(&self, peer: u64, index: u64, before: Option<Ack>) {
        let Some(lost) = before.filter(|ack| index <= ack.index) else { return };
        if self.by_peer.lock().remove(&peer).is_some() {
            self.losses.fetch_add(1, Ordering::Relaxed);
            tracing::error!(
                peer,
                term = lost.term,
                index,
                "a master has lost entries that it had acknowledged, and will get them again: its \
                 work directory is an older copy, or its disk loses synced writes"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::Config;
    use openraft::alias::SnapshotOf;
    use openraft::async_runtime::WatchReceiver;
    use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
    use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
    use openraft::raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest,
        VoteResponse,
    };
    use openraft::testing::log::StoreBuilder;
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::adapter::types::{Peer, Raft, Types, Vote};
    use crate::log::storage_tests::{Stores, Sum};
    use crate::network::client::unreachable;
    use crate::snapshot::store::SnapshotHandle;

    type T = Types<Sum>;
    type Call = (AppendEntriesRequest<T>, oneshot::Sender<AppendResult<T>>);

    /// A follower for which the test responds to entries and heartbeats.
    #[derive(Clone)]
    struct Follower(mpsc::UnboundedSender<Call>);

    struct Lanes {
        log: Follower,
        control: Follower,
    }

    impl RaftNetworkFactory<T> for Lanes {
        type Network = Follower;

        async fn new_client(&mut self, _: u64, _: &Peer) -> Follower {
            self.log.clone()
        }
        async fn new_heartbeat_client(&mut self, _: u64, _: &Peer) -> Follower {
            self.control.clone()
        }
    }

    impl RaftNetworkV2<T> for Follower {
        type SnapshotData = SnapshotHandle;

        async fn append_entries(
            &mut self,
            request: AppendEntriesRequest<T>,
            _: RPCOption,
        ) -> Result<AppendResult<T>, RPCError<T>> {
            let (sender, response) = oneshot::channel();
            drop(self.0.send((request, sender)));
            response.await.map_err(|error| unreachable::<Sum>(&error))
        }
        async fn vote(
            &mut self,
            _: VoteRequest<T>,
            _: RPCOption,
        ) -> Result<VoteResponse<T>, RPCError<T>> {
            std::future::pending().await
        }
        async fn full_snapshot(
            &mut self,
            _: Vote,
            _: SnapshotOf<T, SnapshotHandle>,
            _: impl Future<Output = ReplicationClosed> + Send + 'static,
            _: RPCOption,
        ) -> Result<SnapshotResponse<T>, StreamingError<T>> {
            std::future::pending().await
        }
    }

    /// Heartbeats have their own connection, so one that reveals a loss can overtake a response.
    #[tokio::test]
    async fn acknowledgements_of_calls_from_before_a_loss_are_refused() {
        let (_dir, store, state) = Stores.build().await.unwrap();
        let (log, mut appends) = mpsc::unbounded_channel();
        let (control, mut heartbeats) = mpsc::unbounded_channel();
        let lanes = Lanes { log: Follower(log), control: Follower(control) };
        let config = Config { allow_log_reversion: Some(true), ..Config::default() };
        let raft = Raft::<Sum>::new(1, Arc::new(config), lanes, store, state).await.unwrap();
        raft.initialize(BTreeMap::from([(1, Peer::default())])).await.unwrap();
        raft.wait(None).applied_index(Some(1), "leads").await.unwrap();
        let append = || raft.add_learner(2, Peer::default(), false);
        let mut acknowledge_before = async |index: u64| loop {
            let (request, response): Call = appends.recv().await.unwrap();
            if request.last_log_id().is_some_and(|id| id.index >= index) {
                return (request.last_log_id(), response);
            }
            drop(response.send(Ok(request.last_log_id())));
        };
        let (last, response) = acknowledge_before(append().await.unwrap().log_id.index).await;
        response.send(Ok(last)).unwrap();
        let (last, late) = acknowledge_before(append().await.unwrap().log_id.index).await;

        // A heartbeat names the matched entry, and none once the leader knows of the loss.
        let mut is_revealed = false;
        loop {
            let (request, response) = heartbeats.recv().await.unwrap();
            if let Some(log_id) = request.prev_log_id {
                response.send(Err(AppendError::Conflict { log_id, hint: None })).unwrap();
                is_revealed = true;
            } else if is_revealed {
                break;
            }
        }
        late.send(Ok(last)).unwrap();
        let _next = appends.recv().await.unwrap();
        append().await.unwrap();
        let matched = raft.metrics().borrow_watched().replication.clone().unwrap();
        assert_eq!(matched[&2], None);
        raft.shutdown().await.unwrap();
    }

    #[test]
    fn only_a_conflict_at_an_acknowledged_entry_is_a_loss() {
        let tracker = AckTracker::default();
        tracker.record(2, Ack { term: 7, index: 10 });
        let before = tracker.last_ack(2, 7);
        for (index, losses) in [(15, 0), (10, 1), (9, 1)] {
            tracker.record_conflict(2, index, before);
            assert_eq!(tracker.losses(), losses);
        }
    }
}
