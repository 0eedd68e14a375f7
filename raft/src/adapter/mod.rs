//! Adapter.

pub(crate) mod codec;
pub mod env;
pub mod runtime;
pub(crate) mod types;
