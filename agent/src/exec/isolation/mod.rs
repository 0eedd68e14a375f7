//! Isolates tasks in three layers: limits by cgroups, a private mount namespace, and containers
//! from images under an OCI runtime. See `docs/services/isolation.md`.
//!
//! The agent checks at startup what the host supports and passes the result to each supervisor,
//! which keeps it for life. The supervisor creates the cgroups and stays outside them. Mounts are
//! made only in a task's own namespace, so they end with the task, and no cleanup on the host can
//! reach a volume through one.
//!
//! - `host.rs`: what the host supports, and the resulting settings
//! - `limits.rs`: the amounts that a task may use, and the report of a breach
//! - `cgroup.rs`: cgroups v1 and v2
//! - `supervisors.rs`: the cgroup of the supervisors themselves
//! - `disk.rs`: disk quotas by periodic measurement
//! - `rlimits.rs`: POSIX resource limits
//! - `capabilities.rs`: additional Linux capabilities
//! - `mounts.rs`: a task's mount namespace
//! - `dns.rs`: a task's `resolv.conf`, and the standby DNS server
//! - `runtime.rs`: containers under runc
//! - `enter.rs`: the helper process that isolates itself and then becomes a command
//! - `entry.rs`: the record of a running task, through which other commands join it
//! - `freeze.rs`: suspends a task
//! - `usage.rs`: statistics

pub(crate) mod capabilities;
pub(crate) mod cgroup;
pub(crate) mod disk;
pub(crate) mod dns;
pub(crate) mod enter;
pub(crate) mod entry;
pub(crate) mod freeze;
pub(crate) mod host;
pub(crate) mod limits;
pub(crate) mod mounts;
pub(crate) mod rlimits;
pub(crate) mod runtime;
pub(crate) mod supervisors;
pub(crate) mod usage;

use std::io;

use super::system::context;

/// Runs `work` on a thread of its own, so that the namespaces that it enters end with it.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let worker = std::thread::Builder::new().spawn_scoped(scope, work)?;
        worker.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    })
}
