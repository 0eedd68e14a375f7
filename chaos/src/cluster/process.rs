//! Spawns and signals processes, and reads their state from `/proc`.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, kill_process};

pub use rustix::process::Signal;

/// Prefix of the environment variables that set flags. They are not passed on, so that the stored
/// arguments alone configure a process, including after a restart.
const FLAG_ENVIRONMENT: &str = "HOLDFAST_";

/// The logging variables, which are passed on despite that prefix.
const LOG_ENVIRONMENT: [&str; 2] = ["HOLDFAST_LOG", "HOLDFAST_LOG_FORMAT"];

/// A file of `/proc/PID`, empty if the process is gone. The name in it need not be UTF-8.
fn read(pid: u32, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default()).into()
}

/// Returns the start time of `pid` in clock ticks since boot, or `None` if it does not exist or is
/// a zombie. A zombie whose other threads are still exiting counts as running, because its sockets
/// and files stay open until the last thread is gone.
#[must_use]
pub fn started(pid: u32) -> Option<u64> {
    let stat = read(pid, "stat");
    // The parenthesized name may contain anything, so count fields from the last `)`.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
    // Of the fields of proc(5), state is number 3, the count of threads 20, the start time 22.
    let is_zombie = matches!(*fields.first()?, "Z" | "X" | "x");
    let threads: u64 = fields.get(17)?.parse().ok()?;
    if is_zombie && threads <= 1 {
        return None;
    }
    fields.get(19)?.parse().ok()
}

/// Flag of a process that is ending (`PF_EXITING` of the kernel).
const EXITING: u64 = 4;
/// SIGKILL in a set of pending signals.
const PENDING_KILL: u64 = 1 << 8;

/// Returns whether `pid` is exiting or has a pending SIGKILL.
#[must_use]
pub fn is_ending(pid: u32) -> bool {
    let (stat, status) = (read(pid, "stat"), read(pid, "status"));
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    // Of the fields of proc(5), the flags are number 9.
    let flags = fields.split_ascii_whitespace().nth(6).and_then(|flags| flags.parse::<u64>().ok());
    let pending = status.lines().filter_map(|line| {
        let set = line.strip_prefix("SigPnd:").or_else(|| line.strip_prefix("ShdPnd:"))?;
        u64::from_str_radix(set.trim(), 16).ok()
    });
    flags.is_some_and(|flags| flags & EXITING != 0)
        || pending.into_iter().any(|set| set & PENDING_KILL != 0)
}

/// Returns whether `pid` is stopped by a signal.
#[must_use]
pub fn is_stopped(pid: u32) -> bool {
    let stat = read(pid, "stat");
    stat.rsplit_once(')').is_some_and(|(_, fields)| fields.trim_start().starts_with('T'))
}

/// The arguments process `pid` was started with; empty when unknown, as of one that is ending.
#[must_use]
pub fn arguments(pid: u32) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut parts: Vec<String> =
        bytes.split(|byte| *byte == 0).map(|part| String::from_utf8_lossy(part).into()).collect();
    parts.pop();
    parts
}

/// Lists the processes whose working directory is in `folder`.
#[must_use]
pub fn working_in(folder: &Path) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_there = |pid: &u32| {
        fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder))
    };
    pids.filter(is_there).collect()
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
        assert!(started(own).is_some());
        assert!(!arguments(own).is_empty());

        let folder = tempfile::tempdir().unwrap();
        let argv = ["sleep", "60"].map(str::to_owned);
        let mut child = spawn(&argv, &folder.path().join("log")).unwrap();
        assert!(started(child.id()).is_some());
        signal(child.id(), Signal::KILL).unwrap();
        child.wait().unwrap();
        assert_eq!(started(child.id()), None);
        signal(child.id(), Signal::KILL).unwrap();
    }
}
