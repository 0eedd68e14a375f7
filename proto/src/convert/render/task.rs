//! Serializes a `mesos.v1.Task`.

use std::cell::RefCell;
use std::ptr;

use resources::format::wire::Format;
use resources::resource::Resource;
use resources::task::TaskState;
use resources::task::status_view::StatusView;
use resources::types::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use resources::types::role::Role;

use super::stored::{GivenStatus, GivenTask};
use super::{Listed, Shown, resource, write_labels, write_time};
use crate::convert::status::seconds;
use crate::mesos::v1;
use crate::writer::{Field, Pen};

/// The data of a `mesos.v1.Task`.
#[derive(Debug, Clone, Copy)]
pub struct ShownTask<'a> {
    /// Shown to users.
    pub name: &'a str,
    /// The task's id.
    pub task_id: &'a TaskId,
    /// The task's framework.
    pub framework_id: &'a FrameworkId,
    /// The executor, or `None` for a command task.
    pub executor_id: Option<&'a ExecutorId>,
    /// The agent that runs the task.
    pub agent_id: &'a AgentId,
    /// The task's latest state.
    pub state: TaskState,
    /// The task's resources.
    pub resources: &'a [Resource],
    /// The allocation role.
    pub role: &'a Role,
    /// The latest status.
    pub status: Option<StatusView<'a>>,
    /// The original `mesos.v1.TaskInfo`. Its name and ids may be stripped.
    pub info: &'a [u8],
}

/// A sequence of tasks to serialize.
pub type ShownTasks<'i, 'a> = &'i mut dyn ExactSizeIterator<Item = ShownTask<'a>>;

impl ShownTask<'_> {
    /// Builds the message. Use `append_all` for long lists.
    #[must_use]
    pub fn message(&self) -> v1::Task {
        Sibling(*self, &RefCell::default()).build()
    }

    /// Appends the tasks as list elements.
    pub fn append_all(tasks: ShownTasks<'_, '_>, listed: Listed<'_>, out: &mut Vec<u8>) {
        let family = RefCell::default();
        listed.append(tasks.map(|task| Sibling(task, &family)), out);
    }
}

/// Caches the serialized resources of the previous task. Tasks of one service share their resource
/// list, so the following ones copy the bytes.
#[derive(Default)]
pub(super) struct Family<'a> {
    of: Option<(&'a [Resource], &'a Role)>,
    written: Vec<u8>,
}

impl<'a> Family<'a> {
    /// Appends the task's resources from the cache, or else calls `write` and caches its output.
    #[inline(always)]
    pub(super) fn resources<P: Pen>(
        &mut self,
        task: &ShownTask<'a>,
        pen: &mut P,
        write: impl FnOnce(&mut P),
    ) {
        if self.of.is_some_and(|(list, role)| ptr::eq(list, task.resources) && role == task.role) {
            return pen.as_mut().extend_from_slice(&self.written);
        }
        let begin = pen.as_mut().len();
        write(pen);
        self.of = Some((task.resources, task.role));
        pen.as_mut()[begin..].clone_into(&mut self.written);
    }
}

/// A task together with the resource cache.
struct Sibling<'f, 'a>(ShownTask<'a>, &'f RefCell<Family<'a>>);

impl Shown for Sibling<'_, '_> {
    fn write(&self, pen: &mut impl Pen) {
        let Self(task, family) = self;
        pen.text((1, "name"), task.name);
        pen.id((2, "task_id"), Some(task.task_id.as_str()));
        pen.id((3, "framework_id"), Some(task.framework_id.as_str()));
        pen.id((4, "executor_id"), task.executor_id.map(ExecutorId::as_str));
        pen.id((5, "agent_id"), Some(task.agent_id.as_str()));
        pen.enumerator((6, "state"), state(task.state));
        family.borrow_mut().resources(task, pen, |pen| {
            pen.list((7, "resources"), task.resources, |resource, pen| {
                resource::write(resource, Some(task.role), Format::Post, pen);
            });
        });
        if let Some(status) = &task.status {
            pen.list((8, "statuses"), [status], Shown::write);
            pen.enumerator((9, "status_update_state"), state(status.state));
            if let Some(uuid) = &status.uuid {
                pen.bytes((10, "status_update_uuid"), &uuid.0);
            }
        }
        let given = GivenTask::of(task.info);
        write_given_labels((11, "labels"), given.labels().as_ref(), pen);
        pen.built((12, "discovery"), given.discovery().as_ref());
        pen.built((13, "container"), given.container().as_ref());
        pen.optional_text((14, "user"), given.user());
        pen.built((15, "health_check"), given.health_check().as_ref());
        pen.built((16, "kill_policy"), given.kill_policy().as_ref());
        if let Some(limits) = given.limits() {
            pen.built_map((17, "limits"), &limits);
        }
    }
}

impl Shown for StatusView<'_> {
    fn write(&self, pen: &mut impl Pen) {
        pen.id((1, "task_id"), Some(self.task_id.as_str()));
        pen.enumerator((2, "state"), state(self.state));
        if !self.data.is_empty() {
            pen.bytes((3, "data"), self.data);
        }
        pen.optional_text((4, "message"), self.message);
        pen.id((5, "agent_id"), self.agent_id.map(AgentId::as_str));
        pen.double((6, "timestamp"), seconds(self.at));
        pen.id((7, "executor_id"), self.executor_id);
        if let Some(healthy) = self.healthy {
            pen.flag((8, "healthy"), healthy);
        }
        pen.enumerator((9, "source"), (self.source.number(), self.source.as_str()));
        if let Some(reason) = self.reason {
            pen.enumerator((10, "reason"), (reason.number(), reason.as_str()));
        }
        if let Some(uuid) = &self.uuid {
            pen.bytes((11, "uuid"), &uuid.0);
        }
        let given = GivenStatus::of(self);
        write_given_labels((12, "labels"), given.labels().as_ref(), pen);
        pen.built((13, "container_status"), given.container_status().as_ref());
        write_time((14, "unreachable_time"), self.unreachable_at, pen);
        pen.built((15, "check_status"), given.check_status().as_ref());
        pen.built((16, "limitation"), given.limitation().as_ref());
    }
}

const fn state(state: TaskState) -> (i32, &'static str) {
    (state.number(), state.as_str())
}

#[inline(always)]
fn write_given_labels(field: Field, given: Option<&v1::Labels>, pen: &mut impl Pen) {
    if let Some(given) = given {
        write_labels(field, given.labels.iter().map(|it| (&*it.key, it.value.as_deref())), pen);
    }
}
