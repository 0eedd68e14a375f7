//! Writes fatal errors down instead of ending the process.

use std::sync::Arc;

use parking_lot::Mutex;
use raft::FatalError;
use raft::adapter::env::FatalHook;

/// What was fatal to the processes of one machine.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Arc<Mutex<Vec<String>>>);

impl Recorder {
    /// Writes something down as fatal.
    pub(crate) fn note(&self, error: String) {
        self.0.lock().push(error);
    }

    /// What was fatal so far does not count any more.
    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }

    /// What was fatal so far.
    pub(crate) fn seen(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

impl FatalHook for Recorder {
    fn fatal(&self, error: &FatalError) {
        self.0.lock().push(error.to_string());
    }
}
