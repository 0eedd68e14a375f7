//! Limits the number of subscribers. At the limit, a new subscriber evicts the oldest one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The slots of all subscribers.
pub(crate) struct SubscriberLimit {
    limit: usize,
    active: Mutex<ActiveSlots>,
}

#[derive(Default)]
struct ActiveSlots {
    next: u64,
    by_number: BTreeMap<u64, CancellationToken>,
}

/// A subscriber's slot, held until it is dropped or evicted.
pub(crate) struct SubscriberSlot {
    number: u64,
    pub(crate) evicted: CancellationToken,
    limit: Arc<SubscriberLimit>,
}

impl SubscriberLimit {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit: limit.max(1), active: Mutex::default() })
    }

    pub(crate) fn acquire(self: &Arc<Self>) -> SubscriberSlot {
        let mut active = self.active.lock();
        let (number, evicted) = (active.next, CancellationToken::new());
        active.next += 1;
        while active.by_number.len() >= self.limit {
            let Some((_, oldest)) = active.by_number.pop_first() else { break };
            oldest.cancel();
        }
        active.by_number.insert(number, evicted.clone());
        SubscriberSlot { number, evicted, limit: Arc::clone(self) }
    }
}

impl SubscriberSlot {
    /// Returns the current number of subscribers.
    pub(crate) fn subscriber_count(&self) -> usize {
        self.limit.active.lock().by_number.len()
    }
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        self.limit.active.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_subscriber_is_evicted() {
        let slots = SubscriberLimit::new(2);
        let (first, second) = (slots.acquire(), slots.acquire());
        assert!(!first.evicted.is_cancelled());
        let third = slots.acquire();
        assert!(first.evicted.is_cancelled() && !second.evicted.is_cancelled());
        assert_eq!(third.subscriber_count(), 2, "an evicted subscriber does not count");
        drop((first, second));
        let _fourth = slots.acquire();
        assert!(!third.evicted.is_cancelled(), "a free slot is used first");
    }
}
