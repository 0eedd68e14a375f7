//! Staggers agent reconnects after a failover. If tens of thousands connect at once, they time out
//! and retry. Each open session therefore holds a slot, which sets the delay that its agent waits
//! after losing the session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The number of agents that reconnect per millisecond.
const AGENTS_PER_MS: u64 = 4;

/// The reconnect slots of all open sessions.
#[derive(Debug)]
pub(super) struct Queue {
    /// The upper bound on the delay. Slots beyond it wrap around.
    length_ms: u64,
    places: Mutex<Places>,
}

#[derive(Debug, Default)]
struct Places {
    made: u64,
    vacant: BTreeSet<u64>,
}

/// A slot that is released on drop.
#[derive(Debug)]
pub(super) struct Place {
    number: u64,
    queue: Arc<Queue>,
}

impl Queue {
    /// Creates a queue whose delays end shortly before `ping_timeout`, after which an agent is
    /// marked away.
    pub(super) fn new(ping_timeout: Duration) -> Arc<Self> {
        let length_ms = u64::try_from(ping_timeout.as_millis() * 5 / 6).unwrap_or(u64::MAX).max(1);
        Arc::new(Self { length_ms, places: Mutex::default() })
    }

    /// Takes the lowest free slot.
    pub(super) fn join(self: &Arc<Self>) -> Place {
        let mut places = self.places.lock();
        let number = places.vacant.pop_first().unwrap_or(places.made);
        places.made = places.made.max(number + 1);
        Place { number, queue: Arc::clone(self) }
    }
}

impl Place {
    /// Returns the reconnect delay in milliseconds.
    pub(super) fn wait_ms(&self) -> u64 {
        self.number / AGENTS_PER_MS % self.queue.length_ms
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.queue.places.lock().vacant.insert(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_agents_do_not_wait_and_many_are_through_before_they_are_away() {
        let queue = Queue::new(Duration::from_secs(15));
        let mut places: Vec<Place> = (0..60_000).map(|_| queue.join()).collect();
        let waits = [0, 3, 4, 49_999, 50_004].map(|number| places[number].wait_ms());
        assert_eq!(waits, [0, 0, 1, 12_499, 1]);
        places.swap_remove(400);
        assert_eq!(queue.join().wait_ms(), 100, "a released slot is reused");
    }
}
