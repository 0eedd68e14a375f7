//! Records the damage that a running node finds in one of its databases, and names the file in its
//! errors. `lifecycle/scrub.rs` repairs the damage.

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use crate::adapter::env::FatalHook;
use crate::error::{Damage, FatalError};

thread_local! {
    static FILE_IN_USE: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

/// Returns the database that this thread is reading or writing, for a panic hook. redb verifies
/// its pages only when it opens a file, and panics on some that were damaged later.
#[must_use]
pub fn file_in_use() -> Option<PathBuf> {
    FILE_IN_USE.try_with(|file| file.borrow().clone()).ok().flatten()
}

/// The last damage that was found in one file.
pub(crate) struct DamageRecord {
    path: PathBuf,
    fatal: Arc<dyn FatalHook>,
    last: watch::Sender<Option<Damage>>,
}

impl DamageRecord {
    pub(crate) fn new(path: &Path, fatal: Arc<dyn FatalHook>) -> Self {
        Self { path: path.to_owned(), fatal, last: watch::Sender::new(None) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn last(&self) -> Option<Damage> {
        self.last.borrow().clone()
    }

    /// Returns whether there is damage that is not repaired yet.
    pub(crate) fn is_pending(&self) -> bool {
        is_pending(self.last.borrow().as_ref())
    }

    /// Waits until there is damage to repair.
    pub(crate) async fn pending(&self) {
        let mut last = self.last.subscribe();
        // The sender is in `self`, so the wait cannot fail.
        drop(last.wait_for(|it| is_pending(it.as_ref())).await);
    }

    /// Records damage, and returns it as an error. Until the repair, only the first is logged.
    pub(crate) fn report(&self, reason: impl ToString) -> io::Error {
        let damage = self.describe(reason.to_string());
        let is_new = self.last.send_if_modified(|last| {
            let is_new = !is_pending(last.as_ref());
            if is_new {
                *last = Some(damage.clone());
            }
            is_new
        });
        if is_new {
            tracing::error!("{damage}; test the disk and the memory of this host");
        }
        io::Error::new(io::ErrorKind::InvalidData, damage)
    }

    pub(crate) fn mark_repaired(&self) {
        let mark = |last: &mut Option<Damage>| {
            last.as_mut().is_some_and(|it| !std::mem::replace(&mut it.is_repaired, true))
        };
        if self.last.send_if_modified(mark) {
            tracing::info!("repaired {}", self.path.display());
        }
    }

    /// Ends the node because of damage that cannot be repaired.
    pub(crate) fn stop(&self, reason: String) -> io::Error {
        let damage = self.describe(reason);
        self.fatal.fatal(&FatalError::Damaged(damage.clone()));
        io::Error::new(io::ErrorKind::InvalidData, damage)
    }

    /// Runs a job on the database. A panic is fatal, because redb's state is then unknown. Where
    /// panics abort, the panic hook names the file instead (see [`file_in_use`]).
    pub(crate) fn guard<T>(&self, job: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let outer = FILE_IN_USE.replace(Some(self.path.clone()));
        let result = catch_unwind(AssertUnwindSafe(job));
        FILE_IN_USE.set(outer);
        result.unwrap_or_else(|_| Err(self.stop("the database panicked".to_owned())))
    }

    /// Adds the file's name to an error.
    pub(crate) fn named(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
    }

    fn describe(&self, reason: String) -> Damage {
        Damage { path: self.path.clone(), reason, is_repaired: false }
    }
}

fn is_pending(last: Option<&Damage>) -> bool {
    last.is_some_and(|it| !it.is_repaired)
}
