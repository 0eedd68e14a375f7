//! The counters that the event loop keeps for the metrics.

use std::time::Duration;

use agent_protocol::message::{Instruction, MasterMessage};
use prost::Message as _;
use proto::mesos::v1;
use resources::task::{ExecutorName, StatusReason, TaskState, TaskStatus};

use crate::core::Core;
use crate::core::event::Event;
use crate::core::tasks::Phase;
use crate::core::tasks::event::{SupervisorEventKind, TaskEvent};
use crate::core::tasks::row::TaskName;
use crate::exec::fetch::FAILURE_PREFIX;
use crate::exec::runner::Runner;

/// Counts since the start of the process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    /// Orders that succeeded.
    pub(crate) orders_finished: u64,
    /// Orders that failed.
    pub(crate) orders_failed: u64,
    /// Checkpoint transactions.
    pub(crate) checkpoints: u64,
    /// Total time spent in checkpoint transactions.
    pub(crate) checkpoint_time: Duration,
    /// Registrations that a master answered.
    pub(crate) registrations: u64,
    /// Tasks that were launched.
    pub(crate) tasks_launched: u64,
    /// Tasks that ended, by their last state.
    pub(crate) tasks_ended: [u64; TaskState::ALL.len()],
    /// Executors that ended.
    pub(crate) executors_ended: u64,
    /// Tasks and executors that could not be started.
    pub(crate) launch_errors: u64,
    /// Status updates from executors; those for unknown tasks fail.
    pub(crate) statuses: Outcomes,
    /// Messages between frameworks and executors; those without a connected recipient fail.
    pub(crate) messages: Outcomes,
    /// Tasks and executors with URIs that started, or failed to fetch one.
    pub(crate) fetches: Outcomes,
    /// The time from the start of recovery until the agent was ready.
    pub(crate) recovery_time: Duration,
}

/// Counts of successes and failures.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outcomes {
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
}

impl Outcomes {
    fn record(&mut self, is_success: bool) {
        self.succeeded += u64::from(is_success);
        self.failed += u64::from(!is_success);
    }
}

impl Counters {
    /// Counts an event before the core handles it.
    pub(super) fn record(
        &mut self,
        event: &Event,
        core: &Core,
        runner: &Runner,
        is_registered: bool,
    ) {
        match event {
            Event::Tasks(events) => {
                events.iter().for_each(|event| self.record_task_event(event, core, is_registered))
            }
            Event::Received(
                _,
                MasterMessage::Instruct(Instruction::ExecutorMessage { executor, .. }),
            ) => self.messages.record(runner.has_stream(executor)),
            _ => {}
        }
    }

    fn record_task_event(&mut self, event: &TaskEvent, core: &Core, is_registered: bool) {
        match event {
            TaskEvent::FrameworkMessage(..) => self.messages.record(is_registered),
            TaskEvent::LaunchFailed(_, reason) => self.record_launch_error(reason),
            TaskEvent::Updated(executor, status) => self.record_status(executor, status, core),
            TaskEvent::SupervisorEvents(executor, events) => {
                for event in events {
                    if let SupervisorEventKind::Status(status) = &event.kind {
                        self.record_status(executor, status, core);
                    }
                }
            }
            TaskEvent::Subscribed { executor, .. }
                if core.executor_phase(executor) == Some(Phase::Starting) =>
            {
                let info = core.executor_row(executor).and_then(|row| row.info.as_ref());
                self.record_start(
                    info.and_then(|it| v1::ExecutorInfo::decode(it.wire.as_bytes()).ok()?.command),
                );
            }
            _ => {}
        }
    }

    fn record_status(&mut self, executor: &ExecutorName, status: &TaskStatus, core: &Core) {
        let (framework_id, task_id) = (executor.framework_id.clone(), status.task_id.clone());
        let task = core.task_row(&TaskName { framework_id, task_id });
        self.statuses.record(task.is_some());
        if status.reason == Some(StatusReason::ContainerLaunchFailed) {
            self.record_launch_error(status.message.as_deref().unwrap_or_default());
        } else if status.state == TaskState::Running && status.reason.is_none() {
            self.record_start(
                task.and_then(|it| v1::TaskInfo::decode(it.info.wire.as_bytes()).ok()?.command),
            );
        }
    }

    fn record_start(&mut self, command: Option<v1::CommandInfo>) {
        self.fetches.succeeded += u64::from(command.is_some_and(|it| !it.uris.is_empty()));
    }

    fn record_launch_error(&mut self, message: &str) {
        self.launch_errors += 1;
        self.fetches.failed += u64::from(message.starts_with(FAILURE_PREFIX));
    }

    /// Counts a task that ended in `state`.
    pub(crate) fn record_task_end(&mut self, state: TaskState) {
        let position = TaskState::ALL.iter().position(|known| *known == state);
        if let Some(count) = position.and_then(|position| self.tasks_ended.get_mut(position)) {
            *count += 1;
        }
    }
}
