//! Cluster time, for the proposer that stamps it and for readers that show what is left of some:
//! what stood at the election, and what passed since. And wall time, for display only. Must not
//! know what happens when. Next: `propose.rs`.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use resources::types::time::Timestamp;
use tokio::time::Instant;

/// What a clock on the wall shows: it may be wrong, and jump. The default is the system's.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl WallClock {
    /// A clock that shows what `look` says.
    pub fn new(look: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        Self(Arc::new(look))
    }

    /// The time it shows.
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

/// The time of one master's terms. It stands still while the master does not lead.
#[derive(Debug, Clone, Default)]
pub(crate) struct Clock(Arc<Mutex<Option<(Timestamp, Instant)>>>);

impl Clock {
    /// A term begins at this cluster time.
    pub(crate) fn begin(&self, at: Timestamp) {
        *self.0.lock() = Some((at, Instant::now()));
    }

    /// The term is over.
    pub(crate) fn end(&self) {
        *self.0.lock() = None;
    }

    /// Now, while this master leads.
    pub(crate) fn now(&self) -> Option<Timestamp> {
        self.0.lock().map(|(at, elected)| at + elected.elapsed())
    }
}
