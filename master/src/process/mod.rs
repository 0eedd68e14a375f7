//! Process.

pub(crate) mod acl_sync;
pub(crate) mod assembly;
pub(crate) mod dns;
pub(crate) mod join;
pub(crate) mod threads;
