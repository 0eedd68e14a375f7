//! The leader's two clocks. Cluster time is the replicated time at the election plus the monotonic
//! time since. Wall time is for display.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use resources::types::time::Timestamp;
use tokio::time::Instant;

/// A source of wall time, which may be wrong or jump. Defaults to the system clock.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl WallClock {
    /// Creates a clock that calls `read` for the time.
    pub fn new(read: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// Returns the current wall time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }
}

impl Default for WallClock {
    fn default() -> Self {
        Self::new(|| {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            Timestamp::default() + since
        })
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WallClock({:?})", self.now())
    }
}

/// Cluster time. It advances only while this master leads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clock(Arc<Mutex<Option<(Timestamp, Instant)>>>);

impl Clock {
    /// Starts the clock at this cluster time.
    pub(crate) fn start(&self, at: Timestamp) {
        *self.0.lock() = Some((at, Instant::now()));
    }

    /// Stops the clock at the end of the term.
    pub(crate) fn stop(&self) {
        *self.0.lock() = None;
    }

    /// Returns the cluster time, or `None` if this master is not the leader.
    pub(crate) fn now(&self) -> Option<Timestamp> {
        self.0.lock().map(|(at, elected)| at + elected.elapsed())
    }
}
