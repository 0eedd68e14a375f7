//! The inputs and outputs of the task state machine.

use std::fmt;
use std::time::Duration;

use agent_protocol::message::{MemberCommand, StopNotice};
use agent_protocol::transfer::Scheme;
use resources::resource::Resource;
use resources::task::{ExecutorName, StatusReason, TaskInfo, TaskState, TaskStatus};
use resources::types::id::{ExecutorId, FrameworkId, Seq, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use super::row::{
    Crash, CrashOutcome, ExecutorKind, ExecutorRow, FrameworkRow, FrameworkTraits, StatusRow,
    TaskName, TaskRow,
};

/// The current time, supplied by the driver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clock {
    /// Monotonic time since process start.
    pub elapsed: Duration,
    /// Wall-clock time, used only for timestamps.
    pub wall: Timestamp,
}

/// The executor settings and the per-process nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Whether tasks resolve the names of services.
    pub resolves_names: bool,
    /// A random number that makes container ids and status UUIDs unique.
    pub nonce: u64,
    /// The protocol of the agent's port.
    pub scheme: Scheme,
    /// Time for a new executor to subscribe.
    pub registration_timeout: Duration,
    /// Time for an executor to resubscribe after an agent restart.
    pub reregistration_timeout: Duration,
    /// Time between asking an executor to shut down and killing it.
    pub shutdown_grace: Duration,
    /// Time without an answer from a leader after which crashed instances restart in place.
    pub leader_timeout: Duration,
    /// Whether to kill the executors of earlier runs.
    pub is_cleanup: bool,
}

/// The fields that the core needs from a launch. The core does not decode protobuf, so the driver
/// sends these before the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaunchFacts {
    pub traits: FrameworkTraits,
    pub kind: ExecutorKind,
    /// The executor's shutdown grace period.
    pub shutdown_grace: Option<Duration>,
}

/// An event about tasks or executors.
#[derive(Debug, Clone)]
pub enum TaskEvent {
    /// Advances the clock.
    Tick(Clock),
    /// The decoded facts of the launch with this sequence number.
    LaunchDescribed(Seq, LaunchFacts),
    /// The decoded traits of this framework's next update.
    FrameworkDescribed(FrameworkId, FrameworkTraits),
    /// The executor could not be started; nothing of it runs.
    LaunchFailed(ExecutorName, String),
    /// Events from a supervisor's log, in order.
    SupervisorEvents(ExecutorName, Vec<SupervisorEvent>),
    /// The result of recovering an executor. Its logged events were delivered first.
    ExecutorRecovery(ExecutorName, ExecutorRecovery),
    /// A supervisor exited without logging a final event.
    SupervisorLost(ExecutorName),
    /// A custom executor opened its stream.
    Subscribed {
        executor: ExecutorName,
        /// The unacknowledged tasks that it knows.
        tasks: Vec<TaskId>,
        /// Its unacknowledged status updates.
        updates: Vec<TaskStatus>,
    },
    /// An event did not fit into a custom executor's stream, and is lost.
    StreamOverflowed(ExecutorName),
    /// A custom executor sent a status update.
    Updated(ExecutorName, Box<TaskStatus>),
    /// A custom executor sent a message for its scheduler.
    FrameworkMessage(ExecutorName, RawMessage),
    /// Shut down all executors, because the agent is leaving the cluster.
    Retire,
    /// Store deferred writes now, because the process is about to exit.
    FlushAll,
}

/// The state of an executor after an agent restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecutorRecovery {
    /// Its supervisor accepts connections.
    Alive,
    /// It was never started, and never will be.
    NeverStarted,
    /// It was started, and its supervisor is gone.
    Vanished,
}

/// One entry of a supervisor's event log.
#[derive(Debug, Clone, PartialEq)]
pub struct SupervisorEvent {
    /// The position in the log, starting at 1.
    pub number: u64,
    /// The content.
    pub kind: SupervisorEventKind,
}

/// The content of a supervisor event.
#[derive(Debug, Clone, PartialEq)]
pub enum SupervisorEventKind {
    /// The supervisor took over these tasks.
    Accepted(Vec<TaskId>),
    /// A task's status changed.
    Status(Box<TaskStatus>),
    /// All processes of an instance have ended without an order. The status is not terminal.
    Crashed(Box<TaskStatus>, Crash),
    /// The executor exited with this `wait(2)` status. Always the last event.
    Ended(i32),
    /// The executor was killed for exceeding a limit: the reason, the message, and the other fields
    /// of the status that its tasks get.
    Exceeded(StatusReason, String, RawMessage),
}

/// An executor to be started.
#[derive(Debug, Clone, PartialEq)]
pub struct ExecutorLaunch {
    /// The framework and executor id.
    pub name: ExecutorName,
    /// The checkpointed row.
    pub row: ExecutorRow,
    /// The encoded `FrameworkInfo`.
    pub framework: RawMessage,
    /// The initial tasks. Empty for a custom executor, which receives them when it subscribes.
    pub tasks: Vec<TaskInfo>,
    /// Volumes that no other task uses, so their directories may change owner.
    pub unshared: Vec<Resource>,
}

/// An event to send on a custom executor's stream.
#[derive(Debug, Clone, PartialEq)]
pub enum ExecutorCommand {
    /// Confirms the subscription.
    Subscribed(Box<ExecutorRow>, RawMessage),
    /// Launch a task.
    Launch(Box<TaskInfo>),
    /// Launch a task group.
    LaunchGroup(Vec<TaskInfo>),
    /// Kill a task, with an optional grace period.
    Kill(TaskId, Option<Duration>),
    /// The status is stored.
    Acknowledged(TaskId, UpdateId),
    /// A message from its scheduler.
    Message(RawMessage),
    /// Shut down.
    ShutDown,
    /// Close the stream.
    Disconnect,
}

/// An action for the executor runner.
#[derive(Debug, Clone, PartialEq)]
pub enum RunnerAction {
    /// Start an executor.
    Launch(Box<ExecutorLaunch>),
    /// Recover an executor. Its events up to this number are already processed.
    Recover(ExecutorName, Box<ExecutorRow>, u64),
    /// Add a task group to a running executor.
    Add {
        executor: ExecutorName,
        /// The tasks of the group.
        tasks: Vec<TaskInfo>,
        /// The encoded `FrameworkInfo`.
        framework: RawMessage,
        /// Volumes that no other task uses.
        unshared: Vec<Resource>,
    },
    /// Kill a task, with an optional grace period.
    Kill(ExecutorName, TaskId, Option<Duration>, Option<StopNotice>),
    /// Run a `members` command in an instance.
    RunMemberCommand(ExecutorName, Box<MemberCommand>),
    /// End or restart an instance, if it still waits after the crash with this number.
    ResolveCrash(ExecutorName, u32, CrashOutcome),
    /// Kill all tasks, each with its grace period, then the executor.
    ShutDown(ExecutorName),
    /// Kill the executor and its tasks immediately.
    Destroy(ExecutorName),
    /// Send an event to a custom executor.
    ExecutorCommand(ExecutorName, ExecutorCommand),
    /// All executors have exited after a shutdown or cleanup request.
    Retired,
}

/// A write of one task-related row. `None` deletes the row.
#[derive(Debug, Clone, PartialEq)]
pub enum TaskWrite {
    /// A framework.
    Framework(FrameworkId, Option<FrameworkRow>),
    /// An executor.
    Executor(ExecutorName, Option<Box<ExecutorRow>>),
    /// The number of an executor's last processed supervisor event.
    LastEvent(ExecutorName, u64),
    /// A task.
    Task(TaskName, Option<Box<TaskRow>>),
    /// A task's status row, which is deleted with the task.
    Status(TaskName, Box<StatusRow>),
}

fn ids(tasks: &[TaskInfo]) -> String {
    let ids: Vec<&str> = tasks.iter().map(|task| task.task_id.as_str()).collect();
    ids.join(",")
}

fn grace(f: &mut fmt::Formatter<'_>, grace: Option<&Duration>) -> fmt::Result {
    grace.map_or(Ok(()), |grace| write!(f, " within {grace:?}"))
}

impl fmt::Display for RunnerAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Launch(launch) => {
                let ExecutorLaunch { name, row, tasks, unshared, .. } = launch.as_ref();
                write!(f, "launch {} {name} as {} [{}]", row.kind, row.container, ids(tasks))?;
                if unshared.is_empty() { Ok(()) } else { write!(f, " own {}", unshared.len()) }
            }
            Self::Recover(name, row, last_event) => {
                write!(f, "find {name} {} after {last_event}", row.container)
            }
            Self::Add { executor, tasks, .. } => write!(f, "add [{}] to {executor}", ids(tasks)),
            Self::Kill(name, task_id, grace_period, stop) => {
                write!(f, "kill {task_id} of {name}")?;
                stop.map_or(Ok(()), |stop| write!(f, " ({stop})"))?;
                grace(f, grace_period.as_ref())
            }
            Self::RunMemberCommand(name, command) => {
                write!(f, "run member command {} in {name}", command.number)
            }
            Self::ResolveCrash(name, number, outcome) => {
                write!(f, "resolve crash {number} of {name}: {outcome:?}")
            }
            Self::ShutDown(name) => write!(f, "shut down {name}"),
            Self::Destroy(name) => write!(f, "destroy {name}"),
            Self::ExecutorCommand(name, command) => write!(f, "notify {name}: {command}"),
            Self::Retired => f.write_str("retired"),
        }
    }
}

impl fmt::Display for ExecutorCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subscribed(..) => f.write_str("subscribed"),
            Self::Launch(task) => write!(f, "launch {}", task.task_id),
            Self::LaunchGroup(tasks) => write!(f, "launch together {}", ids(tasks)),
            Self::Kill(task_id, grace_period) => {
                write!(f, "kill {task_id}")?;
                grace(f, grace_period.as_ref())
            }
            Self::Acknowledged(task_id, uuid) => write!(f, "acknowledged {task_id} #{uuid}"),
            Self::Message(data) => write!(f, "message of {} bytes", data.as_bytes().len()),
            Self::ShutDown => f.write_str("shut down"),
            Self::Disconnect => f.write_str("disconnect"),
        }
    }
}

impl fmt::Display for TaskWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Framework(id, Some(row)) if row.is_gone => write!(f, "framework {id} is gone"),
            Self::Framework(id, Some(_)) => write!(f, "framework {id}"),
            Self::Framework(id, None) => write!(f, "framework {id} removed"),
            Self::Executor(name, Some(row)) => {
                write!(f, "{} executor {name} {}", row.kind, row.container)
            }
            Self::Executor(name, None) => write!(f, "executor {name} removed"),
            Self::LastEvent(name, number) => write!(f, "heard {name} up to {number}"),
            Self::Task(name, Some(row)) => write!(f, "task {name} of {}", row.executor_id),
            Self::Task(name, None) => write!(f, "task {name} removed"),
            Self::Status(name, row) => {
                write!(f, "{name} {}", row.state)?;
                if row.is_delivered {
                    f.write_str(" delivered")?;
                }
                let waiting: Vec<&str> = row.queue.iter().map(|s| s.state.as_str()).collect();
                if waiting.is_empty() {
                    Ok(())
                } else {
                    write!(f, " unacked {}", waiting.join(","))
                }
            }
        }
    }
}

/// Builds an executor name from its two ids.
pub(super) fn executor_name(framework_id: &FrameworkId, executor_id: &ExecutorId) -> ExecutorName {
    ExecutorName { framework_id: framework_id.clone(), executor_id: executor_id.clone() }
}

/// The status given to an executor's live tasks when it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TerminationReason {
    pub(super) state: TaskState,
    pub(super) reason: StatusReason,
    pub(super) message: String,
}
