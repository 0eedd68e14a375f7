//! How far a start is, for those who watch it: steps done of steps known. The checkpoint is one
//! step, opening it for writing another, each volume that is looked at one, and the executors that
//! are waited for the last. A start that hangs shows where. Next: `recovery.rs`.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// Steps of a start that nobody can know the number of before the checkpoint is read.
const STEPS_ALWAYS: u64 = 3;

/// How far a start is.
#[derive(Debug)]
pub(crate) struct Progress {
    done: AtomicU64,
    known: AtomicU64,
}

impl Default for Progress {
    fn default() -> Self {
        Self { done: AtomicU64::new(0), known: AtomicU64::new(STEPS_ALWAYS) }
    }
}

impl Progress {
    /// So many steps more are known of.
    pub(crate) fn expect(&self, steps: usize) {
        self.known.fetch_add(steps as u64, Ordering::Relaxed);
    }

    /// One is done.
    pub(crate) fn step(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// Steps that are done.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Steps that are known of.
    pub(crate) fn known(&self) -> u64 {
        self.known.load(Ordering::Relaxed)
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "recovering {}/{}", self.done(), self.known())
    }
}
