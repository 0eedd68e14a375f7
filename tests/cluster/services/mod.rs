//! End-to-end tests of services.
//!
//! - `lifecycle.rs`: placement, restarts, rolling updates and deletion
//! - `cli.rs`, `logs.rs`: `holdfast service`
//! - `access.rs`: the rights for a user, and values that must stay private
//! - `teams.rs`: the separation of teams
//! - `activity.rs`: usage, events and targets for Prometheus
//! - `secrets.rs`: the delivery, confidentiality and keys of secrets
//! - `bad_input.rs`: invalid definitions
//! - `cycle.rs`: the order of starts and stops, and their reasons
//! - `definitions.rs`: several services in a file, templates, history and revert
//! - `backups/`: backups, restores and recoveries
//! - `examples.rs`: the files in `examples/`
//! - `health.rs`: hung disks, blocked supervisors, and failing checks and sidecars
//! - `hosts.rs`: overlapping drains and updates on separate hosts
//! - `members.rs`: the primary, `members` commands, and the paths of volumes
//! - `names.rs`: DNS names on separate hosts
//! - `quorum.rs`: restarts, logs and exec without a quorum
//! - `readme.rs`: the README's example

mod access;
mod activity;
mod backups;
mod bad_input;
mod cli;
mod cycle;
mod definitions;
mod examples;
mod health;
mod hosts;
mod lifecycle;
mod logs;
mod members;
mod names;
mod quorum;
mod readme;
mod secrets;
mod teams;
