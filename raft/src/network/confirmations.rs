//! Tracks which peers have confirmed this leader, by answering a heartbeat, since a given logical
//! time.
//!
//! openraft's own record is not a proof, because it is given late responses to earlier heartbeats
//! (see `heartbeats.rs`). Here a response counts only for its own request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

use crate::adapter::types::is_quorum;

/// A logical timestamp that orders heartbeats and reads. A real clock could give two the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogicalTime(u64);

#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    clock: AtomicU64,
    /// For each peer, the term and the start of the newest heartbeat that it has accepted.
    newest: watch::Sender<BTreeMap<u64, (u64, LogicalTime)>>,
}

impl Confirmations {
    /// Returns a timestamp later than all previous ones.
    pub(crate) fn now(&self) -> LogicalTime {
        LogicalTime(self.clock.fetch_add(1, Ordering::SeqCst))
    }

    /// Records that `peer` accepted a heartbeat of `term` that was sent after `began`.
    pub(super) fn record(&self, peer: u64, term: u64, began: LogicalTime) {
        self.newest.send_modify(|newest| {
            let known = newest.entry(peer).or_insert((term, began));
            *known = (term, began).max(*known);
        });
    }

    /// Waits until a majority of each set of voters has accepted a heartbeat of `term` that was
    /// sent after `since`. The leader counts without one.
    pub(crate) async fn wait_for_quorum(
        &self,
        own_id: u64,
        voters: &[BTreeSet<u64>],
        term: u64,
        since: LogicalTime,
    ) {
        let is_confirmed = |newest: &BTreeMap<u64, (u64, LogicalTime)>| {
            let is_later = |(ack_term, at): &(u64, LogicalTime)| *ack_term == term && *at > since;
            is_quorum(voters, |id| id == own_id || newest.get(&id).is_some_and(is_later))
        };
        let mut newest = self.newest.subscribe();
        drop(newest.wait_for(is_confirmed).await.expect("the sender is borrowed here"));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_later_heartbeats_of_the_term_count_in_each_set_of_voters() {
        let confirmations = Confirmations::default();
        let (before, read) = (confirmations.now(), confirmations.now());
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5]));
        let passes = |voters: &[BTreeSet<u64>]| {
            confirmations.wait_for_quorum(1, voters, 7, read).now_or_never().is_some()
        };
        let (single, joint) = ([old.clone()], [old, new]);
        assert!(passes(&[BTreeSet::from([1])]));
        confirmations.record(2, 7, before);
        confirmations.record(3, 6, confirmations.now());
        confirmations.record(4, 7, confirmations.now());
        assert!(!passes(&single));
        confirmations.record(2, 7, confirmations.now());
        confirmations.record(2, 7, before);
        assert!(passes(&single) && !passes(&joint));
        confirmations.record(5, 7, confirmations.now());
        assert!(passes(&joint));
    }
}
