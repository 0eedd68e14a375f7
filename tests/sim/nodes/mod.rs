//! Nodes.

pub(crate) mod agent;
pub(crate) mod master;
pub(crate) mod processes;
pub(crate) mod threads;
