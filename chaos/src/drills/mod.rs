//! The drills. Each takes a running local cluster, injects faults, checks every response, and
//! removes what it created.
//!
//! - On masters: `leader_kill`, `framework_failover`, `replace_members`, `quiet_leader`,
//!   `masters_wiped`, `large_state`, `dropped_packets`, `storm::degraded`
//! - On agents: `agent_kill`, `agent_reboot`, `agent_partition`, `stale_checkpoint`, `lost_answers`
//! - On both: `storm` with `power_loss` and `disk_full`, `service_failover`, `volume_move`,
//!   `machine_loss`
//! - On any cluster, through its API: `live`
//! - Shared: `workload` (calls), `fixture` (setup and checks), `links` (virtual network), `outcome`
//!   (reports), `postgres` (a database under load), `cleanup`

pub mod agent_kill;
pub mod agent_partition;
pub mod agent_reboot;
mod cleanup;
pub mod dropped_packets;
pub mod fixture;
pub mod framework_failover;
pub mod large_state;
pub mod leader_kill;
mod links;
pub mod live;
pub mod lost_answers;
pub mod machine_loss;
pub mod masters_wiped;
pub mod outcome;
mod postgres;
pub mod quiet_leader;
pub mod replace_members;
pub mod service_failover;
pub mod stale_checkpoint;
pub mod storm;
pub mod volume_move;
pub mod workload;
