//! Keeps an agent down after the masters found that its work directory is a clone. A marker file
//! makes every later start fail, even while the other agent is briefly offline.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::RunError;

fn marker(work_dir: &Path) -> PathBuf {
    work_dir.join("meta/duplicate")
}

/// Writes the marker, and returns the error that ends the agent.
pub(crate) fn mark(work_dir: &Path, reason: String) -> RunError {
    let marker = marker(work_dir);
    if let Err(error) = durable::write(&marker, format!("{reason}\n"), 0o644) {
        warn!(path = %marker.display(), %error, "cannot mark the work directory as a duplicate");
    }
    RunError::Duplicate { reason, marker }
}

/// Fails if the work directory is marked.
pub(crate) fn check(work_dir: &Path) -> Result<(), RunError> {
    let marker = marker(work_dir);
    match fs::read_to_string(&marker) {
        Ok(reason) => Err(RunError::Duplicate { reason: reason.trim().to_owned(), marker }),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(())
        }
        Err(error) => Err(RunError::io(&marker, error)),
    }
}
