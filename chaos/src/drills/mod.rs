//! The drills. Each takes a running local cluster, breaks something, and checks every answer it
//! ever got. Reading order: [`workload`] (the calls a drill makes), [`leader_kill`],
//! [`framework_failover`]; then `ground` (what the drills on agents share), [`outcome`],
//! [`agent_kill`]; then what the masters do: [`replace_members`], [`quiet_leader`]; and all that
//! can break at once: [`storm`].

pub mod agent_kill;
pub mod agent_partition;
pub mod agent_reboot;
mod cleanup;
pub mod disk_full;
pub mod dropped_packets;
pub mod fixture;
pub mod framework_failover;
pub mod large_state;
pub mod leader_kill;
mod links;
pub mod lost_answers;
pub mod masters_wiped;
pub mod outcome;
pub mod quiet_leader;
pub mod replace_members;
pub mod stale_checkpoint;
pub mod storm;
pub mod workload;
