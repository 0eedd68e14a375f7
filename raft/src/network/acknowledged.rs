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
