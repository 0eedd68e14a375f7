//! How many may listen: one more than that, and whoever has listened for the longest has to go
//! (spec §5.4). Must not know what is told. Next: `stream.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The seats of all streams.
pub(super) struct Seats {
    limit: usize,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    next: u64,
    by_number: BTreeMap<u64, CancellationToken>,
}

/// The right to listen, until it is dropped or `is_over`.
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
    /// How many seats are taken.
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
        assert_eq!(third.among(), 2, "who has lost a seat does not count, whether it knows or not");
        drop((first, second));
        let _fourth = seats.take();
        assert!(!third.is_over.is_cancelled(), "a free seat is taken first");
    }
}
