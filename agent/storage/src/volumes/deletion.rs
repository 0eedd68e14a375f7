//! The one function that removes files of a volume. Each caller names its reason, and
//! `tests/tidy/deletions.rs` lists the files that may use each reason.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt as _;

use resources::types::id::Seq;
use tracing::trace;

use super::removal::{remove, remove_contents};

/// The authority for removing files of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// This DESTROY order does not keep the files, and the directory matched the volume's record.
    Destroy(Seq),
    /// This CREATE order has failed, and takes back the empty image that it made.
    FailedCreate(Seq),
    /// A move, a restore, an import or a backup is filling this copy, and no task uses it.
    Fill,
}

/// The files to remove.
#[derive(Debug, Clone, Copy)]
pub enum Files<'a> {
    /// An entry of a directory, with everything below it.
    Entry(BorrowedFd<'a>, &'a OsStr),
    /// Everything in a directory, which stays.
    Contents(BorrowedFd<'a>),
}

/// Removes files of a volume. A missing entry counts as removed.
pub fn remove_volume_files(files: Files<'_>, reason: Reason) -> io::Result<()> {
    trace!(?files, ?reason, "removing files of a volume");
    match files {
        Files::Entry(parent, name) => {
            remove(&parent.try_clone_to_owned()?, &CString::new(name.as_bytes())?)
        }
        Files::Contents(directory) => remove_contents(&directory.try_clone_to_owned()?),
    }
}
