//! Helper processes for work that must end even if the agent dies or hangs: a freeze with a
//! deadline, and a tool that must not outlive the agent. Both run the supervisor's program.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};

use super::frame::{encode_frame, read_frame};
use super::isolation::enter::{Streams, receive, spawn_helper};
use super::isolation::entry::Entry;
use super::isolation::freeze::Frozen;
use super::program::{HelperRole, SupervisorCommand};

#[derive(Serialize, Deserialize)]
enum HelperPlan {
    Pause { entries: Vec<Entry>, limit: Duration },
    Run { tool: Tool, parent: u32 },
}

/// A program with its complete environment, which may hold secrets.
#[derive(Serialize, Deserialize)]
pub(crate) struct Tool {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) directory: PathBuf,
}

/// The reason why tasks were not frozen for the whole of some work.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Interruption {
    Deadline,
    /// A task ended or could not be frozen, for this reason.
    Task(String),
}

pub(crate) fn null() -> io::Result<OwnedFd> {
    Ok(File::options().read(true).write(true).open("/dev/null")?.into())
}

impl Tool {
    /// Starts the tool as the leader of a process group. It gets SIGTERM when the calling thread
    /// ends.
    pub(crate) fn spawn(self, helper: &SupervisorCommand, streams: Streams) -> io::Result<Child> {
        let plan = HelperPlan::Run { tool: self, parent: std::process::id() };
        let (mut child, mut socket) =
            spawn_helper(helper, HelperRole::Help, &plan, &streams, false)?;
        let Ok(Some(reason)) = read_frame::<String>(&mut socket) else { return Ok(child) };
        child.wait()?;
        Err(io::Error::other(reason))
    }

    fn exec(self, [stdin, stdout, stderr]: Streams) -> io::Error {
        // If memory runs out, the kernel should end the tool and not a task.
        let _unsupported = fs::write("/proc/self/oom_score_adj", "1000");
        close_fds::set_fds_cloexec_threadsafe(3, &[]);
        let mut command = Command::new(self.program);
        command.args(self.arguments).env_clear().envs(self.environment);
        command.current_dir(self.directory).stdin(stdin).stdout(stdout).stderr(stderr).exec()
    }
}

/// Runs `work` while the processes are frozen, and returns the length of the pause. They are thawed
/// after `limit`, whether or not the work is done.
pub(crate) fn while_paused(
    helper: &SupervisorCommand,
    entries: &[Entry],
    limit: Duration,
    work: impl FnOnce(),
) -> io::Result<Result<Duration, Interruption>> {
    let plan = HelperPlan::Pause { entries: entries.to_vec(), limit };
    let streams = [null()?, null()?, null()?];
    let (mut child, mut socket) = spawn_helper(helper, HelperRole::Help, &plan, &streams, false)?;
    // The helper answers after the freeze and after the thaw.
    let mut answer = read_frame::<Result<Duration, Interruption>>(&mut socket);
    if matches!(answer, Ok(Some(Ok(_)))) {
        work();
        answer = socket.shutdown(Shutdown::Write).and_then(|()| read_frame(&mut socket));
    }
    drop(socket);
    child.wait()?;
    // In case the helper was killed.
    for entry in entries {
        entry.thaw_unless_held();
    }
    answer?.ok_or_else(|| io::Error::other("the process that freezes the task was killed"))
}

/// Runs a helper, whose socket leads to the agent.
pub(super) fn run(mut agent: UnixStream) -> io::Result<()> {
    let answer = match receive(&mut agent)? {
        (HelperPlan::Pause { entries, limit }, _) => {
            let paused = pause(&mut agent, &entries, limit);
            encode_frame(&paused.map_err(|error| match error.kind() {
                io::ErrorKind::TimedOut => Interruption::Deadline,
                _ => Interruption::Task(error.to_string()),
            }))
        }
        (HelperPlan::Run { tool, parent }, streams) => {
            set_parent_process_death_signal(Some(Signal::TERM))?;
            // The signal is not sent if the agent has died already.
            if parent_id() != parent {
                return Ok(());
            }
            encode_frame(&tool.exec(streams).to_string())
        }
    };
    agent.write_all(&answer?)
}

fn pause(agent: &mut UnixStream, entries: &[Entry], limit: Duration) -> io::Result<Duration> {
    let started_at = Instant::now();
    let frozen = entries.iter().map(|entry| entry.freeze_by(started_at + limit));
    let frozen = frozen.collect::<io::Result<Vec<_>>>()?;
    agent.write_all(&encode_frame(&Ok::<_, Interruption>(started_at.elapsed()))?)?;
    let left = Timespec::try_from(limit.saturating_sub(started_at.elapsed()));
    let left = left.map_err(io::Error::other)?;
    let is_done = poll(&mut [PollFd::new(&*agent, PollFlags::IN)], Some(&left))? > 0;
    let is_intact = frozen.iter().all(Frozen::is_intact);
    drop(frozen);
    match started_at.elapsed() {
        _ if !is_intact => Err(io::Error::other("the task was stopped during the capture")),
        time if is_done && time <= limit => Ok(time),
        _ => Err(io::ErrorKind::TimedOut.into()),
    }
}
