//! Tracks what followers have acknowledged, to report one that later lacks those entries: its
//! directory is an older copy, or its disk loses synced writes. The entries are resent at once,
//! since rejecting the follower would only leave them under-replicated for longer.
//!
//! An acknowledgement from before the loss can arrive after the heartbeat that revealed it, since
//! they use different connections. openraft would count it towards a quorum, so it is refused here.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The index that a follower has acknowledged in a term of this leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ack {
    term: u64,
    index: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Follower {
    ack: Option<Ack>,
    /// The number of heartbeats that have shown a loss of entries.
    reversions: u64,
}

/// A call to a follower, with the follower's record when it began. Responses to other calls may
/// overtake its own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    peer: u64,
    term: u64,
    before: Follower,
}

#[derive(Debug, Default)]
pub(crate) struct AckTracker {
    by_peer: Mutex<BTreeMap<u64, Follower>>,
    losses: AtomicU64,
}

impl AckTracker {
    /// Returns how often a follower had lost acknowledged entries since this process started.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    pub(super) fn begin(&self, peer: u64, term: u64) -> Call {
        Call { peer, term, before: *self.by_peer.lock().entry(peer).or_default() }
    }

    /// Records an acknowledgement. Fails if a loss was detected since the call began.
    pub(super) fn record(&self, call: Call, index: Option<u64>) -> io::Result<()> {
        let mut by_peer = self.by_peer.lock();
        let follower = by_peer.entry(call.peer).or_default();
        if follower.reversions != call.before.reversions {
            return Err(io::Error::other("the peer may have lost what it acknowledged"));
        }
        follower.ack = follower.ack.max(index.map(|index| Ack { term: call.term, index }));
        Ok(())
    }

    /// Handles a conflict of a heartbeat. A heartbeat names an entry that the follower has matched,
    /// so openraft takes every such conflict for a loss.
    pub(super) fn record_reversion(&self, call: Call, index: u64) {
        self.by_peer.lock().entry(call.peer).or_default().reversions += 1;
        self.record_conflict(call, index);
    }

    /// Handles a conflict at `index`. Logs each loss once.
    pub(super) fn record_conflict(&self, Call { peer, term, before }: Call, index: u64) {
        let is_lost = before.ack.is_some_and(|ack| ack.term == term && index <= ack.index);
        if is_lost && self.by_peer.lock().entry(peer).or_default().ack.take().is_some() {
            self.losses.fetch_add(1, Ordering::Relaxed);
            tracing::error!(
                peer,
                term,
                index,
                "a master has lost entries that it had acknowledged, and will get them again: its \
                 work directory is an older copy, or its disk loses synced writes"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_of_calls_from_before_a_loss_are_refused() {
        let tracker = AckTracker::default();
        let (stream, other_peer) = (tracker.begin(2, 7), tracker.begin(3, 7));
        tracker.record(stream, Some(10)).unwrap();
        // The search for the follower's last entry conflicts without any loss.
        tracker.record_conflict(tracker.begin(2, 7), 15);
        tracker.record(stream, Some(11)).unwrap();
        assert_eq!(tracker.losses(), 0);

        tracker.record_reversion(tracker.begin(2, 7), 11);
        assert!(tracker.record(stream, Some(12)).is_err());
        tracker.record(other_peer, Some(12)).unwrap();
        tracker.record(tracker.begin(2, 7), Some(5)).unwrap();
        tracker.record_conflict(tracker.begin(2, 7), 12);
        assert_eq!(tracker.losses(), 1, "the refused acknowledgement was not recorded");
    }
}
