//! End-to-end tests of services.
//!
//! - `lifecycle.rs`: placement, restarts, rolling updates and deletion
//! - `cli.rs`: `holdfast service`
//! - `access.rs`: the view of a team, and values that must stay private
//! - `bad_input.rs`: invalid definitions
//! - `examples.rs`: the files in `examples/`
//! - `hosts.rs`: overlapping drains and updates on separate hosts
//! - `readme.rs`: the README's example

mod access;
mod bad_input;
mod cli;
mod examples;
mod hosts;
mod lifecycle;
mod readme;
