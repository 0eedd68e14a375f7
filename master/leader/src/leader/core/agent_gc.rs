//! Garbage collection of absent agents: those past the maximum age, and the longest absent ones
//! beyond the maximum count. The state decides whether an agent is eligible.
//!
//! Ages use wall time, which is comparable across leaders. A wrong clock only makes collection
//! early or late; no data is lost.

use std::time::Duration;

use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::frameworks::propose;
use crate::leader::types::event::{Action, Origin};
use crate::state::State;
use crate::state::command::CommandKind;

/// Maximum number of agents removed by one command.
const AGENTS_PER_COMMAND_MAX: usize = 1_024;

/// Settings for the garbage collection of absent agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgentGcPolicy {
    /// `--registry-gc-interval`: time between collections.
    pub interval: Duration,
    /// `--registry-max-agent-age`: absence after which an agent is removed.
    pub age_max: Duration,
    /// `--registry-max-agent-count`: number of absent agents above which the longest absent are
    /// removed.
    pub count_max: usize,
}

impl Default for AgentGcPolicy {
    fn default() -> Self {
        let (interval, age_max) = (Duration::from_secs(900), Duration::from_secs(1_209_600));
        Self { interval, age_max, count_max: 102_400 }
    }
}

/// Periodically proposes the removal of absent agents.
#[derive(Debug)]
pub(crate) struct AgentGc {
    policy: AgentGcPolicy,
    /// Cluster time of the next collection.
    next_run_at: Option<Timestamp>,
}

impl AgentGc {
    pub(crate) const fn new(policy: AgentGcPolicy) -> Self {
        Self { policy, next_run_at: None }
    }

    /// Resets the timer, so that a term's first collection runs after one interval.
    pub(crate) const fn become_leader(&mut self) {
        self.next_run_at = None;
    }

    /// Runs a collection if one is due. `now` is cluster time.
    pub(crate) fn tick(
        &mut self,
        state: &State,
        now: Timestamp,
        wall: Timestamp,
    ) -> Option<Action> {
        let AgentGcPolicy { interval, age_max, count_max } = self.policy;
        let next = *self.next_run_at.get_or_insert(now + interval);
        if now < next {
            return None;
        }
        self.next_run_at = Some(now + interval);
        let absent = state.agents().filter_map(|agent| agent.presence.absent_since());
        let excess = absent.count().saturating_sub(count_max);
        let candidates =
            state.agents().filter_map(|agent| Some((agent.forgettable_since()?, &agent.id)));
        let mut candidates: Vec<(Timestamp, &AgentId)> = candidates.collect();
        candidates.sort_unstable();
        let old = candidates.partition_point(|(since, _)| wall.since(*since) >= age_max);
        let count = old.max(excess).min(AGENTS_PER_COMMAND_MAX);
        let candidates = candidates.into_iter().take(count);
        let agents: Vec<_> = candidates.map(|(since, id)| (id.clone(), since)).collect();
        let has_agents = !agents.is_empty();
        has_agents.then(|| propose(Origin::Internal, CommandKind::Forget { agents }))
    }
}
