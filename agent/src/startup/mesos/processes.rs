//! Detects the processes of Mesos in a work directory. They could still write to a volume after it
//! has been given to a new task.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;

use procfs::process::{Process, all_processes};
use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::{files, refusal};
use crate::RunError;

/// The number of components in `slaves/ID/frameworks/ID/executors/ID/runs/ID`.
const SANDBOX_DEPTH: usize = 8;
/// Maximum number of pids in a message.
const PIDS_MAX: usize = 10;

/// Fails if a Mesos agent holds the lock of its LevelDB database.
pub(super) fn check_no_agent(work_dir: &Path) -> Result<(), RunError> {
    let holder = files::entries(&work_dir.join(files::SLAVES)).find_map(|directory| {
        let file = File::open(directory.join("resource_provider_registry/LOCK")).ok()?;
        fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok()?
    });
    let Some(holder) = holder else { return Ok(()) };
    let pid = holder.pid.map(|pid| format!(" (pid {})", pid.as_raw_pid())).unwrap_or_default();
    Err(refusal(work_dir, format!("a Mesos agent{pid} is running here; stop it first")))
}

/// Fails if the environment of a process names a sandbox in the work directory.
pub(super) fn check_no_tasks(work_dir: &Path) -> Result<(), RunError> {
    let work_dir_of = |process: &Process| {
        let sandbox = process.environ().ok()?.remove(OsStr::new("MESOS_DIRECTORY"))?;
        Path::new(&sandbox).ancestors().nth(SANDBOX_DEPTH)?.canonicalize().ok()
    };
    let processes = all_processes().map_err(|error| refusal(Path::new("/proc"), error))?.flatten();
    let running = processes.filter(|process| work_dir_of(process).as_deref() == Some(work_dir));
    let pids: Vec<String> = running.take(PIDS_MAX).map(|it| it.pid.to_string()).collect();
    if pids.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "tasks of Mesos are still running (pid {}); drain the Mesos agent, or run it once with \
         --recover=cleanup",
        pids.join(", ")
    );
    Err(refusal(work_dir, reason))
}
