//! Snapshot.

pub(crate) mod archive;
pub(crate) mod builder;
pub(crate) mod download;
pub(crate) mod store;
