//! Decodes the framework, task and executor messages that the state stores as raw protobuf.

use prost::{Message as _, Name};
use proto::convert::render::EncodedTask;
use proto::mesos::v1;
use serde_json::Value;

use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::{Executor, Task};

/// Returns the displayed fields of a task's `TaskInfo`.
pub(crate) fn task(task: &Task) -> EncodedTask<'_> {
    EncodedTask::of(task.info.as_bytes())
}

/// Decodes an executor's `ExecutorInfo`.
pub(crate) fn executor(executor: &Executor) -> v1::ExecutorInfo {
    v1::ExecutorInfo::decode(executor.info.wire.as_bytes()).unwrap_or_default().without_secrets()
}

/// Decodes a framework's `FrameworkInfo`.
pub(crate) fn framework(framework: &Framework) -> v1::FrameworkInfo {
    v1::FrameworkInfo::decode(framework.info.wire.as_bytes()).unwrap_or_default()
}

/// Decodes a framework's offer constraints, if it has any.
pub(crate) fn constraints(framework: &Framework) -> Option<v1::scheduler::OfferConstraints> {
    let bytes = framework.constraints.as_bytes();
    (!bytes.is_empty()).then(|| v1::scheduler::OfferConstraints::decode(bytes).ok())?
}

/// Converts a message to JSON by Mesos' rules.
pub(super) fn json<M: Name>(message: &M) -> Value {
    serde_json::from_slice(&proto::json::encode(message)).unwrap_or_default()
}

/// Converts labels to the list form of the unversioned endpoints.
pub(super) fn labels(labels: &v1::Labels) -> Vec<Value> {
    labels.labels.iter().map(json).collect()
}
