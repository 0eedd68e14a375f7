//! Finds and stops the executors that the agent does not monitor. It asks the process table and the
//! cgroups, because the checkpoint and the run directories may be missing, damaged or old copies.
//!
//! A supervisor works in its run directory, which keeps the name of the container when it is moved
//! or deleted. Container ids are random, so agents that share a host never have the same one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tracing::{info, warn};

use super::gc;
use crate::exec::extras::remove_secrets;
use crate::exec::frame::encode_frame;
use crate::exec::isolation::host::Isolation;
use crate::exec::isolation::runtime::BUNDLES;
use crate::exec::protocol::JobOrder;
use crate::exec::run_dir::{connect, run_directory, work_dir_of};
use crate::exec::system::process::{self, Backoff};
use crate::storage::checkpoint::read_id_file;

/// The `argv[0]` of supervisors.
pub(super) const PROGRAM_NAME: &str = "holdfast";
/// The variable that gives a supervisor its [`owner`]. Releases up to 0.4.0 did not set it.
pub(super) const OWNER_VARIABLE: &str = "SUPERVISED_FOR";
const CONTAINER_VARIABLE: &str = "MESOS_CONTAINER_ID";
/// Time for a supervisor to exit after its last process. It never does if it cannot write its log.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pid of a supervisor, which is the session id of its tasks, and its start time if known.
pub(super) type Session = (u32, Option<u64>);

/// Identifies a work directory even after an old copy has replaced all of it.
pub(super) fn owner(work_dir: &Path) -> Option<String> {
    Some(format!("{} {}", read_id_file(work_dir).ok()??, work_dir.display()))
}

/// Returns whether a supervisor's [`owner`] is this agent. An agent that was rebuilt under another
/// path also owns the tasks of its lost work directory, which use the same volumes.
fn is_own(own: &str, recorded: &str) -> bool {
    let is_predecessor = |(id, path): (&str, &str)| {
        own.split(' ').next() == Some(id)
            && read_id_file(Path::new(path)).is_ok_and(|it| it.as_deref() != Some(id))
    };
    own == recorded || recorded.split_once(' ').is_some_and(is_predecessor)
}

/// A running supervisor.
struct Supervisor {
    pid: u32,
    started: u64,
    /// The current path of its run directory.
    directory: PathBuf,
}

impl Supervisor {
    /// Returns the supervisors on this host that run as the user of an agent, by container.
    fn all(work_dir: &Path) -> BTreeMap<String, Self> {
        let user_of = |path: PathBuf| fs::metadata(path).ok().map(|it| it.uid());
        let users = [Some(rustix::process::geteuid().as_raw()), user_of(work_dir.join("meta"))];
        let find = |pid: u32| {
            let directory = fs::read_link(format!("/proc/{pid}/cwd")).ok()?;
            let is_supervisor = directory.parent()?.ends_with("runs")
                && pid != std::process::id()
                && process::session(pid) == Some(pid)
                && users.contains(&Some(user_of(format!("/proc/{pid}").into())?))
                && process::program_name(pid)? == PROGRAM_NAME;
            let container = directory.file_name().filter(|_| is_supervisor)?.to_str()?;
            let container = container.trim_end_matches(" (deleted)").to_owned();
            Some((container, Self { pid, started: process::start_time(pid)?, directory }))
        };
        let mut found: Vec<_> = process::processes().into_iter().filter_map(find).collect();
        // Its helpers look the same, so the oldest process comes last and stays in the map.
        found.sort_by_key(|(_, it)| std::cmp::Reverse((it.started, it.pid)));
        found.into_iter().collect()
    }

    /// Asks it to stop its tasks, each with its grace period.
    fn shut_down(&self) {
        process::signal(self.pid, Signal::CONT);
        // The order comes first, because a signal kills the supervisors of older releases.
        let socket = connect(Path::new(&format!("/proc/{}/cwd", self.pid))).ok().flatten();
        let request = socket.zip(encode_frame(&JobOrder::ShutDown).ok());
        if request.is_none_or(|(mut socket, order)| socket.write_all(&order).is_err()) {
            process::signal(self.pid, Signal::TERM);
        }
    }

    fn wait(&self) -> Session {
        let (mut backoff, mut busy_at) = (Backoff::default(), Instant::now());
        while process::start_time(self.pid) == Some(self.started)
            && process::is_alive(self.pid)
            && busy_at.elapsed() < EXIT_TIMEOUT
        {
            backoff.wait();
            if process::table().iter().any(|it| it.parent == self.pid && process::is_alive(it.pid))
            {
                busy_at = Instant::now();
            }
        }
        (self.pid, Some(self.started))
    }
}

/// Stops all tasks of a work directory without the agent, for the shutdown of the host. The agent
/// reports their end when it runs again.
///
/// # Errors
///
/// Fails if the work directory cannot be read.
pub fn stop_tasks(work_dir: &Path) -> io::Result<()> {
    stop_all_except(&work_dir.canonicalize()?, &Isolation::default(), &BTreeSet::new())
}

/// Stops the executors of a work directory whose container is not among `kept`, all at the same
/// time, and waits until their processes are gone. `current` applies to runs without a record.
pub(crate) fn stop_all_except(
    work_dir: &Path,
    current: &Isolation,
    kept: &BTreeSet<&str>,
) -> io::Result<()> {
    let (mut containers, owner) = (containers(work_dir)?, owner(work_dir));
    containers.retain(|it| !kept.contains(it.as_str()));
    let mut supervisors = Supervisor::all(work_dir);
    supervisors.retain(|container, it| {
        let recorded = process::variable(it.pid, OWNER_VARIABLE);
        if owner.as_ref().zip(recorded).is_some_and(|(own, it)| is_own(own, &it)) {
            return !kept.contains(container.as_str());
        }
        // A copy of a work directory has the sandboxes of the original, but not its processes.
        let home = work_dir_of(&it.directory);
        let is_foreign = home != work_dir && home.join("slaves").exists();
        containers.remove(container) && !is_foreign
    });
    for (container, supervisor) in &supervisors {
        info!(container, pid = supervisor.pid, "stopping an executor that no agent monitors");
        supervisor.shut_down();
    }
    let mut runs: BTreeMap<_, _> =
        unsupervised(work_dir, current, &containers).map(|it| (it, None)).collect();
    runs.extend(supervisors.into_iter().map(|(container, it)| (container, Some(it.wait()))));
    for (container, session) in runs {
        kill_leftovers(&run_directory(work_dir, &container), session, current);
    }
    // The removal of an ended run's secrets is not synced, so a power failure can undo it.
    containers.iter().for_each(|it| remove_secrets(&run_directory(work_dir, it)));
    Ok(())
}

/// Stops whatever is left of one run, and waits until it is gone.
pub(super) fn stop_run(run_dir: &Path, claimed: Option<Session>) {
    let supervisor = Supervisor::all(work_dir_of(run_dir)).remove(container_of(run_dir));
    supervisor.iter().for_each(Supervisor::shut_down);
    kill_leftovers(run_dir, supervisor.map(|it| it.wait()).or(claimed), &Isolation::default());
}

fn container_of(directory: &Path) -> &str {
    directory.file_name().and_then(|it| it.to_str()).unwrap_or_default()
}

/// Returns the containers that have a run directory or a sandbox.
fn containers(work_dir: &Path) -> io::Result<BTreeSet<String>> {
    let mut directories = gc::sandboxes(work_dir);
    match fs::read_dir(run_directory(work_dir, "")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        runs => directories.extend(runs?.flatten().map(|it| it.path())),
    }
    Ok(directories.iter().map(|it| container_of(it).to_owned()).collect())
}

/// Returns those of the containers, none of which has a supervisor, that have a process or cgroup.
fn unsupervised(
    work_dir: &Path,
    current: &Isolation,
    containers: &BTreeSet<String>,
) -> impl Iterator<Item = String> {
    let pids = if containers.is_empty() { Vec::new() } else { process::processes() };
    let with_process = pids.into_iter().filter_map(move |pid| {
        let container = containers.get(&process::variable(pid, CONTAINER_VARIABLE)?)?;
        let sandbox = PathBuf::from(process::variable(pid, "MESOS_DIRECTORY")?);
        sandbox.starts_with(work_dir).then_some(container)
    });
    let with_cgroup = containers.iter().filter(move |container| {
        current.find_cgroup(&run_directory(work_dir, container)).is_some_and(|it| it.exists())
    });
    with_process.chain(with_cgroup).cloned()
}

/// Without their supervisor, processes are recognised by their cgroup, by its session, by the
/// container id in their environment, or by an ancestor with one of the last two.
fn kill_leftovers(run_dir: &Path, session: Option<Session>, current: &Isolation) {
    // First, because a frozen process cannot be killed by its pid.
    let cgroup = current.find_cgroup(run_dir);
    cgroup.iter().for_each(|cgroup| cgroup.kill());
    // The pid may belong to another process by now, which then leads a session of its own.
    let is_ours = |(pid, started): &Session| {
        process::start_time(*pid).is_none_or(|found| Some(found) == *started)
    };
    let session = session.filter(is_ours).map(|(pid, _)| pid);
    let variable = format!("{CONTAINER_VARIABLE}={}", container_of(run_dir));
    let is_member = |pid| process::has_variable(pid, &variable);
    process::kill_until_gone(|| {
        let table = process::table();
        let found = table.iter().filter(|it| Some(it.session) == session || is_member(it.pid));
        process::with_descendants(&table, found.map(|it| it.pid).collect())
    });
    cgroup.iter().for_each(|cgroup| cgroup.destroy());
    remove_secrets(run_dir);
    if let Err(error) = gc::remove_tree(&run_dir.join(BUNDLES)) {
        warn!(%error, run = %run_dir.display(), "the files of a container stay with its sandbox");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::extras::secrets_directory;
    use crate::exec::isolation::entry::ENTRIES;

    #[test]
    fn only_a_kept_run_keeps_its_secrets() {
        let work_dir = tempfile::tempdir().unwrap();
        let secrets = |container| {
            let run_dir = run_directory(work_dir.path(), container);
            [secrets_directory(&run_dir), run_dir.join(ENTRIES)]
        };
        for directory in ["ended", "kept"].into_iter().flat_map(secrets) {
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("main"), "password").unwrap();
        }
        stop_all_except(work_dir.path(), &Isolation::default(), &["kept"].into()).unwrap();
        assert_eq!(secrets("ended").map(|it| it.exists()), [false; 2]);
        assert_eq!(secrets("kept").map(|it| it.exists()), [true; 2]);
    }

    #[test]
    fn the_tasks_of_a_lost_work_directory_belong_to_its_successor() {
        let empty = tempfile::tempdir().unwrap();
        let recorded = format!("k1 {}", empty.path().display());
        assert!(is_own("k1 /new", &recorded) && !is_own("k2 /new", &recorded));
    }
}
