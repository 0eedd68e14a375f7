//! Limits the number of subscribers. At the limit, a new subscriber evicts the oldest one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The slots of all subscribers.
pub(super) struct Seats {
    limit: usize,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    next: u64,
    by_number: BTreeMap<u64, CancellationToken>,
}

/// A subscriber's slot, held until it is dropped or evicted.
pub(super) struct Seat {
    number: u64,
    pub(super) is_over: CancellationToken,
    seats: Arc<Seats>,
}

impl Seats {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit: limit.max(1), taken: Mutex::default() })
    }

    pub(super) fn take(self: &Arc<Self>) -> Seat {
        let mut taken = self.taken.lock();
        let (number, is_over) = (taken.next, CancellationToken::new());
        taken.next += 1;
        while taken.by_number.len() >= self.limit {
            let Some((_, oldest)) = taken.by_number.pop_first() else { break };
            oldest.cancel();
        }
        taken.by_number.insert(number, is_over.clone());
        Seat { number, is_over, seats: Arc::clone(self) }
    }
}

impl Seat {
    /// Returns the current number of subscribers.
    pub(super) fn among(&self) -> usize {
        self.seats.taken.lock().by_number.len()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.taken.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_makes_room() {
        let seats = Seats::new(2);
        let (first, second) = (seats.take(), seats.take());
        assert!(!first.is_over.is_cancelled());
        let third = seats.take();
        assert!(first.is_over.is_cancelled() && !second.is_over.is_cancelled());
        assert_eq!(third.among(), 2, "an evicted subscriber does not count");
        drop((first, second));
        let _fourth = seats.take();
        assert!(!third.is_over.is_cancelled(), "a free slot is used first");
    }
}
