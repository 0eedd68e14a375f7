//! Operator.

mod agents;
mod bulk;
pub(crate) mod events;
mod explain;
mod frameworks;
mod large_responses;
mod leases;
mod maintenance;
mod process;
mod reads;
mod rules;
mod safe_writes;
mod safeguards;
