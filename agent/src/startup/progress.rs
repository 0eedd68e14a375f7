//! Tracks recovery progress, so that a stalled start shows where it is. The steps are reading the
//! checkpoint, opening it for writing, checking each volume, and finishing recovery in the driver.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of steps that do not depend on the checkpoint's content.
const FIXED_STEPS: u64 = 3;

/// Counts the completed and known steps of recovery.
#[derive(Debug)]
pub(crate) struct Progress {
    done: AtomicU64,
    known: AtomicU64,
}

impl Default for Progress {
    fn default() -> Self {
        Self { done: AtomicU64::new(0), known: AtomicU64::new(FIXED_STEPS) }
    }
}

impl Progress {
    /// Adds to the number of known steps.
    pub(crate) fn expect(&self, steps: usize) {
        self.known.fetch_add(steps as u64, Ordering::Relaxed);
    }

    /// Marks one step as completed.
    pub(crate) fn step(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of completed steps.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Returns the number of known steps.
    pub(crate) fn known(&self) -> u64 {
        self.known.load(Ordering::Relaxed)
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "recovering {}/{}", self.done(), self.known())
    }
}
