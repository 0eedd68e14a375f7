//! End-to-end tests of isolation, images, the fetcher and exec. Most need root.
//!
//! - `support.rs`: isolated agents and their tasks
//! - `registry.rs`: locally built images in a loopback registry
//! - `limits.rs`: memory, CPU and disk limits
//! - `mounts.rs`: volumes as mounts
//! - `runtime.rs`: containers under runc
//! - `lifecycle.rs`: an image's settings, the rights of mounts, and stops
//! - `supervisors.rs`: the cgroup and the signals of supervisors
//! - `peer_faults.rs`: known faults of similar systems
//! - `images.rs`: pulling, caching and collecting images
//! - `fetcher.rs`: downloads and archives
//! - `pods.rs`: task groups with shared volumes
//! - `instances.rs`: the files, init steps, sidecars and stop command of a service
//! - `logs.rs`: log rotation
//! - `exec.rs`: nested containers and attach

mod exec;
mod fetcher;
mod images;
mod instances;
mod lifecycle;
mod limits;
mod logs;
mod mounts;
mod peer_faults;
mod pods;
pub(crate) mod registry;
mod runtime;
mod supervisors;
pub(crate) mod support;
