//! Log.

pub(crate) mod database;
mod files;
mod flusher;
pub(crate) mod journal;
#[cfg(test)]
mod journal_tests;
pub(crate) mod rows;
#[cfg(test)]
pub(crate) mod storage_tests;
pub(crate) mod store;
mod writer;
