//! Stops all tasks of a work directory without the agent, for the shutdown of the host.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use tracing::{info, warn};

use super::monitor::connect;
use crate::exec::frame::encode_frame;
use crate::exec::isolation::host::Isolation;
use crate::exec::protocol::JobOrder;
use crate::exec::run_dir::{Claim, live_runs, run_directory};
use crate::exec::system::process::Backoff;

/// Stops all tasks at the same time, each with its grace period, and waits until they have ended.
/// The agent reports their end when it runs again.
///
/// # Errors
///
/// Fails if the work directory cannot be read.
pub fn stop_tasks(work_dir: &Path) -> io::Result<()> {
    // An order and not a signal, which would kill the supervisors of older releases.
    let order = encode_frame(&JobOrder::ShutDown)?;
    let mut runs = live_runs(&run_directory(work_dir, ""))?;
    runs.retain(|run| {
        let stream = connect(run).and_then(|it| it.ok_or(io::ErrorKind::NotConnected.into()));
        let sent = stream.and_then(|mut stream| stream.write_all(&order));
        sent.inspect_err(|error| warn!(%error, ?run, "cannot reach a supervisor")).is_ok()
    });
    info!(executors = runs.len(), "stopping all tasks");
    let mut backoff = Backoff::default();
    while runs.iter().any(|run| Claim::running(run).is_some()) {
        backoff.wait();
    }
    // A supervisor that was killed has left its cgroup, and no agent may come to remove it.
    for run in fs::read_dir(run_directory(work_dir, "")).into_iter().flatten().flatten() {
        let run = run.path();
        if Claim::has_ended(&run)
            && let Some(cgroup) = Isolation::recorded(&run).cgroup_of(&run)
        {
            cgroup.destroy();
        }
    }
    Ok(())
}
