//! Turns directory trees into streams and back: tar archives for exports, and differences for
//! moves. Both keep owners, modes, modification times, links, extended attributes, special files
//! and holes. All functions block.
//!
//! - `entry.rs`: an entry of a tree, and its attributes
//! - `walk.rs`: reads a tree
//! - `builder.rs`: writes a tree from untrusted entries
//! - `tar_writer.rs`, `tar_reader.rs`, `pax.rs`, `acl.rs`: the tar format. The fetcher uses the
//!   same reader.
//! - `compression.rs`: recognizes and decodes compressed archives
//! - `import.rs`: extracts an archive into a volume, all or nothing
//! - `send.rs`, `receive.rs`, `records.rs`: copies that send only what the receiver lacks
//! - `mirror.rs`: such copies on one machine
//! - `pipe.rs`: connects these blocking functions to HTTP bodies
//!
//! Below the root, no symbolic link is followed and no other file system is entered. Memory does
//! not depend on the amount of data, only on the size of a directory and the number of hard links.

mod acl;
mod builder;
pub(crate) mod compression;
mod entry;
pub(crate) mod import;
pub(crate) mod mirror;
mod pax;
pub(crate) mod pipe;
mod receive;
mod records;
mod send;
mod tar_reader;
mod tar_writer;
mod walk;

use std::fmt::Display;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub(crate) use self::builder::Limits;
pub(crate) use self::entry::Kind;
pub(crate) use self::receive::{is_lack_of_space, receive, write_inventory};
pub(crate) use self::send::{send, send_final};
pub(crate) use self::tar_reader::{Member, TarReader};
pub(crate) use self::tar_writer::{estimate_tar_bytes, write_tar};

/// The maximum number of components in a path. Each holds a file descriptor.
const DEPTH_MAX: usize = 256;
/// The maximum length of a path below the root, and of a link's target.
const PATH_BYTES_MAX: usize = 4_096;
/// The unit in which files are read and compared.
const BLOCK_BYTES: usize = 128 << 10;
/// The buffer size of a stream.
const BUFFER_BYTES: usize = 256 << 10;

/// The result of reading or writing a tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The entries below the root.
    pub(crate) entries: u64,
    /// The data in the tree's files, without holes.
    pub(crate) bytes: u64,
    /// The part of `bytes` that was in the stream.
    pub(crate) copied_bytes: u64,
    /// The entries that changed or vanished while they were read.
    pub(crate) unstable: u64,
    /// The entries whose owner could not be set, because the agent is not root.
    pub(crate) unowned: u64,
    /// The attributes of other operating systems that were left out.
    pub(crate) skipped_attributes: u64,
}

/// Returns the error for a damaged or unsafe stream.
fn invalid(message: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.to_string())
}

/// Returns the error for a tree that cannot be copied, however often it is tried.
fn unsupported(message: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message.to_string())
}

/// Returns a function that adds an entry's path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        io::Error::new(error.kind(), format!("{path:?}: {error}"))
    }
}

#[cfg(test)]
mod tests;
