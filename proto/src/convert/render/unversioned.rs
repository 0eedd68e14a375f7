//! Serializes tasks for `/tasks` and `/state`.

use std::collections::BTreeMap;

use resources::task::status_view::StatusView;

use super::stored::{GivenStatus, GivenTask};
use super::task::Family;
use super::{Amount, ShownTask, ShownTasks, Summary};
use crate::convert::status::seconds;
use crate::mesos::v1;
use crate::writer::{Field, Json, Pen as _};

/// Appends tasks as JSON, with commas between them.
pub fn append_tasks(tasks: ShownTasks<'_, '_>, out: &mut Vec<u8>) {
    let mut family = Family::default();
    Json::append(out, |pen| {
        tasks.for_each(|task| pen.object(|pen| write_task(&task, &mut family, pen)));
    });
}

/// These fields exist only in JSON, so they have no numbers.
const fn key(name: &'static str) -> Field {
    (0, name)
}

fn write_task<'a>(task: &ShownTask<'a>, family: &mut Family<'a>, pen: &mut Json) {
    let given = GivenTask::of(task.info);
    pen.text(key("id"), task.task_id.as_str());
    pen.text(key("name"), task.name);
    pen.text(key("framework_id"), task.framework_id.as_str());
    pen.text(key("executor_id"), task.executor_id.map_or("", |id| id.as_str()));
    pen.text(key("slave_id"), task.agent_id.as_str());
    pen.text(key("state"), task.state.as_str());
    family.resources(task, pen, |pen| pen.value(key("resources"), &Summary::of(task.resources)));
    if let Some(limits) = given.limits() {
        let limits = limits.iter().map(|(name, most)| (name, limit(most)));
        pen.value(key("limits"), &limits.collect::<BTreeMap<_, _>>());
    }
    pen.text(key("role"), task.role.as_str());
    // Only the latest status is stored.
    pen.array(key("statuses"), &task.status, write_status);
    pen.optional_text(key("user"), given.user());
    write_labels(given.labels().as_ref(), pen);
    pen.built(key("discovery"), given.discovery().as_ref());
    pen.built(key("container"), given.container().as_ref());
    pen.built(key("health_check"), given.health_check().as_ref());
}

fn write_status(status: &StatusView<'_>, pen: &mut Json) {
    let given = GivenStatus::of(status);
    pen.text(key("state"), status.state.as_str());
    pen.double(key("timestamp"), seconds(status.at));
    write_labels(given.labels().as_ref(), pen);
    pen.built(key("container_status"), given.container_status().as_ref());
    if let Some(healthy) = status.healthy {
        pen.flag(key("healthy"), healthy);
    }
}

fn write_labels(given: Option<&v1::Labels>, pen: &mut Json) {
    if let Some(given) = given {
        pen.array(key("labels"), &given.labels, |label, pen| {
            pen.text(key("key"), &label.key);
            pen.optional_text(key("value"), label.value.as_deref());
        });
    }
}

/// A limit of a task; infinite ones have no JSON number.
fn limit(limit: &v1::value::Scalar) -> Amount {
    match limit.value.is_finite() {
        true => Amount::Number(limit.value),
        false => Amount::Text("Infinity".to_owned()),
    }
}
