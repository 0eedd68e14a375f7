//! The stored form of an event. Its sentence is written when it is displayed.

use agent_protocol::transfer::JobId;
use resources::types::id::{AgentId, Principal, TaskId};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::addons::jobs::backups::JobKind;
use crate::addons::services::cycle::StartReason;
use crate::command::Message;
use crate::command::backup::JobError;
use crate::command::service::MemberStep;
use crate::values::encoded_bytes;

/// Maximum encoded size of the messages in one event.
const DETAIL_BYTES_MAX: usize = 1_536;

/// A change to a service or to one of its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Counts from 1 within the service.
    pub number: u64,
    /// Wall time of the leader, or of the agent that reported it.
    pub at: Timestamp,
    /// The instance, unless it concerns the whole service.
    pub index: Option<u32>,
    /// The task that it concerns.
    pub task_id: Option<TaskId>,
    /// The principal who requested it.
    pub principal: Option<Principal>,
    /// The change.
    pub kind: EventKind,
}

/// A change with its cause. A message is missing if it was too long to store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// A request, with the lines of its response.
    Requested(RequestKind, Vec<Message>),
    /// A secret of this name changed, which started the update to this revision.
    SecretChanged(String, u64),
    /// A task was launched on this agent and revision.
    Started(AgentId, u64, StartReason),
    /// A task was launched after a failure, as the restart with this number.
    Restarted(AgentId, u64),
    /// The same, but within the task and by an agent that had no leader.
    RestartedInPlace(AgentId, u64),
    /// The task began to pass its checks.
    Ready,
    /// A running task reported a failing check or another problem.
    Warning(Option<Message>),
    /// The task ended as requested.
    Stopped(Option<StopCause>, Option<Message>),
    /// The task ended without being asked to.
    Failed(Failure, Option<Message>),
    /// The task's agent stopped responding.
    AgentLost(AgentId),
    /// The task's agent responds again.
    AgentReturned(AgentId),
    /// A move from the first agent to the second.
    Move(JobId, AgentId, AgentId, Progress<Message>),
    /// A drain of the instance's agent.
    Drain(AgentId, Progress<Message>),
    /// A job, with the backup that it reads or has stored.
    Job(JobKind, Option<JobId>, Progress<Box<JobError>>),
    /// The masters were restored from an older state.
    MastersRestored,
    /// A `members` command has succeeded, or failed for the first time.
    Member(MemberStep, Progress<Message>),
    /// The task's stop command has failed.
    StopFailed(Option<Message>),
    /// The task began to pass its `primary` check.
    Primary,
}

/// A request, after the `ServiceAction` of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestKind {
    /// Has the version in the service's history, if the request added one.
    Apply(Option<u64>),
    Scale,
    Restart,
    Replace,
    Delete,
    Suspend,
    Resume,
}

/// The operation for which a task was killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    Delete,
    Scale,
    Stop,
    Replace,
    Restore,
    Recover,
    Move,
    Drain,
    Update,
    Restart,
    /// The task was stopped on its host, without a request of the masters.
    Shutdown,
}

/// The way in which a task ended without being asked to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// Its command exited or got a signal.
    Crash,
    /// It exceeded its memory limit.
    Memory,
    /// Its health check failed too often.
    Health,
    /// It could not start, exceeded another limit, or ended with its agent.
    Other,
}

/// The start or the end of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress<E> {
    /// It has begun.
    Started,
    /// It has succeeded.
    Finished,
    /// An operator cancelled it.
    Cancelled,
    /// It ended with an error.
    Failed(Option<E>),
}

impl Event {
    pub(super) const fn new(at: Timestamp, index: Option<u32>, kind: EventKind) -> Self {
        Self { number: 0, at, index, task_id: None, principal: None, kind }
    }
}

impl EventKind {
    /// Returns the name that the API shows. `apply` depends on which events share a name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Requested(RequestKind::Apply(_), _) => "applied",
            Self::Requested(RequestKind::Scale, _) => "scaled",
            Self::Requested(..) => "requested",
            Self::SecretChanged(..) => "secret",
            Self::Started(..) => "started",
            Self::Restarted(..) | Self::RestartedInPlace(..) => "restarted",
            Self::Ready => "ready",
            Self::Primary => "primary",
            Self::Member(..) => "member",
            Self::StopFailed(_) => "stop_failed",
            Self::Warning(_) => "warning",
            Self::Stopped(..) => "stopped",
            Self::Failed(Failure::Crash, _) => "crashed",
            Self::Failed(Failure::Memory, _) => "oom",
            Self::Failed(Failure::Health, _) => "unhealthy",
            Self::Failed(Failure::Other, _) => "failed",
            Self::AgentLost(_) | Self::AgentReturned(_) => "agent",
            Self::Move(..) => "move",
            Self::Drain(..) => "drain",
            Self::Job(kind, ..) => kind.name(),
            Self::MastersRestored => "masters",
        }
    }
}

/// Returns whether a value is small enough for an event.
pub(super) fn fits(value: &impl Serialize) -> bool {
    encoded_bytes(value) <= DETAIL_BYTES_MAX as u64
}

/// Shortens a text to the size of an event. A coded message is kept whole or not at all.
pub(super) fn shortened(message: &Message) -> Option<Message> {
    match message {
        Message::Verbatim(text) => {
            let start = text.chars().take(DETAIL_BYTES_MAX / 4).collect();
            (!text.is_empty()).then_some(Message::Verbatim(start))
        }
        Message::Coded { .. } => fits(message).then(|| message.clone()),
    }
}
