//! Builds the statuses that the master generates from its state, for task and operation
//! reconciliation and for a failed ACCEPT. They need no acknowledgement.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use resources::task::{StatusReason, TaskState, TaskStatus};
use resources::types::id::{AgentId, OperationId, TaskId};
use resources::types::time::Timestamp;

use crate::hooks;
use crate::leader::core::offers::Offers;
use crate::state::command::accept::Step;
use crate::state::command::{FeedbackState, Notice, OperationStatus};
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::master_status;
use crate::state::{OperationState, State, TaskName};

/// Reconciles the tasks and operations that a framework's record lacks. It is built once for many.
pub(super) struct Unrecorded<'a> {
    state: &'a State,
    framework: &'a Framework,
    /// The tasks of the ACCEPTs in flight.
    launching: BTreeMap<&'a TaskId, &'a AgentId>,
    /// Their operations.
    proposed: BTreeSet<&'a OperationId>,
    /// Whether some agent may run tasks that were lost in a restore of the masters.
    are_tasks_missing: OnceCell<bool>,
}

impl<'a> Unrecorded<'a> {
    pub(super) fn new(state: &'a State, framework: &'a Framework, offers: &'a Offers) -> Self {
        let (mut launching, mut proposed) = (BTreeMap::new(), BTreeSet::new());
        for hold in offers.accepts_in_flight() {
            let own = hold.offers.first().filter(|(_, it)| it.framework_id == framework.id);
            let Some((_, offer)) = own else { continue };
            for step in &hold.steps {
                launching.extend(launched_tasks(step).into_iter().map(|id| (id, &offer.agent_id)));
                if let Step::Operate { framework_operation_id: Some(id), .. } = step {
                    proposed.insert(id);
                }
            }
        }
        Self { state, framework, launching, proposed, are_tasks_missing: OnceCell::new() }
    }

    /// Returns the agent on which an ACCEPT in flight launches the task.
    pub(super) fn launching_on(&self, task_id: &TaskId) -> Option<&'a AgentId> {
        self.launching.get(task_id).copied()
    }

    /// Returns an operation's status. One in flight is pending, or its framework might repeat it.
    pub(super) fn operation_status(
        &self,
        id: &OperationId,
        agent_id: Option<&AgentId>,
    ) -> OperationStatus {
        let mut status = operation_status(self.state, self.framework, id, agent_id);
        if status.state == FeedbackState::Unknown && self.proposed.contains(id) {
            status.state = FeedbackState::Recorded(OperationState::Pending);
        }
        status
    }

    /// Returns a task's status. A new leader can answer at once, because the state also covers
    /// agents that have not re-registered. Returns `None` instead of TASK_LOST if the task may run
    /// and the masters expect to find out; the framework then has to ask again, as with Mesos.
    pub(super) fn task_status(
        &self,
        task_id: &TaskId,
        agent_id: Option<&AgentId>,
        wall: Timestamp,
    ) -> Option<TaskStatus> {
        let status = |state, message: &str, agent_id: Option<&AgentId>| {
            let reason = StatusReason::Reconciliation;
            let status = master_status(task_id.clone(), state, reason, message.to_owned(), wall);
            TaskStatus { agent_id: agent_id.cloned(), ..status }
        };
        if let Some(target) = self.launching_on(task_id) {
            return Some(status(TaskState::Staging, "its launch is being committed", Some(target)));
        }
        let name = TaskName { framework_id: self.framework.id.clone(), task_id: task_id.clone() };
        let (state, message) = self.state.unrecorded_task_state(&name, agent_id);
        let presence = agent_id.and_then(|id| self.state.agent(id)).map(|agent| agent.presence);
        let is_unreachable = state == TaskState::Unreachable;
        let awaits_report = || match agent_id {
            Some(_) => is_unreachable && presence.is_none_or(|it| it.is_counted()),
            None => *self.are_tasks_missing.get_or_init(|| {
                hooks::may_be_outdated(self.state)
                    && self.state.agents().any(|it| it.is_awaited() || it.has_unknown_processes())
            }),
        };
        if !self.framework.is_partition_aware() && awaits_report() {
            return None;
        }
        let unreachable_at = presence.and_then(|it| it.absent_since()).filter(|_| is_unreachable);
        let status = status(self.framework.lost_as(state), message, agent_id);
        Some(TaskStatus { unreachable_at, ..status })
    }
}

fn launched_tasks(step: &Step) -> Vec<&TaskId> {
    match step {
        Step::Operate { .. } => Vec::new(),
        Step::Launch { tasks } => tasks.iter().map(|launch| &launch.task.task_id).collect(),
        Step::LaunchGroup { tasks, .. } => tasks.iter().map(|task| &task.task_id).collect(),
    }
}

/// Returns an operation's status for reconciliation. An unknown operation may have been
/// acknowledged already.
fn operation_status(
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
        if let Step::Operate { framework_operation_id: Some(operation_id), .. } = step {
            let status = match state.framework_operation(&framework.id, operation_id) {
                Some(_) => operation_status(state, framework, operation_id, None),
                None => failed_operation_status(operation_id, agent_id, cause),
            };
            notices.push(Notice::Operation(status));
        }
        let tasks = launched_tasks(step);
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
