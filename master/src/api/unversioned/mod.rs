//! Unversioned.

pub(super) mod forms;
pub(super) mod read;
