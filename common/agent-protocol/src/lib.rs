//! The data that masters and agents exchange, as domain types. `proto/` has their wire form. Some
//! are also stored in the log and in checkpoints, so this crate is pure.
//!
//! - `account`: the principals that are created at run time
//! - `backup`: messages about the backups that agents store and restore
//! - `copy`: the stamps that tell the copies of a volume apart
//! - `message`: messages between master and agent
//! - `rotated`: the secrets that have replaced those of the credentials files
//! - `rivals`: the exchange between an agent and the masters of another incarnation
//! - `settings`: the flags that hosts share
//! - `team`: the Unix users, backup directory and share of each team
//! - `transfer`: messages about the volumes that agents copy for a move
//! - `disk`: disks that have failed
//! - `heartbeat`: confirms the health of instances
//! - `usage`: the measured usage of volumes
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

pub mod account;
pub mod backup;
pub mod copy;
pub mod disk;
pub mod heartbeat;
pub mod message;
pub mod rivals;
pub mod rotated;
pub mod settings;
pub mod team;
pub mod transfer;
pub mod usage;
