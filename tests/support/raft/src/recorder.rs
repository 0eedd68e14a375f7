//! A fatal hook that records errors instead of ending the process.

use std::sync::Arc;

use parking_lot::Mutex;
use raft::FatalError;
use raft::adapter::env::FatalHook;

/// The fatal errors of one host's processes.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<Vec<String>>>);

impl Recorder {
    /// Records an error.
    pub fn record(&self, error: String) {
        self.0.lock().push(error);
    }

    /// Clears the recorded errors.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns the recorded errors.
    pub fn errors(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

impl FatalHook for Recorder {
    fn fatal(&self, error: &FatalError) {
        self.0.lock().push(error.to_string());
    }
}
