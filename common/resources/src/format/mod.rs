//! External representations of resources.
//!
//! - `wire`: the unvalidated form and Mesos' three reservation formats
//! - `upgrade`: validates a form and converts it to `Resource`
//! - `downgrade`: converts a `Resource` to any of Mesos' three reservation formats
//! - `parse`: the text formats of flags

pub mod downgrade;
pub mod parse;
mod upgrade;
pub mod wire;
