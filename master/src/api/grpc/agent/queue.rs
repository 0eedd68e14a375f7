//! Staggers agent reconnects after a failover. If tens of thousands connect at once, they time out
//! and retry. Each open session therefore holds a slot, which sets the delay that its agent waits
//! after losing the session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The number of agents that reconnect per millisecond, which is about as many as the leader's
/// thread registers. On a slower host they queue, and each waits for those ahead of it.
const AGENTS_PER_MS: u64 = 8;

/// The reconnect slots of all open sessions.
#[derive(Debug)]
pub(super) struct ReconnectQueue {
    /// The upper bound on the delay. Slots beyond it wrap around.
    delay_max_ms: u64,
    slots: Mutex<Slots>,
}

#[derive(Debug, Default)]
struct Slots {
    allocated: u64,
    vacant: BTreeSet<u64>,
}

/// A slot that is released on drop.
#[derive(Debug)]
pub(super) struct ReconnectSlot {
    number: u64,
    queue: Arc<ReconnectQueue>,
}

impl ReconnectQueue {
    /// Creates a queue whose delays end shortly before `ping_timeout`, after which an agent is
    /// marked away.
    pub(super) fn new(ping_timeout: Duration) -> Arc<Self> {
        let delay_max_ms =
            u64::try_from(ping_timeout.as_millis() * 5 / 6).unwrap_or(u64::MAX).max(1);
        Arc::new(Self { delay_max_ms, slots: Mutex::default() })
    }

    /// Takes the lowest free slot.
    pub(super) fn join(self: &Arc<Self>) -> ReconnectSlot {
        let mut slots = self.slots.lock();
        let number = slots.vacant.pop_first().unwrap_or(slots.allocated);
        slots.allocated = slots.allocated.max(number + 1);
        ReconnectSlot { number, queue: Arc::clone(self) }
    }
}

impl ReconnectSlot {
    /// Returns the reconnect delay in milliseconds.
    pub(super) fn wait_ms(&self) -> u64 {
        self.number / AGENTS_PER_MS % self.queue.delay_max_ms
    }
}

impl Drop for ReconnectSlot {
    fn drop(&mut self) {
        self.queue.slots.lock().vacant.insert(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_start_at_zero_and_end_before_the_ping_timeout() {
        let queue = ReconnectQueue::new(Duration::from_secs(15));
        let mut slots: Vec<ReconnectSlot> = (0..120_000).map(|_| queue.join()).collect();
        let waits = [0, 7, 8, 99_999, 100_008].map(|number| slots[number].wait_ms());
        assert_eq!(waits, [0, 0, 1, 12_499, 1]);
        slots.swap_remove(800);
        assert_eq!(queue.join().wait_ms(), 100, "a released slot is reused");
    }
}
