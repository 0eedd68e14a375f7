//! Keeps an agent down after the masters found that its work directory is a clone. A marker file
//! makes every later start fail, even while the other agent is briefly offline.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::RunError;

fn marker(work_dir: &Path) -> PathBuf {
    work_dir.join("meta/duplicate")
}

/// Writes the marker, and returns the error that ends the agent.
pub(crate) fn mark(work_dir: &Path, reason: String) -> RunError {
    let marker = marker(work_dir);
    let write = || -> io::Result<()> {
        fs::write(&marker, format!("{reason}\n"))?;
        File::open(&marker)?.sync_all()?;
        File::open(work_dir.join("meta"))?.sync_all()
    };
    if let Err(error) = write() {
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
