//! The compact in-memory form of a task. A cluster has hundreds of thousands, so data is shared
//! between the tasks of a service and is not repeated in a task's `TaskInfo` or status. Converting
//! a [`TaskRow`] to a [`Task`] and back is lossless.

use std::ops::Deref;
use std::sync::Arc;

use resources::resource::Resource;
use resources::task::header::head;
use resources::task::status_view::StatusView;
use resources::task::{StatusReason, StatusSource, TaskState, TaskStatus};
use resources::types::id::{AgentId, ExecutorId, FrameworkId, Seq, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::command::{Code, Message};
use crate::values::KillRequest;

/// The flat form of a task, used at launch and in snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRow {
    pub framework_id: FrameworkId,
    /// The framework-assigned task id.
    pub task_id: TaskId,
    /// The agent that runs the task.
    pub agent_id: AgentId,
    /// The task's executor. `None` for a command task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor_id: Option<ExecutorId>,
    /// The role that its resources are allocated to.
    pub role: Role,
    /// The display name.
    pub name: SharedStr,
    /// The task's own resources, without allocation info.
    pub resources: Arc<[Resource]>,
    /// The latest state from the agent, which the framework may not have received yet.
    pub state: TaskState,
    /// The last status sent to the framework.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<TaskStatus>,
    /// The message of that status, if a master gave it a code. The status then has no text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_message: Option<Message>,
    /// The order that launched it.
    pub launch: Seq,
    /// The outstanding kill request, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kill: Option<KillRequest>,
    /// The encoded `mesos.v1.TaskInfo` from the framework.
    #[serde(default, skip_serializing_if = "RawMessage::is_empty")]
    pub info: RawMessage,
    /// Wall time of its launch, for display.
    pub launched_at: Timestamp,
}

/// A task in memory. It dereferences to the fields that it may share with other tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// The framework-assigned task id.
    pub task_id: TaskId,
    /// The agent that runs the task.
    pub agent_id: AgentId,
    definition: Arc<TaskDefinition>,
    /// The latest state from the agent, which the framework may not have received yet.
    pub state: TaskState,
    last_status: Option<StoredStatus>,
    /// The order that launched it.
    pub launch: Seq,
    /// Wall time of its launch, for display.
    pub launched_at: Timestamp,
}

/// The fields that the instances of a service usually share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskDefinition {
    pub framework_id: FrameworkId,
    /// The tasks' executor. `None` for command tasks.
    pub executor_id: Option<ExecutorId>,
    /// The role that their resources are allocated to.
    pub role: Role,
    /// The display name.
    pub name: SharedStr,
    /// Each task's own resources, without allocation info.
    pub resources: Arc<[Resource]>,
    /// The encoded `mesos.v1.TaskInfo`, without the leading name and ids.
    pub info: RawMessage,
    /// Whether the name and ids were stripped from the start of `info`.
    is_prefix_stripped: bool,
    /// The outstanding kill request. Most tasks have none.
    pub kill: Option<KillRequest>,
}

/// The last status sent to the framework.
#[derive(Debug, Clone, PartialEq, Eq)]
enum StoredStatus {
    /// A status without message or payload, whose ids are those of the task.
    Compact(Compact),
    /// A status, with the coded message that its text was written from.
    Full(Box<TaskStatus>, Option<Box<Code>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Compact {
    state: TaskState,
    source: StatusSource,
    reason: Option<StatusReason>,
    uuid: Option<UpdateId>,
    at: Timestamp,
    healthy: Option<bool>,
    has_executor_id: bool,
}

impl Deref for Task {
    type Target = TaskDefinition;
    fn deref(&self) -> &TaskDefinition {
        &self.definition
    }
}

impl From<TaskRow> for Task {
    fn from(row: TaskRow) -> Self {
        let TaskRow { framework_id, task_id, agent_id, executor_id, role, name, resources, .. } =
            row;
        let rest = row.info.as_bytes().strip_prefix(head(&name, &task_id, &agent_id).as_slice());
        let is_prefix_stripped = rest.is_some();
        let info = rest.map(RawMessage::from).unwrap_or(row.info);
        let kill = row.kill;
        let kind = TaskDefinition {
            framework_id,
            executor_id,
            role,
            name,
            resources,
            info,
            is_prefix_stripped,
            kill,
        };
        let mut task = Self {
            task_id,
            agent_id,
            definition: Arc::new(kind),
            state: row.state,
            last_status: None,
            launch: row.launch,
            launched_at: row.launched_at,
        };
        if let Some(mut status) = row.status {
            status.message = row.status_message.as_ref().map(Message::to_string).or(status.message);
            task.set_master_status(&status, row.status_message);
        }
        task
    }
}

impl Task {
    /// Returns the flat form of the task.
    #[must_use]
    pub fn row(&self) -> TaskRow {
        let (mut status, mut status_message) = (self.owned_status(), None);
        if let Some(StoredStatus::Full(_, Some(code))) = &self.last_status {
            status = status.map(|it| TaskStatus { message: None, ..it });
            status_message = Some(Message::Coded { code: code.clone() });
        }
        TaskRow {
            framework_id: self.framework_id.clone(),
            task_id: self.task_id.clone(),
            agent_id: self.agent_id.clone(),
            executor_id: self.executor_id.clone(),
            role: self.role.clone(),
            name: self.name.clone(),
            resources: Arc::clone(&self.resources),
            state: self.state,
            status,
            status_message,
            launch: self.launch,
            kill: self.kill,
            info: self.full_info(),
            launched_at: self.launched_at,
        }
    }
    /// Returns the complete encoded `mesos.v1.TaskInfo`.
    #[must_use]
    pub fn full_info(&self) -> RawMessage {
        if !self.is_prefix_stripped {
            return self.info.clone();
        }
        [&head(&self.name, &self.task_id, &self.agent_id), self.info.as_bytes()].concat().into()
    }
    /// Returns the last status sent to the framework.
    #[must_use]
    pub fn status(&self) -> Option<StatusView<'_>> {
        Some(match self.last_status.as_ref()? {
            StoredStatus::Compact(compact) => self.expand(*compact),
            StoredStatus::Full(status, _) => status.view(),
        })
    }
    /// Like `status`, but returns an owned value for resending.
    #[must_use]
    pub fn owned_status(&self) -> Option<TaskStatus> {
        Some(match self.last_status.as_ref()? {
            StoredStatus::Compact(compact) => TaskStatus {
                task_id: self.task_id.clone(),
                state: compact.state,
                agent_id: Some(self.agent_id.clone()),
                executor_id: compact.has_executor_id.then(|| self.executor_name().executor_id),
                source: compact.source,
                reason: compact.reason,
                message: None,
                uuid: compact.uuid,
                at: compact.at,
                unreachable_at: None,
                healthy: compact.healthy,
                data: RawMessage::default(),
                wire: RawMessage::default(),
            },
            StoredStatus::Full(status, _) => TaskStatus::clone(status),
        })
    }
    #[cfg(debug_assertions)]
    pub const fn has_compact_status(&self) -> bool {
        matches!(self.last_status, Some(StoredStatus::Compact(_)))
    }

    fn expand(&self, compact: Compact) -> StatusView<'_> {
        let Compact { state, source, reason, uuid, at, healthy, has_executor_id } = compact;
        let executor = self.executor_id.as_ref().map_or(self.task_id.as_str(), ExecutorId::as_str);
        StatusView {
            task_id: &self.task_id,
            state,
            agent_id: Some(&self.agent_id),
            executor_id: has_executor_id.then_some(executor),
            source,
            reason,
            message: None,
            uuid,
            at,
            unreachable_at: None,
            healthy,
            data: &[],
            wire: &[],
        }
    }
}

/// Updates.
impl Task {
    /// Stores the status that is sent to the framework, compactly if possible.
    pub(crate) fn set_status(&mut self, status: &TaskStatus) {
        let TaskStatus { state, source, reason, uuid, at, healthy, .. } = *status;
        let has_executor_id = status.executor_id.is_some();
        let compact = Compact { state, source, reason, uuid, at, healthy, has_executor_id };
        if self.expand(compact) == status.view() {
            self.last_status = Some(StoredStatus::Compact(compact));
            return;
        }
        let mut status = Box::new(status.clone());
        share(&mut status.task_id, &self.task_id);
        share(&mut status.agent_id, &Some(self.agent_id.clone()));
        share(&mut status.executor_id, &Some(self.executor_name().executor_id));
        self.last_status = Some(StoredStatus::Full(status, None));
    }
    /// Like `set_status`, and keeps the code of the status' text, which snapshots store instead.
    pub(crate) fn set_master_status(&mut self, status: &TaskStatus, message: Option<Message>) {
        self.set_status(status);
        if let Some(StoredStatus::Full(_, stored)) = &mut self.last_status
            && let Some(Message::Coded { code }) = message
        {
            *stored = Some(code);
        }
    }
    /// Records a kill request.
    pub(crate) fn request_kill(&mut self, request: KillRequest) {
        Arc::make_mut(&mut self.definition).kill = Some(request);
    }
    /// Changes the task's agent id. Its `TaskInfo` and last status keep the old one.
    pub fn move_to(&mut self, agent_id: AgentId) {
        *self = TaskRow { agent_id, ..self.row() }.into();
    }
    /// Shares equal fields with another task, to save memory.
    pub fn share_with(&mut self, sibling: &Self) {
        if self.definition == sibling.definition {
            return self.definition.clone_from(&sibling.definition);
        }
        let own = Arc::make_mut(&mut self.definition);
        share(&mut own.framework_id, &sibling.framework_id);
        share(&mut own.resources, &sibling.resources);
        share(&mut own.info, &sibling.info);
    }
}

/// Replaces `own` with a clone of `known` if they are equal, so that both share one allocation.
fn share<T: PartialEq + Clone>(own: &mut T, known: &T) {
    if own == known {
        own.clone_from(known);
    }
}
