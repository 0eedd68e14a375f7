//! The statuses of tasks that have no record. Such a task may still run: it was removed before its
//! agent confirmed its end, or launched after the backup that the masters were restored from. It is
//! TASK_UNREACHABLE until that confirmation, because a terminal state lets its framework start a
//! second copy.

use resources::task::{StatusReason, TaskState, TaskStatus};
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::{Hold, Process, TaskName, master_status};
use crate::State;
use crate::command::{Effect, Notice, level};
use crate::values::Presence;

const AGENT_GONE: &str = "its agent is marked gone";

impl State {
    /// Returns the state of a task that has no record, with the reason. `agent_id` is where its
    /// framework expects it.
    #[must_use]
    pub fn unrecorded_task_state(
        &self,
        name: &TaskName,
        agent_id: Option<&AgentId>,
    ) -> (TaskState, &'static str) {
        let unknown = (TaskState::Unknown, "neither this task nor its agent is known");
        let awaited = (TaskState::Unreachable, "its agent has not reported since the restore");
        let Some(agent_id) = agent_id else { return unknown };
        if self.gone_agent(agent_id).is_some() {
            return (TaskState::GoneByOperator, AGENT_GONE);
        }
        let Some(agent) = self.agent(agent_id) else {
            // The agent may have joined after the backup. Frameworks invent ids for heartbeats.
            let is_own =
                self.cluster_id().is_some_and(|it| agent_id.as_str().starts_with(it.as_str()));
            return if is_own && self.may_be_outdated() { awaited } else { unknown };
        };
        match agent.presence {
            Presence::Unreachable { .. } => (TaskState::Unreachable, "its agent is unreachable"),
            _ if agent.is_awaited() => awaited,
            _ if agent.may_still_run(name) => {
                (TaskState::Unreachable, "its agent has not confirmed its end")
            }
            _ if self.reports_in_maintenance(agent) && !self.may_be_outdated() => {
                (TaskState::Gone, "its agent does not run this task")
            }
            Presence::Unregistered { .. } => unknown,
            Presence::Present | Presence::Away(_) => {
                (TaskState::Gone, "its agent does not run this task")
            }
        }
    }

    /// Returns the state for a task that is removed while it may run. Older levels use `old`.
    pub(crate) const fn unconfirmed_end(&self, old: TaskState) -> TaskState {
        if self.level >= level::TASK_STATUSES { TaskState::Unreachable } else { old }
    }

    /// Tells a framework that the tasks of a stopping process have ended. The statuses are sent
    /// once; a framework that misses one learns of the end by reconciliation.
    pub(crate) fn notify_ended(
        &self,
        agent_id: &AgentId,
        process: &Process,
        holds: &[Hold],
        state: TaskState,
        wall: Timestamp,
    ) -> Vec<Effect> {
        let Some(framework) = self.framework(process.framework_id()) else { return Vec::new() };
        // Only a task that had a record has holds. Its removal was reported as TASK_LOST.
        let was_told = !holds.is_empty() && !framework.is_partition_aware();
        if was_told || self.level < level::TASK_STATUSES {
            return Vec::new();
        }
        let (reason, message) = if state == TaskState::GoneByOperator {
            (StatusReason::AgentRemovedByOperator, AGENT_GONE)
        } else {
            (StatusReason::Reconciliation, "its agent has confirmed its end")
        };
        let is_exit = matches!(state, TaskState::Finished | TaskState::Failed | TaskState::Killed);
        let state = if is_exit { state } else { framework.lost_as(state) };
        // The framework may have reused an id for a task that runs.
        let ended = process.live_tasks(holds).filter(|id| !framework.tasks.contains_key(*id));
        let notices = ended.map(|id| {
            let status = master_status(id.clone(), state, reason, message.to_owned(), wall);
            let status = TaskStatus { agent_id: Some(agent_id.clone()), ..status };
            Effect::Notify(framework.id.clone(), Box::new(Notice::Task(status)))
        });
        notices.collect()
    }
}
