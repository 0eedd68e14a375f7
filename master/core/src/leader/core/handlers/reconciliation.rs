//! Builds the statuses that the master generates from its state, for task and operation
//! reconciliation and for a failed ACCEPT. They need no acknowledgement.

use resources::task::{StatusReason, TaskState, TaskStatus};
use resources::types::id::{AgentId, OperationId, TaskId};
use resources::types::time::Timestamp;

use crate::state::command::accept::Step;
use crate::state::command::{FeedbackState, Notice, OperationStatus};
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::master_status;
use crate::state::{OperationState, Presence, State};

/// Returns a task's status for reconciliation. A new leader can answer at once, because the state
/// also covers agents that have not re-registered.
pub(crate) fn task_status(
    state: &State,
    framework: &Framework,
    task_id: &TaskId,
    agent_id: Option<&AgentId>,
    wall: Timestamp,
) -> TaskStatus {
    if let Some(task) = framework.tasks.get(task_id) {
        return task.current_status(wall);
    }
    let agent = agent_id.and_then(|agent_id| state.agent(agent_id));
    let is_gone = agent_id.is_some_and(|agent_id| state.gone_agent(agent_id).is_some());
    let (task_state, message) = match agent.map(|agent| agent.presence) {
        Some(Presence::Present | Presence::Away(_)) => {
            (TaskState::Gone, "its agent does not run this task")
        }
        Some(Presence::Unreachable { .. }) => (TaskState::Unreachable, "its agent is unreachable"),
        None if is_gone => (TaskState::GoneByOperator, "its agent is marked gone"),
        Some(Presence::Unregistered { .. }) | None => {
            (TaskState::Unknown, "neither this task nor its agent is known")
        }
    };
    let unreachable_at = agent.and_then(|agent| agent.presence.unreachable_since());
    let (state, reason) = (framework.lost_as(task_state), StatusReason::Reconciliation);
    let status = master_status(task_id.clone(), state, reason, message.to_owned(), wall);
    TaskStatus { agent_id: agent_id.cloned(), unreachable_at, ..status }
}

/// Returns an operation's status for reconciliation. An unknown operation may have been
/// acknowledged already.
pub(crate) fn operation_status(
    state: &State,
    framework: &Framework,
    operation_id: &OperationId,
    agent_id: Option<&AgentId>,
) -> OperationStatus {
    let record = state.framework_operation(&framework.id, operation_id);
    if let Some(status) = record.and_then(|record| record.status()) {
        let is_pending = status.state == FeedbackState::Recorded(OperationState::Pending);
        let agent = status.agent_id.as_ref().and_then(|id| state.agent(id));
        let is_unreachable = is_pending && agent.is_some_and(|agent| !agent.is_counted());
        let state = if is_unreachable { FeedbackState::Unreachable } else { status.state };
        return OperationStatus { uuid: None, state, ..status };
    }
    let absent_state = agent_id.and_then(|agent_id| absent_agent_state(state, agent_id));
    OperationStatus {
        framework_operation_id: operation_id.clone(),
        state: absent_state.unwrap_or(FeedbackState::Unknown),
        message: None,
        converted: Vec::new(),
        agent_id: agent_id.cloned(),
        uuid: None,
    }
}

/// Returns the state of an unknown operation on a gone or unreachable agent.
fn absent_agent_state(state: &State, agent_id: &AgentId) -> Option<FeedbackState> {
    if state.gone_agent(agent_id).is_some() {
        return Some(FeedbackState::GoneByOperator);
    }
    state.agent(agent_id)?.presence.unreachable_since().map(|_| FeedbackState::Unreachable)
}

/// The reason why an ACCEPT failed as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcceptFailure<'a> {
    /// The offers are invalid, with the error message.
    InvalidOffers(&'a str),
    /// The agent is disconnected.
    AgentDisconnected,
}

/// Returns the statuses for a failed ACCEPT. It may be a retry, so known tasks and operations get
/// their current status; the others are reported as failed or dropped.
pub(super) fn failed_accept_notices(
    state: &State,
    framework: &Framework,
    agent_id: Option<&AgentId>,
    steps: &[Step],
    cause: AcceptFailure<'_>,
    wall: Timestamp,
) -> Vec<Notice> {
    let mut notices = Vec::new();
    for step in steps {
        let tasks: Vec<&TaskId> = match step {
            Step::Operate { framework_operation_id: Some(operation_id), .. } => {
                let status = match state.framework_operation(&framework.id, operation_id) {
                    Some(_) => operation_status(state, framework, operation_id, None),
                    None => failed_operation_status(operation_id, agent_id, cause),
                };
                notices.push(Notice::Operation(status));
                continue;
            }
            Step::Operate { framework_operation_id: None, .. } => continue,
            Step::Launch { tasks } => tasks.iter().map(|launch| &launch.task.task_id).collect(),
            Step::LaunchGroup { tasks, .. } => tasks.iter().map(|task| &task.task_id).collect(),
        };
        let update = tasks.into_iter().map(|task_id| match framework.tasks.get(task_id) {
            Some(task) => task.current_status(wall),
            None => dropped_task_status(framework, task_id, agent_id, cause, wall),
        });
        notices.extend(update.map(Notice::Task));
    }
    notices
}

fn failed_operation_status(
    operation_id: &OperationId,
    agent_id: Option<&AgentId>,
    cause: AcceptFailure<'_>,
) -> OperationStatus {
    let (state, message) = match cause {
        AcceptFailure::InvalidOffers(text) => (FeedbackState::Error, text),
        AcceptFailure::AgentDisconnected => (FeedbackState::Dropped, "the agent is disconnected"),
    };
    OperationStatus {
        framework_operation_id: operation_id.clone(),
        state,
        message: Some(message.to_owned()),
        converted: Vec::new(),
        agent_id: agent_id.cloned(),
        uuid: None,
    }
}

fn dropped_task_status(
    framework: &Framework,
    task_id: &TaskId,
    agent_id: Option<&AgentId>,
    cause: AcceptFailure<'_>,
    wall: Timestamp,
) -> TaskStatus {
    let (reason, message) = match cause {
        AcceptFailure::InvalidOffers(text) => (StatusReason::InvalidOffers, text),
        AcceptFailure::AgentDisconnected => {
            (StatusReason::AgentDisconnected, "the agent is disconnected")
        }
    };
    let state = framework.lost_as(TaskState::Dropped);
    let status = master_status(task_id.clone(), state, reason, message.to_owned(), wall);
    TaskStatus { agent_id: agent_id.cloned(), ..status }
}
