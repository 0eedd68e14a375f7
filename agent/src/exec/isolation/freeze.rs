//! Suspends all processes of a task, for a consistent copy of its volumes.
//!
//! Each freeze holds a shared lock on a marker file beside the task's entry. The last holder thaws
//! the task. If the agent dies, the supervisor finds the marker unlocked and does it instead.
//! A stop removes the marker and thaws the task, even if it is held.
//!
//! For a backup, a task without a cgroup is stopped by SIGSTOP instead.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::entry::Entry;
use super::host::needs;
use crate::config::isolation::Isolator;
use crate::exec::run_dir::Claim;
use crate::exec::system::process;

/// Time for all processes to stop. One that waits for I/O stops only when the I/O completes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// Keeps a task frozen until it is dropped.
#[derive(Debug)]
pub(crate) struct Frozen {
    entry: Entry,
    marker: File,
}

impl Frozen {
    /// Returns whether the task has been frozen all the time.
    pub(crate) fn is_intact(&self) -> bool {
        is_linked(&self.marker)
            && self.entry.is_running()
            && self
                .entry
                .cgroup
                .as_ref()
                .map_or_else(|| is_stopped(self.entry.pid), |it| it.is_frozen())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // A stop that broke the freeze while it was being made has not thawed all of it.
        if !is_linked(&self.marker) && !self.entry.marker().exists() {
            let _thawed = self.entry.thaw();
        }
        // If this fails, the lock goes with the file, and the supervisor thaws the task.
        if self.marker.unlock().is_ok() {
            self.entry.thaw_unless_held();
        }
    }
}

impl Entry {
    /// Freezes the task, and returns when all its processes have stopped.
    pub(crate) fn freeze(&self) -> Result<Frozen, String> {
        self.cgroup.as_ref().ok_or_else(|| needs("freezing a task", Isolator::Pids))?;
        self.freeze_by(Instant::now() + FREEZE_TIMEOUT).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => format!("the task did not freeze within {FREEZE_TIMEOUT:?}"),
            _ => format!("cannot freeze the task: {error}"),
        })
    }

    /// Freezes the task, with or without a cgroup. Fails with `TimedOut` at the deadline.
    pub(crate) fn freeze_by(&self, deadline: Instant) -> io::Result<Frozen> {
        let frozen = Frozen { entry: self.clone(), marker: self.lock_marker()? };
        if let Some(cgroup) = &self.cgroup {
            // On v1 each write tries the remaining processes again.
            repeat_until(deadline, || cgroup.set_frozen(true).map(|()| cgroup.is_frozen()))?;
            return Ok(frozen);
        }
        // A process may fork just before it stops, so this ends only when the list stays the same.
        let mut stopped = Vec::new();
        repeat_until(deadline, || {
            let family = self.family();
            // Each parent stops before its children. Otherwise it could notice their stop, or wait
            // for ever in `vfork`.
            for pid in &family {
                process::signal(*pid, Signal::STOP);
                repeat_until(deadline, || Ok(is_stopped(*pid)))?;
            }
            Ok(std::mem::replace(&mut stopped, family) == stopped)
        })?;
        Ok(frozen)
    }

    /// Thaws the task if it was frozen and nobody holds it any more. Returns whether it was frozen.
    pub(crate) fn thaw_unless_held(&self) -> bool {
        let Ok(marker) = File::open(self.marker()) else { return false };
        // After a failure the marker stays, so the supervisor tries again.
        if marker.try_lock().is_ok() && is_linked(&marker) && self.thaw().is_ok() {
            let _removed = fs::remove_file(self.marker());
        }
        true
    }

    /// Thaws the task for a stop. Its holders find that their freeze is no longer intact.
    pub(crate) fn break_freeze(&self) {
        // The marker goes first, so that a later freeze cannot hide the gap. Usually there is none.
        if fs::remove_file(self.marker()).is_ok() || self.cgroup.is_some() {
            let _thawed = self.thaw();
        }
    }

    fn thaw(&self) -> io::Result<()> {
        if let Some(cgroup) = &self.cgroup {
            return cgroup.set_frozen(false);
        }
        // A listing can miss a process if the supervisor reaps another, such as a check, meanwhile.
        for family in [self.family(), self.family()] {
            family.into_iter().rev().for_each(|pid| process::signal(pid, Signal::CONT));
        }
        Ok(())
    }

    /// Lists the descendants of the supervisor, which adopts the task's orphans, parents first.
    fn family(&self) -> Vec<u32> {
        let supervisor = self.file.ancestors().nth(2).and_then(Claim::running);
        let mut found: Vec<u32> = supervisor.map(|it| it.pid).into_iter().collect();
        // Without these files, the pause grows with the number of processes on the machine.
        if fs::metadata("/proc/thread-self/children").is_err() {
            return process::with_descendants(&process::table(), found)
                .into_iter()
                .skip(1)
                .collect();
        }
        let mut next = 0;
        while let Some(pid) = found.get(next).copied() {
            for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten()
            {
                let children =
                    fs::read_to_string(thread.path().join("children")).unwrap_or_default();
                found.extend(children.split_whitespace().filter_map(|it| it.parse::<u32>().ok()));
            }
            next += 1;
        }
        found.into_iter().skip(1).collect()
    }

    fn marker(&self) -> PathBuf {
        self.file.with_extension("frozen")
    }

    fn lock_marker(&self) -> io::Result<File> {
        loop {
            let marker = File::create(self.marker())?;
            marker.lock_shared()?;
            // A thaw may have removed the file before it was locked.
            if is_linked(&marker) {
                return Ok(marker);
            }
        }
    }
}

fn repeat_until(
    deadline: Instant,
    mut is_done: impl FnMut() -> io::Result<bool>,
) -> io::Result<()> {
    while !is_done()? {
        if Instant::now() >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Returns whether all threads of a process have stopped or exited.
fn is_stopped(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut threads =
        threads.filter_map(|it| process::stat(it.file_name().to_str()?.parse().ok()?));
    threads.all(|thread| matches!(thread.state, 'T' | 't' | 'Z' | 'X'))
}

fn is_linked(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
}
