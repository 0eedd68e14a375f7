//! Lets one thread cancel a fetch or a pull that blocks another.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// A cancellation token. Its clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cancel(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_cancelled: AtomicBool,
    helper: Mutex<Option<u32>>,
}

impl Cancel {
    pub(crate) fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Fails if the work was cancelled.
    pub(crate) fn check(&self) -> io::Result<()> {
        if self.0.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the launch was cancelled"));
        }
        Ok(())
    }

    /// Returns the pid of the child process that does the work, which a supervisor must neither
    /// kill nor reap. No child is started or reaped while the guard is held.
    pub(crate) fn helper(&self) -> MutexGuard<'_, Option<u32>> {
        self.0.helper.lock()
    }
}
