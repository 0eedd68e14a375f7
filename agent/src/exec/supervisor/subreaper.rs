//! The keeper: a subreaper process between the supervisor and one task of a group, or a container.
//!
//! A daemon that leaves its process group and loses its parent is adopted by the nearest subreaper.
//! If that were the supervisor, the daemon could not be attributed to a task. The keeper adopts the
//! processes of one task only, reports the task's exit status, and stays until they are gone.
//!
//! A task is reported as terminated only after all its processes have exited. Without cgroups, a
//! daemon can still survive if it has left its session and cleared its environment, and the task's
//! supervisor is killed. A custom executor must clean up after its own tasks.

use std::io::{self, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Signal, WaitOptions};

use super::Input;
use super::process::{Exit, kill_descendants_except, signal_group};
use crate::exec::frame::{encode_frame, read_frame};
use crate::exec::isolation::enter::{self, Launch, Streams};
use crate::exec::isolation::runtime::Container;
use crate::exec::program::{HelperRole, SupervisorCommand};

/// Time for a keeper to start its task. Meanwhile the supervisor takes no orders.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The keeper's first message: the task's pid, or why it did not start. The second and last one
/// is the wait status.
type Started = Result<u32, String>;

/// Starts a process below a keeper. Returns the pids of the process and of the keeper, which the
/// caller must reap.
pub(super) fn start(
    launch: &Launch,
    container: Option<&Container>,
    streams: &Streams,
    inputs: &Sender<Input>,
) -> io::Result<(u32, u32)> {
    // The keeper stays in the supervisor's session.
    let program = SupervisorCommand::of_this_process();
    let (keeper, socket) =
        enter::spawn_helper(&program, HelperRole::Keep, &(launch, container), streams, false)?;
    socket.set_read_timeout(Some(START_TIMEOUT))?;
    let mut messages = BufReader::new(socket);
    let started: Option<Started> =
        read_frame(&mut messages).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                io::Error::other(format!("timed out after {START_TIMEOUT:?}"))
            }
            _ => error,
        })?;
    messages.get_ref().set_read_timeout(None)?;
    let started = started.ok_or_else(|| io::Error::other("its keeper process was killed"))?;
    let (pid, keeper_pid, inputs) =
        (started.map_err(io::Error::other)?, keeper.id(), inputs.clone());
    thread::Builder::new().stack_size(128 << 10).spawn(move || {
        // Without a status the keeper was killed, and the supervisor kills the task in turn.
        let status = read_frame(&mut messages).ok().flatten().unwrap_or(Signal::KILL.as_raw());
        // An error means that the supervisor is ending.
        let _ended = inputs.send(Input::Exited(Exit { pid, status }));
    })?;
    Ok((pid, keeper_pid))
}

/// Runs the keeper process.
pub(super) fn run_keeper(mut supervisor: UnixStream) -> io::Result<()> {
    let ((launch, container), streams): ((Launch, Option<Container>), Streams) =
        enter::receive(&mut supervisor)?;
    let started = match container {
        Some(container) => container.start(&launch, streams),
        None => launch
            .spawn(&SupervisorCommand::of_this_process(), streams)
            .and_then(|starting| Ok(starting.wait_until_started()?.id())),
    };
    let started: Started = started.map_err(|error| error.to_string());
    supervisor.write_all(&encode_frame(&started)?)?;
    let Ok(pid) = started else { return Ok(()) };
    let status = loop {
        match rustix::process::wait(WaitOptions::empty()) {
            Ok(Some((ended, status))) if ended.as_raw_pid().cast_unsigned() == pid => break status,
            // An adopted process has ended.
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    };
    let reported = supervisor.write_all(&encode_frame(&status.as_raw())?);
    if reported.is_err() {
        signal_group(pid, Signal::KILL);
        kill_descendants_except(&[]);
    }
    // The supervisor decides how much time the remaining processes get.
    while let Ok(_) | Err(Errno::INTR) = rustix::process::wait(WaitOptions::empty()) {}
    reported
}
