//! The core's event handlers, as methods of `Core`.
//!
//! - `term_start.rs`: the first commands of a term
//! - `operator.rs`: operator calls and read barriers
//! - `subscribe.rs`, `accept.rs`, `scheduler.rs`: SUBSCRIBE, ACCEPT and the other scheduler calls
//! - `reconciliation.rs`: statuses that the master generates
//! - `agents.rs`: agent messages and session changes
//! - `jobs.rs`: the work and steps of moves and backup jobs
//! - `moves_back.rs`: holds a move that destroys an old copy until its source has answered
//! - `decided.rs`: outcomes of proposals
//! - `applied.rs`, `rules.rs`: effects of applied entries
//! - `explain.rs`: explains why a framework gets no offers

mod accept;
mod agents;
mod applied;
mod decided;
pub mod explain;
mod jobs;
pub(super) mod moves_back;
pub(super) mod operator;
mod reconciliation;
mod rules;
mod scheduler;
mod subscribe;
mod term_start;
