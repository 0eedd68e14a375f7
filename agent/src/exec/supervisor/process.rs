//! Starts processes in groups of their own, waits for them, and kills their descendants.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Sender;
use std::thread;

use rustix::io::Errno;
use rustix::process::{Signal, WaitId, WaitIdOptions, WaitOptions};

use super::Input;
use super::sandbox::open_log;
use super::user::User;
use crate::exec::runner::process;
use crate::exec::runner::process::{Backoff, pid_of};
use crate::exec::runner::protocol::{ProcessPlan, Program};

/// A process that ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exit {
    pub(super) pid: u32,
    /// The `wait(2)` status.
    pub(super) status: i32,
}

/// Starts the process of a plan whose sandbox is prepared, and reports its exit to `inputs`.
pub(super) fn start(plan: &ProcessPlan, user: &User, inputs: &Sender<Input>) -> io::Result<u32> {
    watch(spawn(plan, user)?, inputs)
}

/// Starts the process of a plan whose sandbox is prepared.
pub(super) fn spawn(plan: &ProcessPlan, user: &User) -> io::Result<Child> {
    let mut command = command(&plan.program, &plan.environment, &plan.directory);
    command.stdout(open_log(&plan.directory, "stdout", user)?);
    command.stderr(open_log(&plan.directory, "stderr", user)?);
    user.run_as(|| command.spawn())
}

/// Starts the command of a check; its output is discarded.
pub(super) fn start_probe(
    program: &Program,
    environment: &BTreeMap<String, String>,
    directory: &Path,
    user: &User,
    inputs: &Sender<Input>,
) -> io::Result<u32> {
    let mut command = command(program, environment, directory);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    watch(user.run_as(|| command.spawn())?, inputs)
}

fn command(program: &Program, environment: &BTreeMap<String, String>, directory: &Path) -> Command {
    let mut command = match program {
        Program::Shell(line) => {
            let mut command = Command::new("/bin/sh");
            command.arg0("sh").arg("-c").arg(line);
            command
        }
        Program::Exec(path, arguments) => {
            let mut command = Command::new(path);
            if let Some((name, rest)) = arguments.split_first() {
                command.arg0(name).args(rest);
            }
            command
        }
    };
    command.env_clear().envs(environment);
    command.current_dir(directory).stdin(Stdio::null()).process_group(0);
    command
}

/// Spawns a thread that waits for the child and reports its exit.
fn watch(mut child: Child, inputs: &Sender<Input>) -> io::Result<u32> {
    let (pid, inputs) = (child.id(), inputs.clone());
    thread::Builder::new().stack_size(64 << 10).spawn(move || {
        let status = child.wait().map_or(-1, ExitStatusExt::into_raw);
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
