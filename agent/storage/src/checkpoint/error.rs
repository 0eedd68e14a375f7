//! The errors of opening and writing a checkpoint, with advice for the operator.

use thiserror::Error;

use super::FORMAT_VERSION;
use super::load::LoadError;

/// A failure to open the checkpoint. The process exits with status 1.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process holds the file.
    #[error("{path}: another agent process runs on this work directory")]
    Locked {
        /// The file.
        path: String,
    },
    /// The file is damaged.
    #[error(
        "{path}: the checkpoint is corrupt ({what}); start the agent with --rebuild-checkpoint; \
         nothing was changed, and the volumes are untouched"
    )]
    Corrupt {
        /// The file.
        path: String,
        /// A description of the damage.
        what: String,
    },
    /// The file is missing from a work directory that has been used.
    #[error(
        "{path}: the checkpoint is missing, though {because}; start the agent with \
         --rebuild-checkpoint; nothing was made or removed"
    )]
    Missing {
        /// The file.
        path: String,
        /// The evidence that the file once existed.
        because: String,
    },
    /// The file belongs to another work directory.
    #[error(
        "{path}: the checkpoint is that of {found}, and this work directory is {expected} (see \
         meta/checkpoint_id); put the right checkpoint back, or remove meta/checkpoint_id if that \
         file is the damaged one; nothing was made or removed"
    )]
    Foreign {
        /// The file.
        path: String,
        /// Id of the work directory.
        expected: String,
        /// Id in the file.
        found: String,
    },
    /// A newer program wrote it.
    #[error("{path}: checkpoint format {found} is newer than {FORMAT_VERSION}, use a newer agent")]
    Newer {
        /// The file.
        path: String,
        /// The version found.
        found: u64,
    },
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: String,
        source: std::io::Error,
    },
}

/// A storage failure at run time. Nothing may be reported after it, so the process aborts.
#[derive(Debug, Error)]
#[error("checkpoint: {0}")]
pub struct StorageFailure(String);

impl StorageFailure {
    /// Converts a failure to load the rows.
    pub(super) fn unreadable(error: LoadError) -> Self {
        Self(match error {
            LoadError::Newer(found) => format!("format {found} is newer than {FORMAT_VERSION}"),
            LoadError::Corrupt(reason) => reason,
        })
    }
}

impl<E: Into<redb::Error>> From<E> for StorageFailure {
    fn from(error: E) -> Self {
        Self(error.into().to_string())
    }
}
