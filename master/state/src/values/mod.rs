//! The plain values that commands, responses and effects carry. This module imports nothing else of
//! the state. The module that applies a value re-exports it.
//!
//! - `agents.rs`: presence, activation and reconciliation
//! - `clients.rs`: the reports of timers, and announced addresses
//! - `operations.rs`: operations, transactions, membership changes and tasks
//! - `desired.rs`: planned changes to a desired state
//! - `disks.rs`: the real condition of an agent's disks
//! - `drills.rs`: the steps and results of live drills, and the causes of elections
//! - `keys.rs`: idempotency keys
//! - `placement.rs`: constraints on agents and disks
//! - `principals.rs`: changes to principals
//! - `reservations.rs`: safeguards, leases and purges
//! - `rules.rs`: cluster-wide settings
//! - `teams.rs`: changes to the records of teams, and the refusals that follow from them
//! - `tokens.rs`: join tokens
//! - `volumes.rs`: the states of copies, and losses

mod agents;
mod clients;
mod desired;
mod disks;
mod drills;
mod keys;
mod operations;
mod placement;
mod principals;
mod reservations;
mod rules;
mod teams;
mod tokens;
mod volumes;

pub use self::agents::*;
pub use self::clients::*;
pub use self::desired::*;
pub use self::disks::*;
pub use self::drills::*;
pub use self::keys::*;
pub use self::operations::*;
pub use self::placement::*;
pub use self::principals::*;
pub use self::reservations::*;
pub use self::rules::*;
pub use self::teams::*;
pub use self::tokens::*;
pub use self::volumes::*;
