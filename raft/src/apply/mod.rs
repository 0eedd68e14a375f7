//! Applies committed entries to the state machine and serves reads of it.
//!
//! - `state_machine/`: the state under its lock, the digest chain and snapshot installation
//! - `worker.rs`: the thread that applies entries
//! - `levels.rs`: feature levels, which keep masters of different builds compatible
//! - `reads.rs`: linearizable reads
//! - `audit_log/`: a size-limited, hash-chained record of applied entries

pub(crate) mod audit_log;
pub(crate) mod levels;
pub(crate) mod reads;
pub(crate) mod state_machine;
mod worker;
