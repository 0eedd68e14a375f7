//! The order in which agents come to the next leader. Tens of thousands that come at once wait so
//! long that they give up and ask again. So each open session has a place, and its agent is told
//! beforehand how long to let others pass when it loses that session. Next: `../http/mod.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// Agents that come back in each millisecond.
const AGENTS_PER_MS: u64 = 4;

/// The places of all open sessions.
#[derive(Debug)]
pub(super) struct Queue {
    /// All have had their turn after so many milliseconds, however many they are.
    length_ms: u64,
    places: Mutex<Places>,
}

#[derive(Debug, Default)]
struct Places {
    made: u64,
    vacant: BTreeSet<u64>,
}

/// One place, until it is dropped.
#[derive(Debug)]
pub(super) struct Place {
    number: u64,
    queue: Arc<Queue>,
}

impl Queue {
    /// It is through a little before `ping_timeout`, after which the log says of an agent that it
    /// is away.
    pub(super) fn new(ping_timeout: Duration) -> Arc<Self> {
        let length_ms = u64::try_from(ping_timeout.as_millis() * 5 / 6).unwrap_or(u64::MAX).max(1);
        Arc::new(Self { length_ms, places: Mutex::default() })
    }

    /// The first place that nobody has.
    pub(super) fn join(self: &Arc<Self>) -> Place {
        let mut places = self.places.lock();
        let number = places.vacant.pop_first().unwrap_or(places.made);
        places.made = places.made.max(number + 1);
        Place { number, queue: Arc::clone(self) }
    }
}

impl Place {
    /// Milliseconds from the loss of the session to its agent's turn.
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
        assert_eq!(queue.join().wait_ms(), 100, "a place that is left is taken again");
    }
}
