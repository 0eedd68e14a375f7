//! Wraps the host's processes, users and files. Nothing here knows of plans or supervisors.
//!
//! - `process.rs`: reads `/proc` and kills processes
//! - `user.rs`: resolves users, and runs code with their credentials
//! - `master_files.rs`: the ids that no team may have, because they open a master's files
//! - `owner.rs`: the owner and mode of a file
//! - `paths.rs`: opens paths without following links

pub(crate) mod master_files;
pub(crate) mod owner;
pub(crate) mod paths;
pub(crate) mod process;
pub(crate) mod user;

use std::io;
use std::path::Path;

/// Returns a function that adds the failed action and its path to an error.
pub(super) fn context<E: Into<io::Error>>(
    action: &str,
    path: &Path,
) -> impl FnOnce(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("cannot {action} {}: {error}", path.display()))
    }
}
