//! Adapters between this crate, openraft and the operating system.
//!
//! - `types.rs`: openraft's type configuration
//! - `codec.rs`: conversion between openraft's types and our disk and wire formats
//! - `runtime.rs`: openraft's async runtime, with seedable randomness
//! - `env/`: disk, network and thread traits, which simulations replace

pub(crate) mod codec;
pub mod env;
pub mod runtime;
pub(crate) mod types;
