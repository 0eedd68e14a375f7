//! Lifecycle.

pub(crate) mod assembly;
mod background;
pub(crate) mod bootstrap;
mod supervisor;
