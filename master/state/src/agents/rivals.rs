//! The status of these masters towards another incarnation of the cluster. After a restore or a
//! recovery, both the former and the new masters may run. Those that have the agents are the
//! cluster, and the others record here that they are not.
//!
//! | status | cause | consequence |
//! |---|---|---|
//! | yielding | the former masters lead, and most agents are not back | no new agent, no deletion |
//! | left behind | most agents follow newer masters | no write, and no agent |
//! | claimed | an operator's decision | they never yield |
//!
//! Only an operator's claim, a restore or a recovery ends the first two.

use agent_protocol::message::Registration;
use agent_protocol::rivals::{Admits, Label, Side};
use resources::operation::Operation;
use resources::types::id::Incarnation;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::command::accept::Step;
use crate::command::restore::RestoreCommand;
use crate::command::{CommandKind, Effect, Rejection};
use crate::{Agent, Moment, State};

/// The replicated verdict on another incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RivalStatus {
    /// These masters are a copy, and the agents stay with the given ones.
    Yielding(Side),
    /// The agents have moved on to the given masters.
    LeftBehind(Side),
    /// An operator has said that these masters are the cluster.
    Claimed,
}

impl State {
    /// Returns the verdict on another incarnation, if there is one.
    #[must_use]
    pub const fn rival_status(&self) -> Option<&RivalStatus> {
        self.rival_status.as_ref()
    }

    /// Returns whether the agents have moved on to newer masters.
    #[must_use]
    pub const fn is_left_behind(&self) -> bool {
        matches!(self.rival_status, Some(RivalStatus::LeftBehind(_)))
    }

    /// Describes these masters to an agent. A restored state has no label until its incarnation has
    /// started, because agents would take it for their own masters.
    #[must_use]
    pub fn label(&self) -> Option<Label> {
        let cluster_id = self.cluster_id.clone().filter(|_| !self.is_restored)?;
        let admits = match self.rival_status {
            Some(RivalStatus::Yielding(_)) => Admits::Followers,
            Some(RivalStatus::LeftBehind(_)) => Admits::Nobody,
            Some(RivalStatus::Claimed) | None => Admits::All,
        };
        Some(Label { cluster_id, incarnation: self.incarnation, admits })
    }

    /// Returns whether the leader may announce itself to an agent. Masters that were left behind go
    /// on, so that the agents keep reporting them to the cluster.
    #[must_use]
    pub fn may_call(&self, agent: &Agent) -> bool {
        !(matches!(self.rival_status, Some(RivalStatus::Yielding(_))) && agent.is_awaited())
    }

    /// Returns whether these masters must yield to former ones that still lead. Visits every agent.
    #[must_use]
    pub fn must_yield(&self) -> bool {
        self.rival_status.is_none()
            && self.agents().filter(|it| it.is_awaited()).count() * 2 >= self.agents_len()
    }

    /// Checks that the status admits an agent.
    ///
    /// # Errors
    /// Fails if the agent belongs with other masters.
    pub fn check_admits(&self, registration: &Registration) -> Result<(), Rejection> {
        match &self.rival_status {
            Some(RivalStatus::LeftBehind(side)) => Err(not_the_cluster(side)),
            Some(RivalStatus::Yielding(side)) if self.is_from_earlier_incarnation(registration) => {
                Err(not_the_cluster(side))
            }
            Some(RivalStatus::Yielding(_) | RivalStatus::Claimed) | None => Ok(()),
        }
    }

    /// Checks that the status allows a command. Masters that were left behind only keep their own
    /// records, so that they still elect a leader, which explains the situation and takes a claim.
    pub(crate) fn check_rival_status(&self, kind: &CommandKind) -> Result<(), Rejection> {
        if let CommandKind::RegisterAgent(registration) = kind {
            return self.check_admits(registration);
        }
        let side = match &self.rival_status {
            Some(RivalStatus::LeftBehind(side)) => side,
            // The few agents that follow a copy have the cluster's real volumes.
            Some(RivalStatus::Yielding(side)) if may_lose_data(kind) => side,
            Some(RivalStatus::Yielding(_) | RivalStatus::Claimed) | None => return Ok(()),
        };
        let is_allowed = matches!(
            kind,
            CommandKind::AnnounceLeader { .. }
                | CommandKind::PlanElection { .. }
                | CommandKind::EndMemberChange { .. }
                | CommandKind::RaiseAlarm { .. }
                | CommandKind::RecordRequests { .. }
                | CommandKind::Restore(RestoreCommand::Claim { .. })
        );
        if is_allowed { Ok(()) } else { Err(not_the_cluster(side)) }
    }

    /// Records that the agents are with other masters. The checks are repeated, because a claim or
    /// further agents may have entered the log since the leader decided.
    pub(crate) fn concede(&mut self, side: &Side) {
        if side.incarnation > self.incarnation {
            self.rival_status = Some(RivalStatus::LeftBehind(side.clone()));
        } else if self.must_yield() {
            self.rival_status = Some(RivalStatus::Yielding(side.clone()));
        }
    }

    /// Makes these masters the cluster. Agents accept no lower fence, so if some have followed a
    /// newer incarnation, a still newer one starts.
    pub(crate) fn claim_agents(&mut self, now: Moment, rival: Option<Incarnation>) -> Vec<Effect> {
        let recorded = match self.rival_status.replace(RivalStatus::Claimed) {
            Some(RivalStatus::LeftBehind(side)) => Some(side.incarnation),
            Some(RivalStatus::Yielding(_) | RivalStatus::Claimed) | None => None,
        };
        let Some(newer) = rival.max(recorded).filter(|it| *it > self.incarnation) else {
            return Vec::new();
        };
        self.start_incarnation(now, incarnation_after(newer, now.wall)).1
    }
}

/// Returns the number of a new incarnation. It derives from wall time, because the same backup may
/// be restored twice.
#[must_use]
pub fn incarnation_after(last: Incarnation, wall: Timestamp) -> Incarnation {
    Incarnation(last.0.saturating_add(1).max(wall.since(Timestamp::default()).as_secs()))
}

/// Returns whether a command may remove a volume's data, or lift the holds that protect it.
fn may_lose_data(kind: &CommandKind) -> bool {
    if let CommandKind::Accept { accept, .. } = kind {
        let destroys = |it: &Step| {
            matches!(it, Step::Operate { operation: Ok(Operation::Destroy { .. }), .. })
        };
        return accept.steps.iter().any(destroys);
    }
    matches!(
        kind,
        CommandKind::Operate { .. }
            | CommandKind::Transact { .. }
            | CommandKind::Declare { .. }
            | CommandKind::Safeguard { .. }
            | CommandKind::EmptyTrash { .. }
            | CommandKind::Purge { .. }
            | CommandKind::Reclaim { .. }
            | CommandKind::Reconcile { .. }
            | CommandKind::Move(_)
            | CommandKind::Backup(_)
            | CommandKind::Service(_)
            | CommandKind::Restore(RestoreCommand::Keep { .. } | RestoreCommand::Finish { .. })
    )
}

fn not_the_cluster(side: &Side) -> Rejection {
    Rejection::NotTheCluster { address: side.address.clone() }
}
