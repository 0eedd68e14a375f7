//! End-to-end tests of the command line.
//!
//! - `operator.rs`, `lists.rs`, `purges.rs`, `rules.rs`: operator commands
//! - `tasks.rs`: `run`, and the logs, details and kills of tasks
//! - `contexts.rs`, `terminal.rs`: client configuration, colours and completion
//! - `startup.rs`, `dev_stop.rs`, `logs.rs`: help, starting, stopping and logging
//! - `init/`: the files of a secured cluster, and a cluster that runs on them
//! - `doctor.rs`, `bundle.rs`: diagnostics
//! - `drill.rs`: drills and benchmarks
//! - `tour.rs`: replays `docs/start/tutorial.md`

mod bundle;
mod contexts;
mod dev_stop;
mod doctor;
mod drill;
mod init;
mod lists;
mod logs;
mod operator;
mod purges;
mod rules;
mod startup;
pub(crate) mod tasks;
mod terminal;
pub(crate) mod tour;
