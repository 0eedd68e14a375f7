//! What frameworks said of themselves, their tasks and executors, read back from the messages
//! as they came: nobody else looks at it. Pure. Must not know an answer's form. Next: `task.rs`.

use prost::{Message as _, Name};
use proto::convert::render::GivenTask;
use proto::mesos::v1;
use serde_json::Value;

use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::{Executor, Task};

/// What is shown of a task's message.
pub(crate) fn task(task: &Task) -> GivenTask<'_> {
    GivenTask::of(task.info.as_bytes())
}

/// The message of an executor.
pub(crate) fn executor(executor: &Executor) -> v1::ExecutorInfo {
    v1::ExecutorInfo::decode(executor.info.wire.as_bytes()).unwrap_or_default()
}

/// The message of a framework.
pub(crate) fn framework(framework: &Framework) -> v1::FrameworkInfo {
    v1::FrameworkInfo::decode(framework.info.wire.as_bytes()).unwrap_or_default()
}

/// A framework's constraints on agents, if it gave any.
pub(crate) fn constraints(framework: &Framework) -> Option<v1::scheduler::OfferConstraints> {
    let given = framework.constraints.as_bytes();
    (!given.is_empty()).then(|| v1::scheduler::OfferConstraints::decode(given).ok())?
}

/// A message as a JSON value with Mesos' rules.
pub(super) fn json<M: Name>(message: &M) -> Value {
    serde_json::from_slice(&proto::json::encode(message)).unwrap_or_default()
}

/// Labels as the list that the unversioned endpoints print.
pub(super) fn labels(labels: &v1::Labels) -> Vec<Value> {
    labels.labels.iter().map(json).collect()
}
