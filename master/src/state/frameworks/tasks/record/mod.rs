//! How a task is kept. There are hundreds of thousands, so nothing stands twice: not in two tasks
//! of one service, and not in a task, its message and its status. A [`TaskRow`] becomes a [`Task`]
//! and the same row again. Next: `lives.rs`.

use std::ops::Deref;
use std::sync::Arc;

use resources::resource::Resource;
use resources::task::header::head;
use resources::task::status_view::StatusView;
use resources::task::{StatusReason, StatusSource, TaskState, TaskStatus};
use resources::types::id::{AgentId, ExecutorId, FrameworkId, Seq, TaskId, UpdateId};
use resources::types::raw_message::Opaque;
use resources::types::role::Role;
use resources::types::shared_str::Text;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::KillRequest;

/// All that is known of a task, side by side: as it is launched, and as snapshots have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRow {
    /// Whose it is.
    pub framework_id: FrameworkId,
    /// Its name.
    pub task_id: TaskId,
    /// Where it runs.
    pub agent_id: AgentId,
    /// Who runs it; none for a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub executor_id: Option<ExecutorId>,
    /// The role that its resources are allocated to.
    pub role: Role,
    /// Shown to users.
    pub name: Text,
    /// What it uses itself, in unallocated form.
    pub resources: Arc<[Resource]>,
    /// Where it stands by the agent's last word, which its framework may not have heard yet.
    pub state: TaskState,
    /// What its framework was told last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<TaskStatus>,
    /// The order that launched it.
    pub launch: Seq,
    /// Whether its end is asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kill: Option<KillRequest>,
    /// `mesos.v1.TaskInfo` as it was given.
    #[serde(default, skip_serializing_if = "Opaque::is_empty")]
    pub info: Opaque,
    /// Wall time of its launch, for display.
    pub launched_at: Timestamp,
}

/// A task from its launch until it is forgotten. What it may have in common with others is read
/// through it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Its name.
    pub task_id: TaskId,
    /// Where it runs.
    pub agent_id: AgentId,
    kind: Arc<TaskKind>,
    /// Where it stands by the agent's last word, which its framework may not have heard yet.
    pub state: TaskState,
    told: Option<Told>,
    /// The order that launched it.
    pub launch: Seq,
    /// Wall time of its launch, for display.
    pub launched_at: Timestamp,
}

/// What the instances of a service mostly have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskKind {
    /// Whose they are.
    pub framework_id: FrameworkId,
    /// Who runs them; none for a command.
    pub executor_id: Option<ExecutorId>,
    /// The role that their resources are allocated to.
    pub role: Role,
    /// Shown to users.
    pub name: Text,
    /// What each uses itself, in unallocated form.
    pub resources: Arc<[Resource]>,
    /// `mesos.v1.TaskInfo` as it was given, but for the name and the ids at its head.
    pub info: Opaque,
    /// Whether it began with them.
    had_head: bool,
    /// Whether their end is asked for: of most it is not.
    pub kill: Option<KillRequest>,
}

/// The last status that a framework was told.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Told {
    /// It says nothing but this, and names what the task names.
    Brief(Brief),
    Whole(Box<TaskStatus>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Brief {
    state: TaskState,
    source: StatusSource,
    reason: Option<StatusReason>,
    uuid: Option<UpdateId>,
    at: Timestamp,
    healthy: Option<bool>,
    names_executor: bool,
}

impl Deref for Task {
    type Target = TaskKind;
    fn deref(&self) -> &TaskKind {
        &self.kind
    }
}

impl From<TaskRow> for Task {
    fn from(row: TaskRow) -> Self {
        let TaskRow { framework_id, task_id, agent_id, executor_id, role, name, resources, .. } =
            row;
        let rest = row.info.as_bytes().strip_prefix(head(&name, &task_id, &agent_id).as_slice());
        let had_head = rest.is_some();
        let info = rest.map(Opaque::from).unwrap_or(row.info);
        let kill = row.kill;
        let kind =
            TaskKind { framework_id, executor_id, role, name, resources, info, had_head, kill };
        let mut task = Self {
            task_id,
            agent_id,
            kind: Arc::new(kind),
            state: row.state,
            told: None,
            launch: row.launch,
            launched_at: row.launched_at,
        };
        row.status.iter().for_each(|status| task.tell(status));
        task
    }
}

impl Task {
    /// All that is known of it.
    #[must_use]
    pub fn row(&self) -> TaskRow {
        TaskRow {
            framework_id: self.framework_id.clone(),
            task_id: self.task_id.clone(),
            agent_id: self.agent_id.clone(),
            executor_id: self.executor_id.clone(),
            role: self.role.clone(),
            name: self.name.clone(),
            resources: Arc::clone(&self.resources),
            state: self.state,
            status: self.whole_status(),
            launch: self.launch,
            kill: self.kill,
            info: self.whole_info(),
            launched_at: self.launched_at,
        }
    }
    /// `mesos.v1.TaskInfo` as it was given.
    #[must_use]
    pub fn whole_info(&self) -> Opaque {
        if !self.had_head {
            return self.info.clone();
        }
        [&head(&self.name, &self.task_id, &self.agent_id), self.info.as_bytes()].concat().into()
    }
    /// What its framework was told last.
    #[must_use]
    pub fn status(&self) -> Option<StatusView<'_>> {
        Some(match self.told.as_ref()? {
            Told::Brief(brief) => self.in_full(*brief),
            Told::Whole(status) => status.view(),
        })
    }
    /// The same, to be told again.
    #[must_use]
    pub fn whole_status(&self) -> Option<TaskStatus> {
        Some(match self.told.as_ref()? {
            Told::Brief(brief) => TaskStatus {
                task_id: self.task_id.clone(),
                state: brief.state,
                agent_id: Some(self.agent_id.clone()),
                executor_id: brief.names_executor.then(|| self.executor_name().executor_id),
                source: brief.source,
                reason: brief.reason,
                message: None,
                uuid: brief.uuid,
                at: brief.at,
                unreachable_at: None,
                healthy: brief.healthy,
                data: Opaque::default(),
                wire: Opaque::default(),
            },
            Told::Whole(status) => TaskStatus::clone(status),
        })
    }
    /// The status where it lies apart from the task.
    pub(crate) fn status_apart(&self) -> Option<&TaskStatus> {
        match self.told.as_ref()? {
            Told::Brief(_) => None,
            Told::Whole(status) => Some(status),
        }
    }
    fn in_full(&self, brief: Brief) -> StatusView<'_> {
        let Brief { state, source, reason, uuid, at, healthy, names_executor } = brief;
        let executor = self.executor_id.as_ref().map_or(self.task_id.as_str(), ExecutorId::as_str);
        StatusView {
            task_id: &self.task_id,
            state,
            agent_id: Some(&self.agent_id),
            executor_id: names_executor.then_some(executor),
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

/// Changes.
impl Task {
    /// Keeps what its framework is told.
    pub(crate) fn tell(&mut self, status: &TaskStatus) {
        let TaskStatus { state, source, reason, uuid, at, healthy, .. } = *status;
        let names_executor = status.executor_id.is_some();
        let brief = Brief { state, source, reason, uuid, at, healthy, names_executor };
        if self.in_full(brief) == status.view() {
            self.told = Some(Told::Brief(brief));
            return;
        }
        let mut status = Box::new(status.clone());
        share(&mut status.task_id, &self.task_id);
        share(&mut status.agent_id, &Some(self.agent_id.clone()));
        share(&mut status.executor_id, &Some(self.executor_name().executor_id));
        self.told = Some(Told::Whole(status));
    }
    /// Its end is asked for.
    pub(crate) fn ask_to_end(&mut self, request: KillRequest) {
        Arc::make_mut(&mut self.kind).kill = Some(request);
    }
    /// Its agent has another id. What was said of it names the old one still.
    pub(super) fn move_to(&mut self, agent_id: AgentId) {
        *self = TaskRow { agent_id, ..self.row() }.into();
    }
    /// Keeps once what it has in common with another.
    pub(super) fn share_with(&mut self, sibling: &Self) {
        if self.kind == sibling.kind {
            return self.kind.clone_from(&sibling.kind);
        }
        let own = Arc::make_mut(&mut self.kind);
        share(&mut own.framework_id, &sibling.framework_id);
        share(&mut own.resources, &sibling.resources);
        share(&mut own.info, &sibling.info);
    }
}

/// Of two equal values whose clones share their memory, keeps one.
fn share<T: PartialEq + Clone>(own: &mut T, known: &T) {
    if own == known {
        own.clone_from(known);
    }
}

#[cfg(test)]
mod tests;
