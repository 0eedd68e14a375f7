//! External representations of resources.
//!
//! - `wire`: unvalidated structs that mirror Mesos' messages
//! - `upgrade`: validates them and converts them to `Resource`
//! - `downgrade`: converts a `Resource` to any of Mesos' three reservation formats
//! - `lenient`: serde helpers for Mesos' lenient JSON
//! - `parse`: the text formats of flags

mod downgrade;
mod lenient;
pub mod parse;
mod upgrade;
pub mod wire;
