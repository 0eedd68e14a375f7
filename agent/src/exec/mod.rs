//! Exec.

pub(crate) mod runner;
pub(crate) mod supervisor;
