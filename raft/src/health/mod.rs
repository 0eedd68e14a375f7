//! Detects local faults and keeps an unhealthy node from leading.
//!
//! - `self_test.rs`: measures fsync latency at startup and raises the timeouts for a slow disk
//! - `disk_reserve.rs`: detects a full disk and keeps some space in reserve
//! - `watchdog.rs`: gives up leadership when the disk stalls or fills up, or the state is
//!   quarantined
//! - `divergence/`: compares the members' state digests and repairs a diverged replica
//! - `quarantine.rs`: persists that the local state has diverged

pub(crate) mod disk_reserve;
pub(crate) mod divergence;
pub(crate) mod quarantine;
pub(crate) mod self_test;
pub(crate) mod watchdog;
