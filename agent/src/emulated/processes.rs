//! The executors of an emulated agent in a simulation. They take time to end and outlive the
//! agent's process, as real supervisors do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::message::MemberCommand;
use resources::resource::Resource;
use resources::task::{ExecutorName, TaskInfo, TaskState, TaskStatus};
use resources::types::id::TaskId;
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use super::status;
use crate::core::tasks::event::{
    ExecutorRecovery, RunnerAction, SupervisorEvent, SupervisorEventKind, TaskEvent,
};
use crate::core::tasks::row::{Crash, CrashOutcome};

/// The simulated executors and tasks of one machine.
pub trait Processes: Send + Sync + 'static {
    /// The machine's wall clock.
    fn now(&self) -> Timestamp;
    /// Starts tasks, and their executor with `resources` unless it is already running.
    fn start(&self, executor: &ExecutorName, resources: &[Resource], tasks: &[TaskInfo]);
    /// Asks one task, or all tasks of the executor, to end.
    fn terminate(&self, executor: &ExecutorName, task: Option<&TaskId>);
    /// Restarts or ends the executor's task, if it still waits after the crash with this number.
    fn resolve_crash(&self, executor: &ExecutorName, number: u32, restarts: bool);
    /// Starts a `members` command in the executor's task.
    fn run_member_command(&self, executor: &ExecutorName, command: &MemberCommand);
    /// Ends the executor and its tasks at once.
    fn destroy(&self, executor: &ExecutorName);
    /// Returns the executor's events so far, or `None` if it was lost in a reboot.
    fn history(&self, executor: &ExecutorName) -> Option<Vec<ProcessEvent>>;
    /// Time until the next process ends or becomes healthy, if any is going to.
    fn next_event(&self) -> Option<Duration>;
}

/// One entry in the history of a simulated executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessEvent {
    /// The executor took over these tasks.
    Accepted(Vec<TaskId>),
    /// A task reached this state.
    Task(TaskId, TaskState),
    /// A running task passed its health check.
    Healthy(TaskId),
    /// A running task has new results of its other checks, as an encoded `TaskStatus`.
    Checked(TaskId, RawMessage),
    /// An instance had the crash with this number, and waits for the agent's decision.
    Crashed(TaskId, u32),
    /// The executor exited. Always the last entry.
    Ended,
}

/// Translates between the core and [`Processes`], in place of the real runner.
pub(super) struct Runner {
    pub(super) processes: Arc<dyn Processes>,
    /// The executors that this run of the agent knows, and how many of their events it has seen.
    seen: BTreeMap<ExecutorName, u64>,
}

impl Runner {
    pub(super) fn new(processes: Arc<dyn Processes>) -> Self {
        Self { processes, seen: BTreeMap::new() }
    }

    /// Executes a request of the core, and returns its immediate results.
    pub(super) fn run(&mut self, run: RunnerAction) -> Vec<TaskEvent> {
        let mut recovered = None;
        match run {
            RunnerAction::Launch(launch) => {
                let resources = launch.row.info.as_ref().map(|info| &info.resources[..]);
                self.processes.start(&launch.name, resources.unwrap_or_default(), &launch.tasks);
                self.seen.insert(launch.name, 0);
            }
            RunnerAction::Recover(name, _, seen) => {
                let exists = self.processes.history(&name).is_some();
                self.seen.insert(name.clone(), seen);
                let recovery =
                    if exists { ExecutorRecovery::Alive } else { ExecutorRecovery::Vanished };
                recovered = Some(TaskEvent::ExecutorRecovery(name, recovery));
            }
            RunnerAction::Add { executor, tasks, .. } => {
                self.processes.start(&executor, &[], &tasks)
            }
            RunnerAction::Kill(name, task_id, ..) => {
                self.processes.terminate(&name, Some(&task_id))
            }
            RunnerAction::ResolveCrash(name, number, outcome) => {
                self.processes.resolve_crash(&name, number, outcome == CrashOutcome::Restart);
            }
            RunnerAction::ShutDown(name) => self.processes.terminate(&name, None),
            RunnerAction::Destroy(name) => self.processes.destroy(&name),
            RunnerAction::RunMemberCommand(name, command) => {
                self.processes.run_member_command(&name, &command);
            }
            // There are no custom executors.
            RunnerAction::ExecutorCommand(..) | RunnerAction::Retired => {}
        }
        self.poll_events().into_iter().chain(recovered).collect()
    }

    /// Returns the events that the core has not seen yet.
    pub(super) fn poll_events(&mut self) -> Vec<TaskEvent> {
        let (mut events, now) = (Vec::new(), self.processes.now());
        self.seen.retain(|name, seen| {
            let Some(history) = self.processes.history(name) else { return false };
            let has_ended = history.last() == Some(&ProcessEvent::Ended);
            let unseen = (1..).zip(history).filter(|(number, _)| number > seen);
            let new_events: Vec<SupervisorEvent> = unseen
                .map(|(number, event)| SupervisorEvent { number, kind: event_kind(event, now) })
                .collect();
            if let Some(last) = new_events.last() {
                *seen = last.number;
                events.push(TaskEvent::SupervisorEvents(name.clone(), new_events));
            }
            !has_ended
        });
        events
    }
}

fn event_kind(event: ProcessEvent, now: Timestamp) -> SupervisorEventKind {
    match event {
        ProcessEvent::Accepted(task_ids) => SupervisorEventKind::Accepted(task_ids),
        ProcessEvent::Task(task_id, state) => {
            SupervisorEventKind::Status(Box::new(status(task_id, state, now)))
        }
        ProcessEvent::Healthy(task_id) => {
            let running = status(task_id, TaskState::Running, now);
            SupervisorEventKind::Status(Box::new(TaskStatus { healthy: Some(true), ..running }))
        }
        ProcessEvent::Checked(task_id, wire) => {
            let running = status(task_id, TaskState::Running, now);
            SupervisorEventKind::Status(Box::new(TaskStatus { wire, ..running }))
        }
        ProcessEvent::Crashed(task_id, number) => {
            let killing = Box::new(status(task_id, TaskState::Killing, now));
            SupervisorEventKind::Crashed(killing, Crash { number, failures: number })
        }
        ProcessEvent::Ended => SupervisorEventKind::Ended(0),
    }
}
