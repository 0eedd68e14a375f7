//! A task as `/tasks` and `/state` show it (spec §6.2). Next: `../quota.rs`.

use std::collections::BTreeMap;

use prost::Name;
use resources::task::TaskStatus;
use serde::Serialize;
use serde_json::Value;

use super::given::{GivenStatus, GivenTask};
use super::{Amount, ShownTask, Summary};
use crate::convert::status::seconds;
use crate::json::scalar;
use crate::mesos::v1;

/// A task.
#[derive(Debug, Serialize)]
pub struct TaskShape<'a> {
    id: &'a str,
    name: &'a str,
    framework_id: &'a str,
    /// Empty for a command.
    executor_id: &'a str,
    slave_id: &'a str,
    state: &'static str,
    resources: Summary<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    limits: BTreeMap<String, Amount>,
    role: &'a str,
    /// The last one alone: the ones before are not kept.
    statuses: Vec<StatusShape>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    discovery: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health_check: Option<Value>,
}

/// What was said of a task.
#[derive(Debug, Serialize)]
struct StatusShape {
    state: &'static str,
    timestamp: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container_status: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy: Option<bool>,
}

impl<'a> TaskShape<'a> {
    /// Appends these as JSON, with commas between them. A few dozen at a time go fastest.
    pub fn append_all(tasks: &[ShownTask<'_>], out: &mut Vec<u8>) {
        ShownTask::fetch(tasks);
        for (place, task) in tasks.iter().enumerate() {
            if place > 0 {
                out.push(b',');
            }
            scalar::plain(&TaskShape::of(task), out);
        }
    }

    /// What is told of a task.
    #[must_use]
    pub fn of(task: &ShownTask<'a>) -> Self {
        let info = GivenTask::of(task.info);
        let limits = info.limits.iter();
        Self {
            id: task.task_id.as_str(),
            name: task.name,
            framework_id: task.framework_id.as_str(),
            executor_id: task.executor_id.map_or("", |id| id.as_str()),
            slave_id: task.agent_id.as_str(),
            state: task.state.as_str(),
            resources: Summary::of(task.resources.iter()),
            limits: limits.map(|(name, most)| (name.clone(), limit(most))).collect(),
            role: task.role.as_str(),
            statuses: task.status.map(StatusShape::of).into_iter().collect(),
            user: info.user().map(str::to_owned),
            labels: info.labels.as_ref().map(labels),
            discovery: info.discovery.as_deref().map(json),
            container: info.container.as_deref().map(json),
            health_check: info.health_check.as_deref().map(json),
        }
    }
}

impl StatusShape {
    fn of(status: &TaskStatus) -> Self {
        let wire = GivenStatus::of(status);
        Self {
            state: status.state.as_str(),
            timestamp: seconds(status.at),
            labels: wire.labels.as_ref().map(labels),
            container_status: wire.container_status.as_deref().map(json),
            healthy: status.healthy,
        }
    }
}

/// A message as a JSON value with Mesos' rules.
#[must_use]
pub fn json<M: Name>(message: &M) -> Value {
    serde_json::from_slice(&crate::json::encode(message)).unwrap_or_default()
}

/// Labels as the list that the unversioned endpoints print.
#[must_use]
pub fn labels(labels: &v1::Labels) -> Vec<Value> {
    labels.labels.iter().map(json).collect()
}

/// A limit of a task; infinite ones have no JSON number.
fn limit(limit: &v1::value::Scalar) -> Amount {
    match limit.value.is_finite() {
        true => Amount::Number(limit.value),
        false => Amount::Text("Infinity".to_owned()),
    }
}
