//! Reads process information from `/proc`, and kills processes reliably.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::Duration;

use procfs::FromRead as _;
use procfs::process::Stat;
use rustix::process::{Pid, Signal};

/// Backoff bounds while waiting for killed processes. A process blocked on I/O exits only when the
/// I/O completes.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns a process's start time in clock ticks since boot, or `None` if it does not exist.
pub(crate) fn start_time(pid: u32) -> Option<u64> {
    Some(stat(pid)?.starttime)
}

/// Returns the session id of a process.
pub(crate) fn session(pid: u32) -> Option<u32> {
    stat(pid)?.session.try_into().ok()
}

/// One row of the process table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) pid: u32,
    pub(crate) parent: u32,
    pub(crate) session: u32,
}

/// Every process of the machine, zombies included.
pub(crate) fn table() -> Vec<Entry> {
    let entry = |pid| {
        let stat = stat(pid)?;
        let (parent, session) = (stat.ppid.try_into().ok()?, stat.session.try_into().ok()?);
        Some(Entry { pid, parent, session })
    };
    let table: BTreeMap<u32, Entry> =
        processes().into_iter().filter_map(|pid| Some((pid, entry(pid)?))).collect();
    // After pids wrap around, a child is read before its parent. If the parent exits in between,
    // the child would belong to no one, so its new parent is read.
    let has_parent = |it: &Entry| table.contains_key(&it.parent);
    table.values().filter_map(|it| if has_parent(it) { Some(*it) } else { entry(it.pid) }).collect()
}

/// These processes and all their descendants.
pub(crate) fn with_descendants(table: &[Entry], mut found: Vec<u32>) -> Vec<u32> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in table {
        children.entry(entry.parent).or_default().push(entry.pid);
    }
    let mut next = 0;
    while let Some(pid) = found.get(next).copied() {
        found.extend(children.remove(&pid).unwrap_or_default());
        next += 1;
    }
    found
}

/// Returns a variable that a process was started with, unless it has overwritten its environment.
pub(crate) fn variable(pid: u32, name: &str) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut entries = environment.split(|byte| *byte == 0);
    let value = entries.find_map(|it| it.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    String::from_utf8(value.to_vec()).ok()
}

/// Whether a process was started with this `NAME=value` in its environment.
pub(crate) fn has_variable(pid: u32, entry: &str) -> bool {
    entry.split_once('=').is_some_and(|(name, it)| variable(pid, name).as_deref() == Some(it))
}

/// Returns the `argv[0]` of a process.
pub(crate) fn program_name(pid: u32) -> Option<String> {
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    String::from_utf8(arguments.split(|byte| *byte == 0).next()?.to_vec()).ok()
}

/// Names this process, which `/proc/self/exe` would name `exe`. A name must not contain `holdfast`,
/// or `pkill holdfast` would end the tasks together with the agent.
pub(crate) fn set_name(name: &std::ffi::CStr) {
    let _cosmetic = rustix::thread::set_name(name);
}

/// Returns whether a process can still run. A zombie cannot, unless only its main thread has
/// exited: the kernel shows the state of that thread.
pub(crate) fn is_alive(pid: u32) -> bool {
    stat(pid).as_ref().is_some_and(can_run)
}

pub(crate) fn can_run(stat: &Stat) -> bool {
    !matches!(stat.state, 'Z' | 'X') || stat.num_threads > 1
}

pub(crate) fn pid_of(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

/// Sends SIGKILL, ignoring a process that has already exited.
pub(crate) fn kill(pid: u32) {
    signal(pid, Signal::KILL);
}

pub(crate) fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = pid_of(pid) {
        let _ignored = rustix::process::kill_process(pid, signal);
    }
}

/// Exponential backoff between polls for killed processes.
#[derive(Debug, Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn wait(&mut self) {
        self.0 = (self.0 * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        thread::sleep(self.0);
    }
}

/// Kills the processes that `find` returns and waits until all are gone, without a timeout: a
/// surviving process could write to a volume that is handed to another task.
pub(crate) fn kill_until_gone(find: impl Fn() -> Vec<u32>) {
    let mut backoff = Backoff::default();
    // A dying process may no longer be found: it loses its parent and its environment first.
    let mut killed: BTreeMap<u32, Option<u64>> = BTreeMap::new();
    loop {
        killed.extend(find().into_iter().map(|pid| (pid, start_time(pid))));
        killed.retain(|pid, started| is_alive(*pid) && start_time(*pid) == *started);
        if killed.is_empty() {
            return;
        }
        killed.keys().copied().for_each(kill);
        backoff.wait();
    }
}

/// The resource usage of one or more processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    /// The number of processes.
    pub(crate) processes: u64,
    /// CPU time in user mode.
    pub(crate) user: Duration,
    /// CPU time in kernel mode.
    pub(crate) system: Duration,
    /// The resident set size.
    pub(crate) resident_bytes: u64,
}

impl ProcessUsage {
    /// Adds the usage of other processes.
    pub(crate) fn add(&mut self, other: Self) {
        self.processes += other.processes;
        self.user += other.user;
        self.system += other.system;
        self.resident_bytes += other.resident_bytes;
    }
}

/// Returns the session id and resource usage of a process.
pub(crate) fn usage(pid: u32) -> Option<(u32, ProcessUsage)> {
    let stat = stat(pid)?;
    let time = |ticks: u64| Duration::from_millis(ticks * 1000 / procfs::ticks_per_second().max(1));
    let usage = ProcessUsage {
        processes: 1,
        user: time(stat.utime),
        system: time(stat.stime),
        resident_bytes: stat.rss * procfs::page_size(),
    };
    Some((stat.session.try_into().ok()?, usage))
}

/// Reads `/proc/PID/stat`. The process name in it may contain any bytes.
pub(crate) fn stat(pid: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

/// Lists all process ids. Unlike `procfs::process::all_processes`, it does not open each process.
pub(crate) fn processes() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// A zombie still has a pid, but counts as gone.
    #[test]
    fn kill_until_gone_does_not_wait_for_zombies() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = child.id();
        kill_until_gone(|| vec![pid]);
        assert!(!is_alive(pid) && start_time(pid).is_some());
        kill_until_gone(|| vec![pid]);
        child.wait().unwrap();
    }

    #[test]
    #[ignore = "system: needs python3"]
    fn a_process_is_alive_after_its_main_thread_has_ended() {
        let script = "import ctypes, signal, threading\n\
                      threading.Thread(target=signal.pause).start()\n\
                      ctypes.CDLL(None).pthread_exit(None)";
        let mut child =
            Command::new("python3").args(["-c", script]).spawn().expect("this test needs python3");
        let pid = child.id();
        while stat(pid).unwrap().state != 'Z' {
            thread::yield_now();
        }
        let was_alive = is_alive(pid);
        kill_until_gone(|| vec![pid]);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(was_alive);
    }

    #[test]
    fn reads_own_process_from_proc() {
        let own = std::process::id();
        assert!(start_time(own).is_some() && session(own).is_some() && is_alive(own));
        let entry = table().into_iter().find(|entry| entry.pid == own).unwrap();
        assert_eq!(entry.parent, std::os::unix::process::parent_id());
        assert_eq!(start_time(u32::MAX), None);
        assert!(!is_alive(u32::MAX));
    }
}
