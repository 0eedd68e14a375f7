//! Starts a command in isolation. Code between `fork` and `exec` would need `unsafe`, so a helper
//! process isolates itself and then replaces itself with the command.
//!
//! The helper is the supervisor's program. It receives its standard streams and a [`Launch`] on a
//! socket, which closes at the `exec`; if it fails before, it sends the reason.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::capabilities::{Capabilities, restrict_privileges};
use super::cgroup::Cgroup;
use super::mounts::{self, Namespace};
use super::rlimits::Rlimit;
use crate::exec::frame::{encode_frame, read_frame};
use crate::exec::program::{HelperRole, Program, SupervisorCommand};
use crate::exec::system::process;
use crate::exec::system::user::User;

/// Standard input, output and error.
pub(crate) type Streams = [OwnedFd; 3];

/// A command with its isolation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) program: Program,
    /// The complete environment.
    pub(crate) environment: BTreeMap<String, String>,
    /// The working directory, as the command sees it.
    pub(crate) directory: PathBuf,
    pub(crate) user: User,
    pub(crate) cgroup: Option<Cgroup>,
    pub(crate) rlimits: Vec<Rlimit>,
    pub(crate) capabilities: Capabilities,
    pub(crate) view: View,
    /// Whether the command leads a session, with its standard input as the terminal.
    pub(crate) has_terminal: bool,
}

/// The namespaces of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum View {
    /// Those of its parent.
    Inherited,
    /// A new mount namespace.
    New(Namespace),
    /// Those of a running process.
    Joined { pid: u32, started: u64, is_container: bool },
}

/// A command that may not have started yet.
#[derive(Debug)]
pub(crate) struct Starting {
    child: Child,
    helper: Option<UnixStream>,
}

impl Starting {
    /// Waits until the command runs, which in a frozen task is after the thaw.
    pub(crate) fn wait_until_started(mut self) -> io::Result<Child> {
        let Some(helper) = &mut self.helper else { return Ok(self.child) };
        let Ok(Some(reason)) = read_frame::<String>(helper) else { return Ok(self.child) };
        self.child.wait()?;
        Err(io::Error::other(reason))
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Launch {
    /// Starts the command as the leader of a process group.
    pub(crate) fn spawn(
        &self,
        helper: &SupervisorCommand,
        streams: Streams,
    ) -> io::Result<Starting> {
        let is_plain = self.cgroup.is_none() && self.rlimits.is_empty() && !self.has_terminal;
        if is_plain && self.view == View::Inherited && self.capabilities.set().is_empty() {
            let mut command = self.command(streams)?;
            let child = self.user.run_as(|| command.process_group(0).spawn())?;
            return Ok(Starting { child, helper: None });
        }
        let spawn = || spawn_helper(helper, HelperRole::Enter, self, &streams, self.has_terminal);
        let (child, socket) = match self.view {
            // A process cannot change its pid namespace, only that of its future children.
            View::Joined { pid, started, is_container: true } => super::on_own_thread(|| {
                let namespace = open_namespace(pid, started, "pid")?;
                rustix::thread::move_into_link_name_space(namespace.as_fd(), None)?;
                spawn()
            }),
            View::Inherited | View::New(_) | View::Joined { .. } => spawn(),
        }?;
        Ok(Starting { child, helper: Some(socket) })
    }

    fn command(&self, [stdin, stdout, stderr]: Streams) -> io::Result<Command> {
        let mut command = match &self.program {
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
            Program::Entrypoint(_) => return Err(io::Error::other("the command has no value")),
        };
        command.env_clear().envs(&self.environment).current_dir(&self.directory);
        command.stdin(stdin).stdout(stdout).stderr(stderr);
        Ok(command)
    }

    /// Isolates the calling thread, whose state the process has after `exec`.
    fn isolate(&self, streams: &Streams) -> io::Result<()> {
        if self.has_terminal {
            rustix::process::ioctl_tiocsctty(&streams[0])?;
        }
        self.cgroup.as_ref().map_or(Ok(()), Cgroup::join)?;
        match &self.view {
            View::Inherited => {}
            View::New(namespace) => namespace.enter()?,
            &View::Joined { pid, started, is_container } => {
                let mount_namespace = open_namespace(pid, started, "mnt")?;
                // The restriction goes with the task's mounts; see `Namespace::enter`.
                let status = std::fs::read(format!("/proc/{pid}/status"))?;
                if status.split(|byte| *byte == b'\n').any(|line| line == b"NoNewPrivs:\t1") {
                    rustix::thread::set_no_new_privs(true)?;
                }
                if is_container {
                    for name in ["ipc", "uts", "cgroup"] {
                        let namespace = open_namespace(pid, started, name)?;
                        rustix::thread::move_into_link_name_space(namespace.as_fd(), None)?;
                    }
                    restrict_privileges(self.capabilities)?;
                }
                mounts::join(&mount_namespace)?;
            }
        }
        self.rlimits.iter().try_for_each(|limit| limit.apply())?;
        self.capabilities.switch_to(&self.user)
    }
}

/// Opens a namespace of a process, unless its pid has been reused.
pub(super) fn open_namespace(pid: u32, started: u64, name: &str) -> io::Result<File> {
    let opened = File::open(format!("/proc/{pid}/ns/{name}"));
    if process::start_time(pid) != Some(started) || !process::is_alive(pid) {
        return Err(io::Error::other("the task has ended"));
    }
    opened
}

/// Starts the supervisor's program in the given role, and sends it the streams and the message.
pub(crate) fn spawn_helper(
    program: &SupervisorCommand,
    role: HelperRole,
    message: &impl Serialize,
    streams: &Streams,
    leads_session: bool,
) -> io::Result<(Child, UnixStream)> {
    let (mut socket, helper_end) = UnixStream::pair()?;
    let mut command = Command::new(&program.path);
    command.arg0("holdfast").args(&program.arguments).stdin(OwnedFd::from(helper_end));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    // Otherwise the allocator clears two huge pages before `main`, for each command check.
    command.env("MIMALLOC_ALLOW_THP", "0");
    if !leads_session {
        // The program starts a session unless it leads a process group.
        command.process_group(0);
    }
    let mut child = command.spawn()?;
    drop(command);
    let mut send = || {
        socket.write_all(&encode_frame(&role)?)?;
        let descriptors = streams.each_ref().map(OwnedFd::as_fd);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        rustix::net::sendmsg(&socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
        socket.write_all(&encode_frame(message)?)
    };
    if let Err(error) = send() {
        child.kill()?;
        child.wait()?;
        return Err(error);
    }
    Ok((child, socket))
}

/// Receives what [`spawn_helper`] sends after the role.
pub(crate) fn receive<T: DeserializeOwned>(socket: &mut UnixStream) -> io::Result<(T, Streams)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let (mut control, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
    let flags = RecvFlags::CMSG_CLOEXEC;
    rustix::net::recvmsg(&*socket, &mut [IoSliceMut::new(&mut byte)], &mut control, flags)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            descriptors.extend(received);
        }
    }
    let incomplete = || io::Error::other("the helper's instructions are incomplete");
    let streams = Streams::try_from(descriptors).map_err(|_| incomplete())?;
    Ok((read_frame(socket)?.ok_or_else(incomplete)?, streams))
}

/// Runs the helper. Returns only if the command cannot be started.
pub(crate) fn run_helper(mut socket: UnixStream) -> io::Result<()> {
    let (launch, streams): (Launch, Streams) = receive(&mut socket)?;
    let error = match launch.isolate(&streams).and_then(|()| launch.command(streams)) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    };
    socket.write_all(&encode_frame(&error.to_string())?)?;
    Err(error)
}
