//! The resources that jobs have locked on an agent. `addons/jobs/` takes and releases the locks.

use resources::resource::Resource;
use resources::types::id::CheckpointId;
use serde::{Deserialize, Serialize};

/// The resources of one job on one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) kind: LockKind,
    pub(crate) parts: Vec<Part>,
}

/// A locked volume or reserved amount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) resource: Resource,
    /// The number of reservations that the target had already. Releasing the part, on either
    /// agent, removes only those above.
    pub(crate) depth: usize,
}

/// The role of a locked copy. Only an `Original` is offered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LockKind {
    /// On the source, while tasks may still use it.
    Original,
    /// On the source, from the time that its tasks are stopped.
    Stopped,
    /// On the target, before the switch.
    Incoming,
    /// On the target of a job that was cancelled or failed, until it is released.
    Discarded,
    /// On the source after the switch, until it is released. Names the agent with the current copy.
    LeftBehind(CheckpointId),
    /// On the lost agent of a recovered instance, until an operator chooses a copy.
    Superseded,
}
