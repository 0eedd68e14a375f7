//! The plain values that commands, responses and effects carry. This module imports nothing else of
//! the state. The module that applies a value re-exports it.
//!
//! - `agents.rs`: presence, activation and reconciliation
//! - `operations.rs`: operations, transactions, membership changes and tasks
//! - `keys.rs`: idempotency keys
//! - `reservations.rs`: safeguards, leases and purges
//! - `rules.rs`: cluster-wide settings

mod agents;
mod keys;
mod operations;
mod reservations;
mod rules;

pub use self::agents::*;
pub use self::keys::*;
pub use self::operations::*;
pub use self::reservations::*;
pub use self::rules::*;
