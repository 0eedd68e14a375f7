//! Detects local faults and keeps an unhealthy node from leading.
//!
//! - `monitor/`: finds stalls, and gives up leadership if another voter would do better
//! - `disk_reserve.rs`: detects a full disk, and a cluster that is out of space
//! - `divergence/`: compares the members' state digests and repairs a diverged replica
//! - `quarantine.rs`: persists that the local state has diverged

pub(crate) mod disk_reserve;
pub(crate) mod divergence;
pub(crate) mod monitor;
pub(crate) mod quarantine;
