//! Storage.

pub(crate) mod checkpoint;
pub(crate) mod failpoint;
pub(crate) mod volumes;
