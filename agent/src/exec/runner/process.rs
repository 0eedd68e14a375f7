//! What `/proc` tells of other processes. Next: `runner/attend.rs`.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal};

/// Pauses between two looks for processes that are to be gone: a process that waits for its disk
/// ends only when that answers.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// When a process was started, in ticks since the boot; none when there is no such process.
pub(crate) fn started(pid: u32) -> Option<u64> {
    stat(pid)?.get(19)?.parse().ok()
}

/// Session of a process.
pub(crate) fn session(pid: u32) -> Option<u32> {
    stat(pid)?.get(3)?.parse().ok()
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
        let fields = stat(pid)?;
        let number = |at: usize| fields.get(at)?.parse().ok();
        Some(Entry { pid, parent: number(1)?, session: number(3)? })
    };
    processes().into_iter().filter_map(entry).collect()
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

/// Whether a process was started with this `NAME=value` in its environment.
pub(crate) fn has_variable(pid: u32, variable: &str) -> bool {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|found| found == variable.as_bytes())
}

/// Whether a process can still do something. A zombie cannot, unless only its main thread has
/// ended: the kernel shows the state of that thread.
pub(crate) fn is_alive(pid: u32) -> bool {
    let Some(fields) = stat(pid) else { return false };
    let is_zombie = fields.first().is_some_and(|state| matches!(state.as_str(), "Z" | "X"));
    let threads = fields.get(17).and_then(|threads| threads.parse::<u64>().ok());
    !is_zombie || threads > Some(1)
}

pub(crate) fn pid_of(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

/// Sends SIGKILL; a process that is gone needs none.
pub(crate) fn kill(pid: u32) {
    if let Some(pid) = pid_of(pid) {
        let _gone = rustix::process::kill_process(pid, Signal::KILL);
    }
}

/// Growing pauses between two looks for processes that were killed.
#[derive(Debug, Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn wait(&mut self) {
        self.0 = (self.0 * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        thread::sleep(self.0);
    }
}

/// Kills what `find` finds and waits until all of it is gone, however long that takes: as long as
/// a process is there, it may write to a volume that is given to somebody else.
pub(crate) fn kill_until_gone(find: impl Fn() -> Vec<u32>) {
    let mut backoff = Backoff::default();
    // A dying process may no longer be found: it loses its parent and its environment first.
    let mut killed: BTreeMap<u32, Option<u64>> = BTreeMap::new();
    loop {
        killed.extend(find().into_iter().map(|pid| (pid, started(pid))));
        killed.retain(|pid, since| is_alive(*pid) && started(*pid) == *since);
        if killed.is_empty() {
            return;
        }
        killed.keys().copied().for_each(kill);
        backoff.wait();
    }
}

/// What processes take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Taken {
    /// How many they are.
    pub(crate) processes: u64,
    /// Time of the processor for their own code.
    pub(crate) user: Duration,
    /// The same for the kernel's on their behalf.
    pub(crate) system: Duration,
    /// Memory that they have in RAM.
    pub(crate) resident_bytes: u64,
}

impl Taken {
    /// Adds what others take.
    pub(crate) fn add(&mut self, other: Self) {
        self.processes += other.processes;
        self.user += other.user;
        self.system += other.system;
        self.resident_bytes += other.resident_bytes;
    }
}

/// The session of a process, and what it takes.
pub(crate) fn taken(pid: u32) -> Option<(u32, Taken)> {
    let fields = stat(pid)?;
    let number = |at: usize| -> Option<u64> { fields.get(at)?.parse().ok() };
    let ticks = rustix::param::clock_ticks_per_second().max(1);
    let time = |at: usize| Some(Duration::from_millis(number(at)? * 1000 / ticks));
    let taken = Taken {
        processes: 1,
        user: time(11)?,
        system: time(12)?,
        resident_bytes: number(21)? * rustix::param::page_size() as u64,
    };
    Some((fields.get(3)?.parse().ok()?, taken))
}

/// The fields of `/proc/PID/stat` behind the name, which may hold any bytes.
fn stat(pid: u32) -> Option<Vec<String>> {
    let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let rest = str::from_utf8(bytes.rsplit(|byte| *byte == b')').next()?).ok()?;
    Some(rest.split_ascii_whitespace().map(str::to_owned).collect())
}

/// Every process of the machine.
pub(crate) fn processes() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// One that has ended and was not waited for has a number, and nothing to be killed.
    #[test]
    fn killed_until_gone_and_no_longer() {
        let mut child = Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = child.id();
        kill_until_gone(|| vec![pid]);
        assert!(!is_alive(pid) && started(pid).is_some());
        kill_until_gone(|| vec![pid]);
        child.wait().unwrap();
    }

    #[test]
    fn a_process_is_alive_after_its_main_thread_has_ended() {
        let script = "import ctypes, signal, threading\n\
                      threading.Thread(target=signal.pause).start()\n\
                      ctypes.CDLL(None).pthread_exit(None)";
        let Ok(mut child) = Command::new("python3").args(["-c", script]).spawn() else {
            return test_support::skip("needs python3");
        };
        let pid = child.id();
        while stat(pid).unwrap()[0] != "Z" {
            thread::yield_now();
        }
        let was_alive = is_alive(pid);
        kill_until_gone(|| vec![pid]);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(was_alive);
    }

    #[test]
    fn processes_tell_of_themselves() {
        let own = std::process::id();
        assert!(started(own).is_some() && session(own).is_some() && is_alive(own));
        let entry = table().into_iter().find(|entry| entry.pid == own).unwrap();
        assert_eq!(entry.parent, std::os::unix::process::parent_id());
        assert_eq!(started(u32::MAX), None);
        assert!(!is_alive(u32::MAX));
    }
}
