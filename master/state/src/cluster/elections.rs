//! The recent elections and their causes. An election is planned only if the log said beforehand
//! that the leader would give up its term. The successor's announcement then decides the cause, so
//! a failover needs no further entry.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use resources::cluster::members::MemberChange;
use resources::types::id::{MasterId, Term};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::State;
use crate::command::level;
use crate::values::ElectionCause;

/// The number of elections that are kept.
pub const ELECTIONS_MAX: usize = 100;
/// A plan lapses after this much cluster time, so that a fault without effect does not excuse a
/// later crash. Cluster time stands still during the election itself.
const PLAN_LIFETIME: Duration = Duration::from_secs(10);

/// The start of a leader's term.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionRecord {
    /// The Raft term.
    pub term: Term,
    /// The elected master.
    pub leader: MasterId,
    /// Wall time of its announcement.
    pub at: Timestamp,
    /// `None` if the term began before the masters recorded causes.
    pub cause: Option<ElectionCause>,
}

/// The replicated history of elections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionLog {
    recent: VecDeque<ElectionRecord>,
    unplanned: u64,
    /// The cause of the next election, and the cluster time until which it applies.
    plan: Option<(ElectionCause, Timestamp)>,
}

impl ElectionLog {
    /// Returns the recent elections, newest first.
    pub fn recent(&self) -> impl Iterator<Item = &ElectionRecord> {
        self.recent.iter()
    }

    /// Returns the number of unplanned elections, including those that are no longer listed.
    #[must_use]
    pub const fn unplanned(&self) -> u64 {
        self.unplanned
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the log of restored masters, which may use the same terms again.
    pub(crate) fn restored(&self) -> Self {
        Self { unplanned: self.unplanned, ..Self::default() }
    }
}

impl State {
    /// Returns the history of elections.
    #[must_use]
    pub fn elections(&self) -> &ElectionLog {
        &self.cluster.elections
    }

    /// Sets the cause of the election that ends `term`, unless that term is over.
    pub(crate) fn plan_election(&mut self, term: Term, cause: ElectionCause) {
        if self.cluster.elections.recent.front().is_some_and(|it| it.term == term) {
            Arc::make_mut(&mut self.cluster.elections).plan =
                Some((cause, self.clock + PLAN_LIFETIME));
        }
    }

    /// Records the election of the leader that has just announced itself.
    pub(crate) fn record_election(&mut self) {
        let previous = self.cluster.elections.recent.front();
        let cause = previous.map_or(ElectionCause::First, |it| self.cause_of_end(it));
        self.list_leader(Some(cause));
    }

    /// Starts the history with the current leader, once the level has risen from `old_level`.
    pub(crate) fn start_election_log(&mut self, old_level: u32) {
        self.list_leader((old_level == level::FIRST).then_some(ElectionCause::First));
    }

    fn cause_of_end(&self, ended: &ElectionRecord) -> ElectionCause {
        if let Some((cause, until)) = self.cluster.elections.plan
            && cause != ElectionCause::Unplanned
            && self.clock <= until
        {
            return cause;
        }
        // Only the first pending change runs, and only the leader that accepted a transfer does it.
        let Some(running) = self.member_operations_pending().next() else {
            return ElectionCause::Unplanned;
        };
        if running.change.removed_member() == Some(ended.leader) {
            ElectionCause::Membership
        } else if matches!(running.change, MemberChange::TransferLeader { .. })
            && running.accepted_by == Some((ended.leader, ended.term))
        {
            ElectionCause::Transfer
        } else {
            ElectionCause::Unplanned
        }
    }

    fn list_leader(&mut self, cause: Option<ElectionCause>) {
        let Some(leader) = &self.leader else { return };
        let (term, at) = (leader.term, leader.elected_at);
        // A leader that briefly loses its quorum announces the same term again.
        let is_listed = self.cluster.elections.recent.front().is_some_and(|it| it.term == term);
        if is_listed || self.level < level::DRILL_RESULTS {
            return;
        }
        let log = Arc::make_mut(&mut self.cluster.elections);
        log.recent.push_front(ElectionRecord { term, leader: leader.master_id, at, cause });
        log.recent.truncate(ELECTIONS_MAX);
        log.unplanned += u64::from(cause == Some(ElectionCause::Unplanned));
        log.plan = None;
        if cause == Some(ElectionCause::Drill) {
            Arc::make_mut(&mut self.cluster.drill_log).count_election();
        }
    }
}
