//! Waits for processes, and kills their descendants.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::Sender;
use std::thread;

use rustix::io::Errno;
use rustix::process::{Signal, WaitId, WaitIdOptions, WaitOptions};

use super::Input;
use crate::exec::system::process;
use crate::exec::system::process::{Backoff, pid_of};

/// A process that ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exit {
    pub(super) pid: u32,
    /// The `wait(2)` status.
    pub(super) status: i32,
}

/// Spawns a thread that waits for a child and reports its exit. Returns `pid`.
pub(super) fn watch(
    pid: u32,
    wait: impl FnOnce() -> io::Result<ExitStatus> + Send + 'static,
    inputs: &Sender<Input>,
) -> io::Result<u32> {
    let inputs = inputs.clone();
    thread::Builder::new().stack_size(128 << 10).spawn(move || {
        let status = wait().map_or(-1, ExitStatusExt::into_raw);
        // An error means that the supervisor is exiting.
        let _ended = inputs.send(Input::Exited(Exit { pid, status }));
    })?;
    Ok(pid)
}

/// Signals a process group, ignoring one that no longer exists.
pub(super) fn signal_group(group: u32, signal: Signal) {
    if let Some(group) = pid_of(group) {
        let _ignored = rustix::process::kill_process_group(group, signal);
    }
}

/// Kills all descendants of this process, except the children in `spared` with their own
/// descendants, and returns when they are gone, however long that takes.
///
/// This process is a subreaper, so every descendant hangs below one of its children, and a child
/// stays in `/proc` until it is reaped here. A process that forks and exits faster than `/proc`
/// is read therefore still leaves a child to be found.
pub(super) fn kill_descendants_except(spared: &[u32]) {
    let own_pid = std::process::id();
    let mut backoff = Backoff::default();
    while has_children() {
        let table = process::table();
        let children = table.iter().filter(|it| it.parent == own_pid && !spared.contains(&it.pid));
        let children: Vec<u32> = children.map(|it| it.pid).collect();
        // With nothing to spare the kernel decides: `/proc` may hide setuid processes.
        if children.is_empty() && !spared.is_empty() {
            return;
        }
        process::with_descendants(&table, children.clone()).into_iter().for_each(process::kill);
        backoff.wait();
        children.into_iter().for_each(reap);
        if spared.is_empty() {
            while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
        }
    }
}

fn has_children() -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    !matches!(rustix::process::waitid(WaitId::All, options), Err(Errno::CHILD))
}

/// Reaps adopted processes that have ended; `excluded` are waited for elsewhere.
pub(super) fn reap_orphans(excluded: &[u32]) {
    let own_pid = std::process::id();
    for it in process::table() {
        if it.parent == own_pid && !excluded.contains(&it.pid) {
            reap(it.pid);
        }
    }
}

fn reap(pid: u32) {
    if let Some(pid) = pid_of(pid) {
        let _waited = rustix::process::waitpid(Some(pid), WaitOptions::NOHANG);
    }
}
