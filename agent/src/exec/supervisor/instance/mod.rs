//! The parts of the task state machine that only the instances of services use.
//!
//! The files are written first. The init steps then take the place of the task's command, one after
//! the other, so stops and limits apply to them in the same way. Sidecars start after the command
//! and stop after it. Each process has a cgroup of its own below the executor's.
//!
//! - `files.rs`: files and secrets
//! - `restart.rs`: restarts in place after a crash
//! - `sidecars.rs`: starts, restarts and stops sidecars
//!
//! With a container image, each init step and sidecar has its own root file system, processes and
//! `/dev/shm`. The volumes belong to the service's user, so one that runs as another user than that
//! or root usually cannot open them. A file of the service in an image is a mount, which can be
//! changed but not renamed.

pub(super) mod files;
pub(super) mod restart;
mod sidecars;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::mpsc::Sender;
use std::time::Instant;

use agent_protocol::message::StopNotice;
use resources::task::TaskState;

use self::sidecars::Sidecar;
use super::Input;
use super::exit_text::describe_exit;
use super::launch::{Launcher, Request};
use super::phase::{Phase, Running};
use super::prepare::Prepared;
use super::probe::start_command;
use super::process::Exit;
use super::sandbox::make_scratch;
use super::tasks::Task;
use crate::exec::isolation::limits::Allocation;
use crate::exec::logs;
use crate::exec::protocol::{Companion, EventKind};

/// The progress of a task's additional processes.
#[derive(Default)]
pub(super) struct Instance {
    /// The number of init steps that have succeeded.
    steps_done: usize,
    pub(super) sidecars: Vec<Sidecar>,
    /// The leader's reason for the stop.
    pub(super) notice: Option<StopNotice>,
    /// The cause of the stop command's failure.
    pub(super) stop_failure: Option<String>,
}

impl Task {
    /// Returns the running sidecars, and the command or init step.
    pub(super) fn processes(&self) -> impl Iterator<Item = &Running> {
        self.instance.sidecars.iter().flat_map(|it| &it.running).chain(self.phase.running())
    }

    pub(super) fn processes_mut(&mut self) -> impl Iterator<Item = &mut Running> {
        let sidecars = self.instance.sidecars.iter_mut().flat_map(|it| &mut it.running);
        sidecars.chain(self.phase.running_mut())
    }

    /// Ends the task without a status, and returns the processes that are left to kill.
    pub(super) fn take_processes(&mut self) -> impl Iterator<Item = Running> {
        let main = self.phase.leave(Phase::Ended).map(|(running, _)| running);
        self.instance.sidecars.drain(..).filter_map(|it| it.running).chain(main)
    }

    /// Does the work that precedes the first process of a prepared task.
    pub(super) fn set_up(&mut self, launcher: &mut Launcher) -> Result<(), String> {
        let Phase::Prepared(prepared) = &self.phase else { return Ok(()) };
        let (plan, extras) = (&self.plan.process, &self.plan.extras);
        if let Some(restarts) = &mut self.restarts {
            let reset = restarts.begin_run(plan, prepared);
            reset.map_err(|error| format!("cannot prepare the sandbox: {error}"))?;
        }
        let sidecars =
            extras.sidecars.iter().zip(prepared.companions.iter().skip(extras.init.len()));
        self.instance.sidecars = sidecars.map(|(plan, it)| Sidecar::new(plan, it)).collect();
        if self.plan.is_service {
            make_scratch(plan, prepared.user.owner())?;
        }
        if plan.extras.files.is_empty() && extras.init.is_empty() {
            return Ok(());
        }
        // The volumes get their owner first, because only an empty one takes that of the image.
        launcher.sandboxes.place_volumes(plan, prepared)?;
        launcher.files.write(plan, prepared.user.owner())
    }

    /// Returns the init step that runs or is next.
    fn step(&self) -> Option<&Companion> {
        self.plan.extras.init.get(self.instance.steps_done)
    }

    /// Starts the next init step and returns the task's status. Returns `None` after the last.
    pub(super) fn start_step(
        &mut self,
        launcher: &mut Launcher,
    ) -> Option<Result<EventKind, String>> {
        let (step, number) = (self.step()?, self.instance.steps_done);
        let Phase::Prepared(of_task) = &self.phase else { return None };
        let (prepared, of_task) = (of_task.companions.get(number)?, of_task.clone());
        let message = format!("running the init step '{}'", step.name);
        let started =
            start(launcher, &format!("init-{number}"), &self.plan.task_id, step, prepared);
        Some(started.map_err(|reason| self.describe_end(reason)).map(|running| {
            self.phase = Phase::Init(running, of_task);
            self.status(TaskState::Starting, None, Some(message))
        }))
    }

    /// Records the success of the current init step.
    pub(super) fn finish_step(&mut self, prepared: Prepared) {
        self.instance.steps_done += 1;
        self.phase = Phase::Prepared(prepared);
    }

    /// Completes the message of the final status.
    pub(super) fn describe_end(&self, text: String) -> String {
        match (self.step(), &self.instance.stop_failure) {
            (Some(step), _) => format!("Init step '{}': {text}", step.name),
            (None, Some(failure)) => format!("{text}; the stop command failed: {failure}"),
            (None, None) => text,
        }
    }

    /// Starts the stop command, for which the stop that has just begun then waits.
    pub(super) fn run_stop_command(&mut self, inputs: &Sender<Input>) {
        // The command and the server may need a sidecar in order to stop.
        self.processes().for_each(|it| it.process.entry.break_freeze());
        let Some(program) = &self.plan.extras.stop_command else { return };
        let Phase::Running(Running { process, stop: Some(stop), .. }) = &mut self.phase else {
            return;
        };
        let notice = self.instance.notice;
        let reason = notice.map(|it| it.reason).unwrap_or_default().as_str();
        let mut environment = BTreeMap::from([("HOLDFAST_STOP".to_owned(), reason.to_owned())]);
        environment
            .extend(notice.map(|it| ("HOLDFAST_INSTANCES".to_owned(), it.instances.to_string())));
        let (directory, entry) = (&self.plan.process.directory, &process.entry);
        let output = ["stdout", "stderr"].map(|name| logs::open(directory, name, &entry.user).ok());
        match start_command(program, &environment, entry, output, inputs) {
            Ok(pid) => stop.command = Some(pid),
            Err(error) => self.fail_stop_command(&error.to_string()),
        }
    }

    /// Continues the stop if this exit is that of the stop command.
    pub(super) fn on_stop_command_exit(&mut self, exit: &Exit) {
        let Some(Running { process, stop: Some(stop), .. }) = self.phase.running_mut() else {
            return;
        };
        if stop.command.take_if(|pid| *pid == exit.pid).is_none() {
            return;
        }
        let now = Instant::now();
        let is_late = stop.is_command_late(now);
        stop.advance(process, now);
        let is_killed = exit.status == rustix::process::Signal::KILL.as_raw();
        match exit.status {
            0 => {}
            -1 => self.fail_stop_command("it could not be started"),
            _ if is_killed && is_late => {
                self.fail_stop_command("it took over two thirds of the grace period")
            }
            // It has shut down the server, and the container has ended with that.
            _ if is_killed && stop.is_over => {}
            status => self.fail_stop_command(&describe_exit(status)),
        }
    }

    fn fail_stop_command(&mut self, reason: &str) {
        let text = format!("the stop command failed: {reason}");
        if let Some(Running { process, .. }) = self.phase.running() {
            let stderr = logs::open(&self.plan.process.directory, "stderr", &process.entry.user);
            // The final status has the text too.
            let _written = stderr.and_then(|mut file| writeln!(file, "holdfast: {text}"));
        }
        self.instance.stop_failure = Some(reason.to_owned());
    }
}

/// Starts an init step or a sidecar, within the limits of the executor.
fn start(
    launcher: &mut Launcher,
    name: &str,
    task_id: &str,
    plan: &Companion,
    prepared: &Prepared,
) -> Result<Running, String> {
    let process = launcher.start(Request {
        name,
        task_id: Some(&format!("{task_id}/{}", plan.name)),
        plan: &plan.process,
        allocation: &Allocation::default(),
        prepared: prepared.clone(),
    })?;
    Ok(Running::new(process, None))
}
