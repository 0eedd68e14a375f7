//! Counts and logs the clients that this process has refused or disconnected for lack of capacity.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::prometheus::Sample;

/// The minimum time between two warnings for one reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A reason to shed a client.
pub(super) struct Reason {
    label: &'static str,
    warning: &'static str,
    /// The count, and the time of the last warning.
    state: Mutex<(u64, Option<Instant>)>,
}

pub(super) static IDLE: Reason =
    Reason::new("idle", "closing idle connections to stay below the open file limit; raise it");
pub(super) static NO_DESCRIPTOR: Reason =
    Reason::new("no_descriptor", "refusing clients to stay below the open file limit; raise it");
pub(super) static STALLED: Reason =
    Reason::new("stalled", "closing slow connections whose memory other calls need");
pub(super) static NO_MEMORY: Reason =
    Reason::new("no_memory", "refusing large calls because others hold the memory for them");

impl Reason {
    const fn new(label: &'static str, warning: &'static str) -> Self {
        Self { label, warning, state: Mutex::new((0, None)) }
    }

    /// Counts one client. `limit` is the number of connections or bytes that has run out.
    pub(super) fn record(&self, limit: usize) {
        let (total, warned_at) = &mut *self.state.lock();
        *total += 1;
        if warned_at.is_none_or(|it| it.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(limit, total = *total, "{}", self.warning);
        }
    }
}

/// Returns the counters.
#[must_use]
pub fn samples() -> [Sample; 4] {
    let help = "Clients refused or disconnected for lack of descriptors or memory.";
    [&IDLE, &NO_DESCRIPTOR, &STALLED, &NO_MEMORY].map(|it| {
        let total = it.state.lock().0;
        Sample::counter("process_clients_shed_total", help, total).label("reason", it.label)
    })
}
