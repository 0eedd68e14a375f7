//! Serializes tasks for `/tasks` and `/state`.

use std::collections::BTreeMap;

use resources::task::status_view::StatusView;

use super::stored::{EncodedStatus, EncodedTask};
use super::task::ResourceCache;
use super::{Amount, RenderedTask, RenderedTasks, Summary};
use crate::convert::status::seconds;
use crate::mesos::v1;
use crate::writer::{Field, JsonWriter, MessageWriter as _};

/// Appends tasks as JSON, with commas between them.
pub fn append_tasks(tasks: RenderedTasks<'_, '_>, out: &mut Vec<u8>) {
    let mut cache = ResourceCache::default();
    JsonWriter::append(out, |writer| {
        tasks.for_each(|task| writer.object(|writer| write_task(&task, &mut cache, writer)));
    });
}

/// These fields exist only in JSON, so they have no numbers.
const fn key(name: &'static str) -> Field {
    (0, name)
}

fn write_task<'a>(task: &RenderedTask<'a>, cache: &mut ResourceCache<'a>, writer: &mut JsonWriter) {
    let encoded = EncodedTask::of(task.info);
    writer.text(key("id"), task.task_id.as_str());
    writer.text(key("name"), task.name);
    writer.text(key("framework_id"), task.framework_id.as_str());
    writer.text(key("executor_id"), task.executor_id.map_or("", |id| id.as_str()));
    writer.text(key("slave_id"), task.agent_id.as_str());
    writer.text(key("state"), task.state.as_str());
    cache.resources(task, writer, |writer| {
        writer.value(key("resources"), &Summary::of(task.resources))
    });
    if let Some(limits) = encoded.limits() {
        let limits = limits.iter().map(|(name, value)| (name, limit(value)));
        writer.value(key("limits"), &limits.collect::<BTreeMap<_, _>>());
    }
    writer.text(key("role"), task.role.as_str());
    // Only the latest status is stored.
    writer.array(key("statuses"), &task.status, write_status);
    writer.optional_text(key("user"), encoded.user());
    write_labels(encoded.labels().as_ref(), writer);
    writer.prebuilt(key("discovery"), encoded.discovery().as_ref());
    writer.prebuilt(key("container"), encoded.container().as_ref());
    writer.prebuilt(key("health_check"), encoded.health_check().as_ref());
}

fn write_status(status: &StatusView<'_>, writer: &mut JsonWriter) {
    let encoded = EncodedStatus::of(status);
    writer.text(key("state"), status.state.as_str());
    writer.double(key("timestamp"), seconds(status.at));
    write_labels(encoded.labels().as_ref(), writer);
    writer.prebuilt(key("container_status"), encoded.container_status().as_ref());
    if let Some(healthy) = status.healthy {
        writer.flag(key("healthy"), healthy);
    }
}

fn write_labels(encoded: Option<&v1::Labels>, writer: &mut JsonWriter) {
    if let Some(encoded) = encoded {
        writer.array(key("labels"), &encoded.labels, |label, writer| {
            writer.text(key("key"), &label.key);
            writer.optional_text(key("value"), label.value.as_deref());
        });
    }
}

/// A limit of a task; infinite ones have no JSON number.
fn limit(limit: &v1::value::Scalar) -> Amount {
    if limit.value.is_finite() {
        Amount::Number(limit.value)
    } else {
        Amount::Text("Infinity".to_owned())
    }
}
