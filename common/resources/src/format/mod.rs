//! Format.

mod downgrade;
mod lenient;
pub mod parse;
mod upgrade;
pub mod wire;
