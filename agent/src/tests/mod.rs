//! Tests of the whole agent, without connections to masters.
//!
//! - `harness/`: a synchronous agent that can be killed at failpoints
//! - `live_agent.rs`: an agent with the real driver and supervisors
//! - `crash.rs`, `crash_tasks.rs`: a crash at every step
//! - `bad_input.rs`, `restart.rs`, `restored_checkpoint.rs`: damaged or changed environments
//! - `supervised.rs`, `custom_executors.rs`, `task_termination.rs`, `task_users.rs`: real tasks
//! - `rebuild.rs`, `survivors.rs`: a lost checkpoint, and the tasks that outlive their records
//! - `failed_disks.rs`: disks that return errors
//! - `volume_safety.rs`, `volume_images.rs`: the data of volumes across crashes and restores
//! - `copies.rs`: the stamps of volumes
//! - `volume_identity.rs`: uids, and volumes that follow an unavailable one of the same name
//! - `volume_usage.rs`: the cost of measuring and listing volumes
//! - `clean_stops.rs`: signals and grace periods
//! - `field_reports.rs`, `volume_reports.rs`: failures known from other clusters
//!
//! Those that need root run with `tests/run --system`.

mod bad_input;
mod clean_stops;
mod copies;
mod crash;
mod crash_tasks;
mod custom_executors;
mod failed_disks;
mod field_reports;
pub(crate) mod harness;
pub(crate) mod live_agent;
mod rebuild;
mod restart;
mod restored_checkpoint;
mod supervised;
mod survivors;
mod task_termination;
mod task_users;
mod volume_identity;
mod volume_images;
mod volume_reports;
mod volume_safety;
mod volume_usage;
