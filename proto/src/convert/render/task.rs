//! Serializes a `mesos.v1.Task`.

use std::cell::RefCell;
use std::ptr;

use resources::format::wire::Format;
use resources::resource::Resource;
use resources::task::TaskState;
use resources::task::status_view::StatusView;
use resources::types::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use resources::types::role::Role;

use super::stored::{EncodedStatus, EncodedTask};
use super::{ListFormat, Render, resource, write_labels, write_time};
use crate::convert::status::seconds;
use crate::mesos::v1;
use crate::writer::{Field, MessageWriter};

/// The data of a `mesos.v1.Task`.
#[derive(Debug, Clone, Copy)]
pub struct RenderedTask<'a> {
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
pub type RenderedTasks<'i, 'a> = &'i mut dyn ExactSizeIterator<Item = RenderedTask<'a>>;

impl RenderedTask<'_> {
    /// Builds the message. Use `append_all` for long lists.
    #[must_use]
    pub fn message(&self) -> v1::Task {
        CachedTask(*self, &RefCell::default()).build()
    }

    /// Appends the tasks as list elements.
    pub fn append_all(tasks: RenderedTasks<'_, '_>, format: ListFormat<'_>, out: &mut Vec<u8>) {
        let cache = RefCell::default();
        format.append(tasks.map(|task| CachedTask(task, &cache)), out);
    }
}

/// Caches the serialized resources of the previous task. Tasks of one service share their resource
/// list, so the following ones copy the bytes.
#[derive(Default)]
pub(super) struct ResourceCache<'a> {
    key: Option<(&'a [Resource], &'a Role)>,
    bytes: Vec<u8>,
}

impl<'a> ResourceCache<'a> {
    /// Appends the task's resources from the cache, or else calls `write` and caches its output.
    #[inline(always)]
    pub(super) fn resources<P: MessageWriter>(
        &mut self,
        task: &RenderedTask<'a>,
        writer: &mut P,
        write: impl FnOnce(&mut P),
    ) {
        if self.key.is_some_and(|(list, role)| ptr::eq(list, task.resources) && role == task.role) {
            return writer.as_mut().extend_from_slice(&self.bytes);
        }
        let begin = writer.as_mut().len();
        write(writer);
        self.key = Some((task.resources, task.role));
        writer.as_mut()[begin..].clone_into(&mut self.bytes);
    }
}

/// A task together with the resource cache.
struct CachedTask<'f, 'a>(RenderedTask<'a>, &'f RefCell<ResourceCache<'a>>);

impl Render for CachedTask<'_, '_> {
    fn write(&self, writer: &mut impl MessageWriter) {
        let Self(task, cache) = self;
        writer.text((1, "name"), task.name);
        writer.id((2, "task_id"), Some(task.task_id.as_str()));
        writer.id((3, "framework_id"), Some(task.framework_id.as_str()));
        writer.id((4, "executor_id"), task.executor_id.map(ExecutorId::as_str));
        writer.id((5, "agent_id"), Some(task.agent_id.as_str()));
        writer.enumerator((6, "state"), state(task.state));
        cache.borrow_mut().resources(task, writer, |writer| {
            writer.list((7, "resources"), task.resources, |resource, writer| {
                resource::write(resource, Some(task.role), Format::Post, writer);
            });
        });
        if let Some(status) = &task.status {
            writer.list((8, "statuses"), [status], Render::write);
            writer.enumerator((9, "status_update_state"), state(status.state));
            if let Some(uuid) = &status.uuid {
                writer.bytes((10, "status_update_uuid"), &uuid.0);
            }
        }
        let encoded = EncodedTask::of(task.info);
        write_optional_labels((11, "labels"), encoded.labels().as_ref(), writer);
        writer.prebuilt((12, "discovery"), encoded.discovery().as_ref());
        writer.prebuilt((13, "container"), encoded.container().as_ref());
        writer.optional_text((14, "user"), encoded.user());
        writer.prebuilt((15, "health_check"), encoded.health_check().as_ref());
        writer.prebuilt((16, "kill_policy"), encoded.kill_policy().as_ref());
        if let Some(limits) = encoded.limits() {
            writer.prebuilt_map((17, "limits"), &limits);
        }
    }
}

impl Render for StatusView<'_> {
    fn write(&self, writer: &mut impl MessageWriter) {
        writer.id((1, "task_id"), Some(self.task_id.as_str()));
        writer.enumerator((2, "state"), state(self.state));
        if !self.data.is_empty() {
            writer.bytes((3, "data"), self.data);
        }
        writer.optional_text((4, "message"), self.message);
        writer.id((5, "agent_id"), self.agent_id.map(AgentId::as_str));
        writer.double((6, "timestamp"), seconds(self.at));
        writer.id((7, "executor_id"), self.executor_id);
        if let Some(healthy) = self.healthy {
            writer.flag((8, "healthy"), healthy);
        }
        writer.enumerator((9, "source"), (self.source.number(), self.source.as_str()));
        if let Some(reason) = self.reason {
            writer.enumerator((10, "reason"), (reason.number(), reason.as_str()));
        }
        if let Some(uuid) = &self.uuid {
            writer.bytes((11, "uuid"), &uuid.0);
        }
        let encoded = EncodedStatus::of(self);
        write_optional_labels((12, "labels"), encoded.labels().as_ref(), writer);
        writer.prebuilt((13, "container_status"), encoded.container_status().as_ref());
        write_time((14, "unreachable_time"), self.unreachable_at, writer);
        writer.prebuilt((15, "check_status"), encoded.check_status().as_ref());
        writer.prebuilt((16, "limitation"), encoded.limitation().as_ref());
    }
}

const fn state(state: TaskState) -> (i32, &'static str) {
    (state.number(), state.as_str())
}

#[inline(always)]
fn write_optional_labels(
    field: Field,
    encoded: Option<&v1::Labels>,
    writer: &mut impl MessageWriter,
) {
    if let Some(encoded) = encoded {
        write_labels(
            field,
            encoded.labels.iter().map(|it| (&*it.key, it.value.as_deref())),
            writer,
        );
    }
}
