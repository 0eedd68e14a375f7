//! When absent agents are forgotten: those that have been for too long, and of the others the
//! longest absent ones beyond a number. Whether nothing hangs on one the state decides. Ages are by
//! wall time, which is the same under every leader: where a clock is wrong an agent is forgotten
//! too early or too late, and nothing is lost by that. Must not touch the state. Next:
//! `reclaiming.rs`.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

use std::time::Duration;

use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::frameworks::propose;
use crate::leader::types::event::{Action, Origin};
use crate::state::State;
use crate::state::command::CommandKind;

/// Agents that one command forgets.
const FORGOTTEN_PER_COMMAND_MAX: usize = 1_024;

/// How absent agents are forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forgetting {
    /// `--registry-gc-interval`: how often it is looked.
    pub interval: Duration,
    /// `--registry-max-agent-age`: absent for longer, an agent is forgotten.
    pub age_max: Duration,
    /// `--registry-max-agent-count`: of more absent agents the longest absent are forgotten.
    pub count_max: usize,
}

impl Default for Forgetting {
    fn default() -> Self {
        let (interval, age_max) = (Duration::from_secs(900), Duration::from_secs(1_209_600));
        Self { interval, age_max, count_max: 102_400 }
    }
}

/// Looks for them now and then.
#[derive(Debug)]
pub(crate) struct Sweeper {
    forgetting: Forgetting,
    /// Cluster time.
    next: Option<Timestamp>,
}

impl Sweeper {
    pub(crate) const fn new(forgetting: Forgetting) -> Self {
        Self { forgetting, next: None }
    }

    /// A term begins: its first look is one interval away.
    pub(crate) const fn take_office(&mut self) {
        self.next = None;
    }

    /// Time has passed: `now` in cluster time, `wall` beside it.
    pub(crate) fn tick(
        &mut self,
        state: &State,
        now: Timestamp,
        wall: Timestamp,
    ) -> Option<Action> {
        let Forgetting { interval, age_max, count_max } = self.forgetting;
        let next = *self.next.get_or_insert(now + interval);
        if now < next {
            return None;
        }
        self.next = Some(now + interval);
        let absent = state.agents().filter_map(|agent| agent.presence.absent_since());
        let beyond = absent.count().saturating_sub(count_max);
        let found =
            state.agents().filter_map(|agent| Some((agent.forgettable_since()?, &agent.id)));
        let mut found: Vec<(Timestamp, &AgentId)> = found.collect();
        found.sort_unstable();
        let old = found.partition_point(|(since, _)| wall.since(*since) >= age_max);
        let many = old.max(beyond).min(FORGOTTEN_PER_COMMAND_MAX);
        let found = found.into_iter().take(many);
        let agents: Vec<_> = found.map(|(since, id)| (id.clone(), since)).collect();
        let is_any = !agents.is_empty();
        is_any.then(|| propose(Origin::Nobody, CommandKind::Forget { agents }))
    }
}
