//! Handlers.

mod accept;
mod agents;
mod applied;
mod decided;
pub mod explain;
pub(super) mod operator;
mod reconciliation;
mod rules;
mod scheduler;
mod subscribe;
