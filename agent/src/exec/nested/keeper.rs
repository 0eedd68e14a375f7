//! The keeper of a nested container: a subreaper between the agent and the command. It kills the
//! command when the task exits or the agent's connection closes, and reports the exit status after
//! it has killed what the command left behind.
//!
//! Its standard input is a socket. The agent sends the plan with the command's three descriptors,
//! and then one byte for each signal. The keeper answers with two lines of JSON: the command's pid
//! or why it did not start, and its exit.
//!
//! In a container image, a daemon that has left the command's process group runs until the task
//! ends.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, ExitCode};
use std::thread;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, pidfd_open, pidfd_send_signal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;

use crate::exec::frame::read_frame;
use crate::exec::isolation::enter;
use crate::exec::isolation::entry::{Entry, Exec};
use crate::exec::program::{HelperRole, Program, SupervisorCommand};
use crate::exec::protocol::JobOrder;
use crate::exec::system::master_files;
use crate::exec::system::process::{self, Backoff, pid_of};
use crate::exec::system::user::User;

const TASK_ENDED: &str = "the task has ended";

/// The job of a keeper.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) entry: Entry,
    /// The user to run as instead of the task's.
    pub(super) user: Option<String>,
    /// The users of other teams, whose uids that user must not have.
    #[serde(default)]
    pub(super) foreign_users: Vec<String>,
    /// For a team, the directories of a master, to which the command must have no rights.
    #[serde(default)]
    pub(super) master_dirs: Vec<std::path::PathBuf>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) program: Program,
    pub(super) has_terminal: bool,
}

/// The end of a nested container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Exit {
    /// The `wait(2)` status of the command.
    pub(crate) status: i32,
    /// The cause, if neither the command nor a client ended it.
    pub(crate) message: Option<String>,
}

impl Exit {
    pub(super) fn killed(message: &str) -> Self {
        Self { status: Signal::KILL.as_raw(), message: Some(message.to_owned()) }
    }
}

type Started = Result<u32, String>;

/// The agent's connection to a keeper whose command has started.
pub(super) struct Keeper {
    process: Child,
    messages: Lines<tokio::io::BufReader<OwnedReadHalf>>,
    orders: OwnedWriteHalf,
    command_pid: u32,
}

impl Keeper {
    pub(super) async fn start(plan: Plan, stdio: [OwnedFd; 3]) -> io::Result<Self> {
        let program = SupervisorCommand {
            arguments: vec!["nest".to_owned()],
            ..SupervisorCommand::current_exe()
        };
        let spawn = move || enter::spawn_helper(&program, HelperRole::Keep, &plan, &stdio, true);
        let (process, socket) = spawn_blocking(spawn).await??;
        socket.set_nonblocking(true)?;
        let (messages, orders) = tokio::net::UnixStream::from_std(socket)?.into_split();
        let mut messages = tokio::io::BufReader::new(messages).lines();
        let started: Option<Started> = parse(messages.next_line().await.ok().flatten());
        match started.unwrap_or_else(|| Err("its keeper process ended".to_owned())) {
            Ok(command_pid) => Ok(Self { process, messages, orders, command_pid }),
            Err(reason) => {
                reap(process).await;
                Err(io::Error::other(reason))
            }
        }
    }

    /// Forwards signals until the container has ended.
    pub(super) async fn run(mut self, mut signals: mpsc::Receiver<Signal>, kill: &Notify) -> Exit {
        let exit = loop {
            let signal = tokio::select! {
                message = self.messages.next_line() => break parse(message.ok().flatten()),
                Some(signal) = signals.recv() => signal,
                () = kill.notified() => Signal::KILL,
            };
            // A failure shows as the end of the messages.
            let _sent = self.orders.write_all(&signal.as_raw().to_le_bytes()[..1]).await;
        };
        let exit = exit.unwrap_or_else(|| {
            if let Some(group) = pid_of(self.command_pid) {
                let _gone = rustix::process::kill_process_group(group, Signal::KILL);
            }
            Exit::killed("the keeper process of the command was killed")
        });
        reap(self.process).await;
        exit
    }
}

async fn reap(mut process: Child) {
    let _status = spawn_blocking(move || process.wait()).await;
}

fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok([serde_json::to_vec(message)?, b"\n".to_vec()].concat())
}

fn parse<T: DeserializeOwned>(line: Option<String>) -> Option<T> {
    serde_json::from_str(&line?).ok()
}

/// Runs the keeper of a nested container. This implements the hidden `nest` subcommand.
pub fn keep_nested() -> ExitCode {
    let kept = keep();
    kill_descendants();
    // The keeper's output is discarded; the agent detects the exit.
    if kept.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn keep() -> io::Result<()> {
    process::set_name(c"hf-nested");
    close_fds::set_fds_cloexec_threadsafe(3, &[]);
    crate::exec::isolation::rlimits::reset_open_files()?;
    // A signal to the agent's process group must not end the keeper before it has cleaned up.
    rustix::process::setsid()?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let mut agent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let _role: Option<JobOrder> = read_frame(&mut agent)?;
    let (plan, stdio): (Plan, _) = enter::receive(&mut agent)?;
    let orders = BufReader::new(agent.try_clone()?);
    let entry = plan.entry.clone();
    let (task, pid) = match start(plan, stdio) {
        Ok(started) => started,
        Err(error) => return agent.write_all(&line(&Started::Err(error.to_string()))?),
    };
    agent.write_all(&line(&Started::Ok(pid.as_raw_pid().cast_unsigned()))?)?;
    // Unlike a pid, this cannot come to mean another process after the command is reaped.
    let command = pidfd_open(pid, PidfdFlags::empty())?;
    let same_command = command.try_clone()?;
    thread::Builder::new().spawn(move || {
        let numbers = orders.bytes().map_while(Result::ok);
        let signals = numbers.filter_map(|number| Signal::from_named_raw(number.into()));
        for signal in signals.chain([Signal::KILL]) {
            let _exited = pidfd_send_signal(&command, signal);
        }
    })?;
    thread::Builder::new().spawn(move || {
        while poll(&mut [PollFd::new(&task, PollFlags::IN)], None) == Err(Errno::INTR) {}
        let _exited = pidfd_send_signal(&same_command, Signal::KILL);
    })?;
    let status = loop {
        match rustix::process::wait(WaitOptions::empty()) {
            Ok(Some((ended, status))) if ended == pid => break status.as_raw(),
            // An adopted process has ended.
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    };
    // In a pid namespace the task's init process adopts orphans, so only their group finds them.
    let _empty = rustix::process::kill_process_group(pid, Signal::KILL);
    kill_descendants();
    let is_with_task = status == Signal::KILL.as_raw() && !entry.is_running();
    let message = is_with_task.then(|| format!("the command was killed because {TASK_ENDED}"));
    agent.write_all(&line(&Exit { status, message })?)
}

/// Starts the command. Returns a descriptor that becomes readable when the task exits, and the pid.
fn start(plan: Plan, stdio: [OwnedFd; 3]) -> io::Result<(OwnedFd, Pid)> {
    let Plan { entry, user, foreign_users, master_dirs, environment, program, has_terminal } = plan;
    let invalid_pid = || io::Error::other("invalid pid");
    let task = pidfd_open(pid_of(entry.pid).ok_or_else(invalid_pid)?, PidfdFlags::empty());
    // Checked after the descriptor is open, in case the pid was reused.
    if !entry.is_running() {
        return Err(io::Error::other(TASK_ENDED));
    }
    let task = task?;
    let image = entry.image_root();
    let user = user.map(|name| User::resolve(Some(&name), image.as_deref()));
    let user = user.transpose().map_err(io::Error::other)?;
    // The task may have started before its role had a team. The command can enter any host path
    // that the task has, so another user counts as one that sees the host.
    let sees_host = image.is_none() || user.is_some();
    master_files::check(user.as_ref().unwrap_or(&entry.user), &master_dirs, sees_host)
        .map_err(io::Error::other)?;
    if let Some(user) = &user {
        user.check_not_among(&foreign_users).map_err(io::Error::other)?;
        let uid = Some(user.owner().uid);
        stdio.iter().try_for_each(|fd| std::os::unix::fs::fchown(fd, uid, None))?;
    }
    let exec = Exec { program, environment, user, has_terminal };
    let starting = entry.spawn(&SupervisorCommand::current_exe(), exec, stdio);
    let child = starting.and_then(enter::Starting::wait_until_started)?;
    Ok((task, pid_of(child.id()).ok_or_else(invalid_pid)?))
}

/// Kills all descendants and returns when they are gone. As a subreaper, this process has a child
/// for as long as it has a descendant.
fn kill_descendants() {
    let mut backoff = Backoff::default();
    loop {
        match rustix::process::wait(WaitOptions::NOHANG) {
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Ok(None) => {
                let family = process::with_descendants(&process::table(), vec![std::process::id()]);
                family.into_iter().skip(1).for_each(process::kill);
                backoff.wait();
            }
            Err(_) => return,
        }
    }
}
