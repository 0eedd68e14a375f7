//! Spawns and signals processes, and reads their state from `/proc`.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use procfs::FromRead as _;
use procfs::process::{Stat, StatFlags, Status, all_processes};
use rustix::process::{Pid, kill_process};

pub use rustix::process::Signal;

/// Prefix of the environment variables that set flags. They are not passed on, so that the stored
/// arguments alone configure a process, including after a restart.
const FLAG_ENVIRONMENT: &str = "HOLDFAST_";

/// The logging variables, which are passed on despite that prefix.
const LOG_ENVIRONMENT: [&str; 2] = ["HOLDFAST_LOG", "HOLDFAST_LOG_FORMAT"];

/// Reads `/proc/PID/stat`, or returns `None` if the process is gone.
fn stat(pid: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// Reads `/proc/PID/status`. Its parser needs UTF-8, which the process name may not be.
fn status(pid: u32) -> Option<Status> {
    let bytes = fs::read(format!("/proc/{pid}/status")).ok()?;
    Status::from_read(String::from_utf8_lossy(&bytes).as_bytes()).ok()
}

/// Returns the start time of `pid` in clock ticks since boot, or `None` if it does not exist or is
/// a zombie. A zombie whose other threads are still exiting counts as running, because its sockets
/// and files stay open until the last thread is gone.
#[must_use]
pub fn start_time(pid: u32) -> Option<u64> {
    let stat = stat(pid)?;
    let is_zombie = matches!(stat.state, 'Z' | 'X' | 'x');
    (!is_zombie || stat.num_threads > 1).then_some(stat.starttime)
}

/// SIGKILL in a set of pending signals.
const PENDING_KILL: u64 = 1 << 8;

/// Returns whether `pid` is exiting or has a pending SIGKILL.
#[must_use]
pub fn is_exiting(pid: u32) -> bool {
    stat(pid).is_some_and(|stat| stat.flags & StatFlags::PF_EXITING.bits() != 0)
        || status(pid).is_some_and(|status| (status.sigpnd | status.shdpnd) & PENDING_KILL != 0)
}

/// Returns whether `pid` is stopped by a signal.
#[must_use]
pub fn is_stopped(pid: u32) -> bool {
    stat(pid).is_some_and(|stat| stat.state == 'T')
}

/// Returns the arguments of process `pid`, or none if it is gone or exiting. If it exits during
/// the call, the list may end early.
#[must_use]
pub fn arguments(pid: u32) -> Vec<String> {
    // `procfs` would drop empty arguments.
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut parts: Vec<String> =
        bytes.split(|byte| *byte == 0).map(|part| String::from_utf8_lossy(part).into()).collect();
    parts.pop();
    parts
}

/// Lists the processes whose working directory is in `folder`.
#[must_use]
pub fn working_in(folder: &Path) -> Vec<u32> {
    let processes = all_processes().into_iter().flatten().flatten();
    let inside = processes.filter(|process| process.cwd().is_ok_and(|cwd| cwd.starts_with(folder)));
    inside.filter_map(|process| process.pid().try_into().ok()).collect()
}

/// Kills the processes whose working directory is in `folder`. A supervisor may spawn more when its
/// agent dies, so this repeats until none is left.
///
/// # Errors
/// Fails if one is left after `deadline`.
pub async fn kill_all_in(folder: &Path, deadline: Duration) -> anyhow::Result<()> {
    crate::wait::until("all processes of the agent exit", deadline, async || {
        let alive = working_in(folder);
        for pid in &alive {
            signal(*pid, Signal::KILL).map_err(|error| error.to_string())?;
        }
        if alive.is_empty() { Ok(()) } else { Err(format!("processes {alive:?}")) }
    })
    .await
}

/// Spawns `argv` with its output appended to `log`, in its own process group so that terminal
/// signals do not reach it.
///
/// # Errors
/// Fails if the log cannot be opened or the program cannot be started.
pub fn spawn(argv: &[String], log: &Path) -> io::Result<Child> {
    let (program, arguments) = argv
        .split_first()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no program to start"))?;
    let output = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let is_flag = name.to_str().is_some_and(|name| name.starts_with(FLAG_ENVIRONMENT));
        if is_flag && !LOG_ENVIRONMENT.iter().any(|passed| name == *passed) {
            command.env_remove(name);
        }
    }
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .process_group(0)
        .spawn()
}

/// Sends `signal` to `pid`; a process that has already exited is not an error.
///
/// # Errors
/// Fails if the signal is not permitted.
pub fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no process id"))?;
    match kill_process(pid, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_exists_only_for_live_processes() {
        let own = std::process::id();
        assert!(start_time(own).is_some());
        assert!(!arguments(own).is_empty());
        assert!(status(own).is_some() && !is_exiting(own) && !is_stopped(own));

        let folder = tempfile::tempdir().unwrap();
        let argv = ["sleep", "60"].map(str::to_owned);
        let mut child = spawn(&argv, &folder.path().join("log")).unwrap();
        assert!(start_time(child.id()).is_some());
        signal(child.id(), Signal::KILL).unwrap();
        child.wait().unwrap();
        assert_eq!(start_time(child.id()), None);
        signal(child.id(), Signal::KILL).unwrap();
    }
}
