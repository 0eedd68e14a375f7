//! Stops the processes of one task or custom executor. Every stop goes through [`Stop`].
//!
//! The task is thawed, and its stop command runs if it has one. Then its main process gets the stop
//! signal. Without an image, so does its process group, as in Mesos. Any other process gets the
//! signal once no process is left that could stop it in order. The stop lasts until all have exited
//! or the grace period is over.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use procfs::process::Stat;
use rustix::process::Signal;

use super::launch::Process;
use super::process::signal_group;
use crate::exec::isolation::entry::Confinement;
use crate::exec::system::process;

/// Bounds of the time between looks at the processes.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A pid with its start time, which tells it from a later process with that pid.
type Identity = (u32, u64);

/// A stop in progress.
pub(super) struct Stop {
    pub(super) kill_at: Option<Instant>,
    /// The pid of the stop command while it runs, and the time at which it is killed.
    pub(super) command: Option<u32>,
    command_until: Option<Instant>,
    look_at: Instant,
    pause: Duration,
    /// The process that runs the command, once it has been seen.
    main: Option<u32>,
    /// The processes whose turn has come, and those of them that have got the signal.
    due: BTreeSet<Identity>,
    signalled: BTreeSet<Identity>,
    /// Whether all processes have exited, or the grace period has ended.
    pub(super) is_over: bool,
}

impl Stop {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            kill_at: None,
            command: None,
            command_until: None,
            look_at: now,
            pause: PAUSE_MIN,
            main: None,
            due: BTreeSet::new(),
            signalled: BTreeSet::new(),
            is_over: false,
        }
    }

    /// Sets the grace period. A repeated stop can only shorten it.
    pub(super) fn limit(&mut self, now: Instant, grace: Duration) {
        self.kill_at = self.kill_at.into_iter().chain(now.checked_add(grace)).min();
        // A stop command that hangs must leave time for a clean exit.
        let until = now.checked_add(grace / 3 * 2);
        self.command_until = self.command_until.into_iter().chain(until).min();
    }

    pub(super) fn is_command_late(&self, now: Instant) -> bool {
        self.command_until.is_some_and(|at| at <= now)
    }

    /// Returns the time for the next call of [`Self::advance`].
    pub(super) fn deadline(&self) -> Instant {
        self.kill_at.filter(|_| !self.is_over).map_or(self.look_at, |at| at.min(self.look_at))
    }

    /// Signals the processes whose turn has come, and kills all after the grace period.
    pub(super) fn advance(&mut self, task: &Process, now: Instant) {
        // Each time, because an export may freeze a task that is already stopping.
        task.entry.break_freeze();
        let init = task.has_init.then_some(task.entry.pid);
        let mut members = members(task);
        members.retain(|pid, _| Some(*pid) != init);
        let is_first = self.main.is_none();
        let of_init = || members.iter().filter(|(_, it)| Some(parent(it)) == init);
        self.main = self.main.or_else(|| match init {
            // Its other children are orphans, which are younger.
            Some(_) => of_init().min_by_key(|(_, it)| it.starttime).map(|(pid, _)| *pid),
            None => Some(task.entry.pid),
        });
        let has_zombies = of_init().any(|(_, it)| !process::can_run(it));
        members.retain(|_, it| process::can_run(it));
        let has_main = self.main.is_some_and(|main| members.contains_key(&main));
        if let Some(init) = init.filter(|_| task.entry.is_running()) {
            // Init exits with the main process, and the kernel then kills the whole container. So
            // it is suspended, except to reap a daemon for which the main process may be waiting.
            let may_run = members.is_empty() || (has_main && has_zombies && !is_first);
            process::signal(init, if may_run { Signal::CONT } else { Signal::STOP });
        }
        match self.command {
            Some(pid) if self.is_command_late(now) => signal_group(pid, Signal::KILL),
            Some(_) => {}
            None => {
                let is_group =
                    self.due.is_empty() && task.entry.confinement != Confinement::Container;
                self.signal(&members, task.stop_signal, is_group.then_some(task.entry.pid));
            }
        }
        let is_late = self.kill_at.is_some_and(|at| at <= now);
        if is_late {
            task.kill();
        }
        self.is_over = is_late || (members.is_empty() && self.command.is_none());
        self.look_at = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    fn signal(&mut self, members: &BTreeMap<u32, Stat>, signal: Signal, group: Option<u32>) {
        let main = self.main.and_then(|main| members.get(&main));
        let is_in_group = |it: &Stat| Some(it.pgrp.cast_unsigned()) == group;
        let is_orphan = |it: &Stat| main.is_none() && !members.contains_key(&parent(it));
        let others = members.values().filter(|it| is_in_group(it) || is_orphan(it));
        let mut next: Vec<&Stat> = others.chain(main).collect();
        while let Some(it) = next.pop() {
            let (pid, _) = identity(it);
            if self.due.insert(identity(it)) && (ignores(it, signal) || is_plain_shell(pid)) {
                next.extend(members.values().filter(|child| parent(child) == pid));
            }
        }
        let waiting = members.values().filter(|it| self.due.contains(&identity(it)));
        let waiting = waiting.filter(|it| !self.signalled.contains(&identity(it)));
        let is_main = |it: &Stat| Some(identity(it).0) == self.main;
        // In `server | tee log`, the end of `tee` would kill the server with SIGPIPE.
        let (readers, ready): (Vec<&Stat>, Vec<&Stat>) =
            waiting.partition(|it| !is_main(it) && reads_output(identity(it).0, members));
        // One call for the whole group also reaches a child that was forked just now.
        let group = group.filter(|_| readers.is_empty());
        group.into_iter().for_each(|group| signal_group(group, signal));
        for it in ready {
            self.signalled.insert(identity(it));
            if group.is_none() || !is_in_group(it) {
                // A shell makes its background jobs ignore SIGINT and SIGQUIT.
                let signal =
                    if ignores(it, signal) && !is_main(it) { Signal::TERM } else { signal };
                process::signal(identity(it).0, signal);
            }
        }
    }
}

/// Lists the processes of a task, which are all those below its subreaper.
fn members(task: &Process) -> BTreeMap<u32, Stat> {
    let subreaper = task.keeper.unwrap_or_else(std::process::id);
    let family = process::with_descendants(&process::table(), vec![subreaper]);
    family.into_iter().skip(1).filter_map(|pid| Some((pid, process::stat(pid)?))).collect()
}

fn identity(process: &Stat) -> Identity {
    (process.pid.cast_unsigned(), process.starttime)
}

fn parent(process: &Stat) -> u32 {
    process.ppid.cast_unsigned()
}

fn ignores(process: &Stat, signal: Signal) -> bool {
    (process.sigignore >> (signal.as_raw() - 1)) & 1 == 1
}

/// Returns whether a process is `sh -c` with a script that sets no trap. It passes no signal on,
/// and after SIGINT it even goes on waiting for its command.
fn is_plain_shell(pid: u32) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut arguments = line.split('\0');
    arguments.next().is_some_and(|name| name.ends_with("sh"))
        && arguments.any(|it| it == "-c")
        && !line.split(|c: char| !c.is_alphanumeric()).any(|word| word == "trap")
}

/// Returns whether the standard input of a process is the output of another member.
fn reads_output(pid: u32, members: &BTreeMap<u32, Stat>) -> bool {
    let pipe = |pid: u32, descriptor: u8| -> Option<PathBuf> {
        let target = fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).ok()?;
        target.to_str()?.starts_with("pipe:").then_some(target)
    };
    let input = pipe(pid, 0);
    let writes =
        |other: &u32| *other != pid && (pipe(*other, 1) == input || pipe(*other, 2) == input);
    input.is_some() && members.keys().any(writes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_command_leaves_a_third_of_the_shortest_grace_period() {
        let (now, seconds) = (Instant::now(), Duration::from_secs);
        let mut stop = Stop::new(now);
        for (grace, limit) in [(30, 20), (60, 20), (9, 6)] {
            stop.limit(now, seconds(grace));
            assert!(!stop.is_command_late(now + seconds(limit - 1)));
            assert!(stop.is_command_late(now + seconds(limit)));
        }
    }
}
