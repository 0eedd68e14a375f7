//! What followers have acknowledged to this leader, so that one which has lost some of it is named:
//! its directory is an older copy, or its disk does not keep what it syncs. It is given the entries
//! again at once, since no refusal would make the time shorter in which they lack a copy.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// A term of this leader, and the index up to which a follower had its log in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Promise {
    pub(super) term: u64,
    pub(super) index: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    by_peer: Mutex<BTreeMap<u64, Promise>>,
    losses: AtomicU64,
}

impl Acknowledged {
    /// How often a follower had lost what it acknowledged, since this process began.
    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// What `peer` has promised so far. Only that holds for the answers to what is sent from now
    /// on: other answers may overtake them.
    pub(super) fn of(&self, peer: u64, term: u64) -> Option<Promise> {
        self.by_peer.lock().get(&peer).copied().filter(|promise| promise.term == term)
    }

    pub(super) fn note(&self, peer: u64, promise: Promise) {
        let mut by_peer = self.by_peer.lock();
        let known = by_peer.entry(peer).or_insert(promise);
        *known = promise.max(*known);
    }

    /// `peer` lacks entry `index`, and had promised `before`. One line for each loss.
    pub(super) fn lacks(&self, peer: u64, index: u64, before: Option<Promise>) {
        let Some(broken) = before.filter(|promise| index <= promise.index) else { return };
        if self.by_peer.lock().remove(&peer).is_some() {
            self.losses.fetch_add(1, Ordering::Relaxed);
            tracing::error!(
                peer,
                term = broken.term,
                index,
                "a master has lost entries that it had acknowledged, and is given them again: its \
                 work directory is an older copy, or its disk does not keep what it syncs"
            );
        }
    }
}
