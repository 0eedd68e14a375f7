//! A task as readers see it, `mesos.v1.Task`. One answer holds hundreds of thousands, and to build
//! each as a message takes thirty allocations: so its wire form is written directly, byte for byte
//! as prost would, which a test holds it to. Next: `shown/given.rs`.

mod given;
mod resource;

use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{btree_map, message, string};
use resources::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use resources::resource::Resource;
use resources::role::Role;
use resources::task::{TaskState, TaskStatus};

pub use self::given::{GivenStatus, GivenTask};
use super::status::seconds;
use crate::fields::{put_delimited, put_fixed64, put_nested, put_varint};
use crate::json::Printer;
use crate::mesos::v1;

/// Room for the wire form of most tasks.
const USUAL_BYTES: usize = 512;

/// A task on record.
#[derive(Debug, Clone, Copy)]
pub struct ShownTask<'a> {
    /// Shown to users.
    pub name: &'a str,
    /// Its name.
    pub task_id: &'a TaskId,
    /// Whose it is.
    pub framework_id: &'a FrameworkId,
    /// Who runs it; none for a command.
    pub executor_id: Option<&'a ExecutorId>,
    /// Where it runs.
    pub agent_id: &'a AgentId,
    /// Where it stands.
    pub state: TaskState,
    /// What it uses.
    pub resources: &'a [Resource],
    /// The role that this is allocated to.
    pub role: &'a Role,
    /// The last thing that was said of it.
    pub status: Option<&'a TaskStatus>,
    /// `mesos.v1.TaskInfo` as it was given.
    pub info: &'a [u8],
}

impl ShownTask<'_> {
    /// The message, for who needs few of them.
    #[must_use]
    pub fn message(&self) -> v1::Task {
        v1::Task::decode(self.wire().as_slice()).expect("it was written as such a message")
    }

    /// Appends its JSON.
    pub fn print(&self, out: &mut Vec<u8>) {
        static PRINTER: LazyLock<Printer> = LazyLock::new(Printer::of::<v1::Task>);
        PRINTER.print(&self.wire(), out);
    }

    /// Appends its wire form, inside the fields of these numbers, the outermost first.
    pub fn write_within(&self, path: &[u32], out: &mut Vec<u8>) {
        match path {
            [] => self.write(out),
            [number, rest @ ..] => put_nested(*number, out, |out| self.write_within(rest, out)),
        }
    }

    fn wire(&self) -> Vec<u8> {
        let mut wire = Vec::with_capacity(USUAL_BYTES);
        self.write(&mut wire);
        wire
    }

    fn write(&self, out: &mut Vec<u8>) {
        put_text(1, Some(self.name), out);
        put_id(2, Some(self.task_id.as_str()), out);
        put_id(3, Some(self.framework_id.as_str()), out);
        put_id(4, self.executor_id.map(ExecutorId::as_str), out);
        put_id(5, Some(self.agent_id.as_str()), out);
        put_enum(6, self.state.number(), out);
        for resource in self.resources {
            put_nested(7, out, |out| resource::write(resource, self.role, out));
        }
        if let Some(status) = self.status {
            put_nested(8, out, |out| write_status(status, out));
            put_enum(9, status.state.number(), out);
            if let Some(uuid) = &status.uuid {
                put_delimited(10, &uuid.0, out);
            }
        }
        let given = GivenTask::of(self.info);
        put_message(11, given.labels.as_ref(), out);
        put_message(12, given.discovery.as_deref(), out);
        put_message(13, given.container.as_deref(), out);
        put_text(14, given.user(), out);
        put_message(15, given.health_check.as_deref(), out);
        put_message(16, given.kill_policy.as_ref(), out);
        let (key, key_len) = (string::encode, string::encoded_len);
        let (value, value_len) = (message::encode, message::encoded_len);
        btree_map::encode(key, key_len, value, value_len, 17, &given.limits, out);
    }
}

/// `mesos.v1.TaskStatus`.
fn write_status(status: &TaskStatus, out: &mut Vec<u8>) {
    put_id(1, Some(status.task_id.as_str()), out);
    put_enum(2, status.state.number(), out);
    if !status.data.is_empty() {
        put_delimited(3, status.data.as_bytes(), out);
    }
    put_text(4, status.message.as_deref(), out);
    put_id(5, status.agent_id.as_ref().map(AgentId::as_str), out);
    put_fixed64(6, seconds(status.at).to_bits(), out);
    put_id(7, status.executor_id.as_ref().map(ExecutorId::as_str), out);
    if let Some(healthy) = status.healthy {
        put_varint(8, healthy.into(), out);
    }
    put_enum(9, status.source.number(), out);
    if let Some(reason) = status.reason {
        put_enum(10, reason.number(), out);
    }
    if let Some(uuid) = &status.uuid {
        put_delimited(11, &uuid.0, out);
    }
    GivenStatus::of(status).encode_raw(out);
}

#[inline]
fn put_text(number: u32, text: Option<&str>, out: &mut Vec<u8>) {
    if let Some(text) = text {
        put_delimited(number, text.as_bytes(), out);
    }
}

/// A message whose only field is a text.
#[inline]
fn put_id(number: u32, id: Option<&str>, out: &mut Vec<u8>) {
    if id.is_some() {
        put_nested(number, out, |out| put_text(1, id, out));
    }
}

#[inline]
fn put_enum(number: u32, value: impl Into<i32>, out: &mut Vec<u8>) {
    put_varint(number, i64::from(value.into()).cast_unsigned(), out);
}

fn put_message(number: u32, value: Option<&impl Message>, out: &mut Vec<u8>) {
    if let Some(value) = value {
        message::encode(number, value, out);
    }
}
