//! The path of a mutating call from any endpoint to the leader: validation, authorization,
//! execution and auditing. The checks here only reject early; the state machine makes the final
//! decision.
//!
//! - `admission.rs`: validates and authorizes operations
//! - `force_destroy.rs`: a further check before a proposal
//! - `advised.rs`: refuses an advised command that is run late or twice
//! - `execute.rs`: executes operations and transactions
//! - `rules.rs`: executes cluster-wide rules
//! - `admin.rs`: executes administrative commands
//! - `dry_run.rs`: responses to `?dry_run=true`
//! - `freezes.rs`: counts the freeze of an export against the disruption budget
//! - `volume_tickets.rs`: authorizes and audits exports and imports

pub(super) mod admin;
pub(super) mod admission;
pub(super) mod advised;
pub(super) mod dry_run;
pub(super) mod execute;
pub(super) mod force_destroy;
mod freezes;
pub(super) mod rules;
pub(super) mod volume_tickets;

use agent_protocol::transfer::Secret;
use raft::adapter::runtime::random;

/// Returns the secret with which the two agents of a new move authenticate its copy.
pub(crate) fn fresh_secret() -> Secret {
    Secret(format!("{:016x}{:016x}", random(), random()))
}
