//! Per-agent timers, indexed by agent and by time.

use std::collections::{BTreeMap, BTreeSet};

use resources::types::id::AgentId;
use resources::types::time::Timestamp;

/// At most one timestamp per agent.
#[derive(Debug, Default)]
pub(super) struct Timers {
    by_agent: BTreeMap<AgentId, Timestamp>,
    by_time: BTreeSet<(Timestamp, AgentId)>,
}

impl Timers {
    /// Starts a timer. A running timer is left unchanged.
    pub(super) fn start(&mut self, agent_id: &AgentId, at: Timestamp) {
        if !self.by_agent.contains_key(agent_id) {
            self.by_agent.insert(agent_id.clone(), at);
            self.by_time.insert((at, agent_id.clone()));
        }
    }
    /// Cancels the agent's timer, if any.
    pub(super) fn cancel(&mut self, agent_id: &AgentId) {
        if let Some(at) = self.by_agent.remove(agent_id) {
            self.by_time.remove(&(at, agent_id.clone()));
        }
    }
    pub(super) fn contains(&self, agent_id: &AgentId) -> bool {
        self.by_agent.contains_key(agent_id)
    }
    /// Iterates over all timers, earliest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (Timestamp, &AgentId)> {
        self.by_time.iter().map(|(at, agent_id)| (*at, agent_id))
    }
}
