//! What frameworks said of themselves, their tasks and executors, read back from the messages
//! as they came: nobody else looks at it. Pure. Must not know an answer's form. Next: `task.rs`.

use prost::Message as _;
use proto::convert::shown::GivenTask;
use proto::mesos::v1;

pub(super) use proto::convert::shown::unversioned::{json, labels};

use crate::state::frameworks::Framework;
use crate::state::tasks::{Executor, Task};

/// What is shown of a task's message.
pub(crate) fn task(task: &Task) -> GivenTask {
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
