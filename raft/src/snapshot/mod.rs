//! Snapshots of the state machine. A snapshot is a header plus a sequence of chunks of at most 1
//! MiB, each with a SHA-256 checksum. A node stores only its newest snapshot.
//!
//! - `store.rs`: the snapshot database and chunk verification
//! - `builder.rs`: builds a snapshot on demand
//! - `download.rs`: the resumable download of a peer's snapshot
//! - `archive.rs`: the backup file format

pub(crate) mod archive;
pub(crate) mod builder;
pub(crate) mod download;
pub(crate) mod store;
