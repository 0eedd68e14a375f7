//! Tools that work on files while no master has them open. The CLI handles prompts and output.
//!
//! - `backup.rs`: inspects a backup and restores work directories from it
//! - `recovery.rs`: turns one surviving master into a new cluster
//! - `dump.rs`: prints the log, the state and the audit log as JSON
//! - `guards.rs`: the records that keep a restore from going wrong
//! - `keys/`: compares a backup with the keys of a host and of saved files
//! - `owner.rs`: reads files on storage that is closed to root
//! - `rehearsal.rs`: starts a restored master without a network

pub mod backup;
pub mod dump;
pub mod guards;
pub mod keys;
pub mod owner;
pub mod recovery;
pub mod rehearsal;
