//! The signs that a framework is stuck. Only the leader has them, and they end with its term.

use std::time::Duration;

use resources::resource::Resource;
use resources::types::id::AgentId;

use crate::state::command::refusal::Cause;

/// A sign that a framework makes no progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stall {
    /// It repeats an operation that is refused.
    Refused {
        /// The last attempt.
        attempt: Attempt,
        /// The number of calls since an operation of this type last ran on the agent.
        times: u32,
    },
    /// It has held offers for long without an answer.
    Holding {
        /// The agent of the oldest.
        agent_id: AgentId,
        /// The age of the oldest.
        age: Duration,
        /// The number of such offers.
        count: usize,
    },
}

/// A refused operation, without the ids that a framework may change in each attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The Mesos name of its type.
    pub kind: String,
    /// Its agent, unless the offers were unknown.
    pub agent_id: Option<AgentId>,
    /// The first resources that it would consume. Empty for a launch or an invalid operation.
    pub consumed: Vec<Resource>,
    /// The reason.
    pub cause: Cause,
    /// Whether the framework's principal lacks the permission.
    pub is_denied: bool,
}
