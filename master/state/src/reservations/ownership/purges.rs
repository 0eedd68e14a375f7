//! Purges destroy and unreserve everything of a role, a framework or a label set as one job. A
//! purge claims what exists when it is committed, and never anything made later.
//!
//! Claims are stored with their agents, so they wait for an absent agent and disappear with a gone
//! one. A purge runs until it has no claims left.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::{Label, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::reclaim::Step;
use crate::agents::Agent;
use crate::command::{Change, Effect, Response, limits};
use crate::reservations::safeguards::{SafeguardKind, volume_name};
pub use crate::values::{PurgeId, Scope};
use crate::{Moment, State};

/// The record of a running or recently ended purge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    pub id: PurgeId,
    /// The resources that the purge selects.
    pub scope: Scope,
    /// The principal that started the purge, in whose name its operations run.
    pub principal: Option<Principal>,
    /// Wall time of its start, for display.
    pub started_at: Timestamp,
    /// Number of DESTROY orders issued.
    pub destroyed: u64,
    /// Number of UNRESERVE orders issued.
    pub unreserved: u64,
    /// Number of volumes that were skipped at the start.
    pub kept: u64,
    /// Whether the purge was cancelled.
    pub is_cancelled: bool,
}

/// The remaining work of a purge on one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) scope: Arc<Scope>,
    pub(crate) remaining: Resources,
    /// The claim ends only when the agent has confirmed this order.
    pub(crate) last_order: Seq,
}

/// The reason that a purge skips a volume and its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// The volume is protected or in the trash.
    Guarded(SafeguardKind),
    /// The volume's directory is missing, so its data may be elsewhere.
    Unavailable,
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guarded(guard) => guard.fmt(f),
            Self::Unavailable => f.write_str("unavailable"),
        }
    }
}

impl Agent {
    /// Returns the volumes and dynamically reserved resources in a scope.
    pub fn in_scope<'a>(&'a self, scope: &Scope) -> impl Iterator<Item = &'a Resource> {
        self.total.iter().filter(|resource| self.is_in_scope(scope, resource))
    }

    /// Returns whether a resource matches a scope, whether or not the agent has it.
    #[must_use]
    pub fn is_in_scope(&self, scope: &Scope, resource: &Resource) -> bool {
        let Some(top) = resource.reservations.last() else { return false };
        let has_label = |wanted: &Label| {
            let mut labels = top.labels.as_slice().iter();
            labels
                .any(|label| label == wanted || (label.key == wanted.key && wanted.value.is_none()))
        };
        (resource.is_persistent_volume() || resource.is_dynamically_reserved())
            && match scope {
                Scope::Role(role) => top.role == *role,
                Scope::Framework(id) => self.owner(resource) == Some(id),
                Scope::Labels(labels) => labels.iter().all(has_label),
            }
    }

    /// Returns the reason that purges skip a resource, if any.
    #[must_use]
    pub fn skip_reason(&self, resource: &Resource) -> Option<SkipReason> {
        if let Some(safeguard) = self.safeguard(resource) {
            return Some(SkipReason::Guarded(safeguard.kind()));
        }
        (!self.is_available(&volume_name(resource)?)).then_some(SkipReason::Unavailable)
    }

    /// Returns the purges running on this agent, each with the resources that it has yet to remove.
    pub fn claims(&self) -> impl Iterator<Item = (PurgeId, &Resources)> {
        self.ownership.claims.iter().map(|(id, claim)| (*id, &claim.remaining))
    }

    /// Releases claims on the inputs of any order: they are either removed or wanted again. When a
    /// claimed volume is destroyed, its disk is claimed instead.
    pub(super) fn update_claims(&mut self, order: &Operation) {
        if self.ownership.claims.is_empty() {
            return;
        }
        match order {
            Operation::Destroy { volumes } => self.claim_disks_of(volumes),
            Operation::Create { volumes } => {
                // An existing claim with this volume id is for a volume that the agent failed to
                // create.
                self.unclaim(volumes);
                self.unclaim(&order.consumed());
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => self.unclaim(&order.consumed()),
            Operation::Launch(_) => {}
        }
    }

    /// Removes resources from all claims.
    pub(crate) fn unclaim(&mut self, resources: &[Resource]) {
        self.change_claims(|_, claim| {
            resources.iter().for_each(|resource| claim.remaining.subtract(resource))
        });
    }

    /// Replaces the claims on removed volumes with claims on their disks, if those are in scope.
    pub(super) fn claim_disks_of(&mut self, volumes: &[Resource]) {
        self.change_claims(|agent, claim| {
            for volume in volumes {
                let disk = volume.to_plain_disk();
                if claim.remaining.contains_one(volume) && agent.is_in_scope(&claim.scope, &disk) {
                    claim.remaining.add(&disk);
                }
                claim.remaining.subtract(volume);
            }
        });
    }

    fn change_claims(&mut self, change: impl Fn(&Self, &mut Claim)) {
        let changed = self.ownership.claims.iter().map(|(id, claim)| {
            let mut claim = claim.clone();
            change(self, &mut claim);
            (*id, claim)
        });
        self.ownership.claims = changed.collect();
    }

    /// Returns the steps that a purge can take on this agent now.
    pub(super) fn purge_steps(&self, id: PurgeId) -> impl Iterator<Item = Step> {
        let claim = self.ownership.claims.get(&id).filter(|_| self.accepts_operations().is_ok());
        let is_finished =
            claim.is_some_and(|it| it.remaining.is_empty() && it.last_order <= self.confirmed_seq);
        let left = claim.into_iter().flat_map(|claim| claim.remaining.iter());
        let steps = left.filter_map(|resource| match self.total.contains_one(resource) {
            true if self.skip_reason(resource).is_some() => Some(Step::Skip(resource.clone())),
            true => self.release_operation(resource).map(Step::Order),
            false => Some(Step::ReleaseMissing(resource.clone())),
        });
        steps.chain(is_finished.then_some(Step::EndClaim(id)))
    }
}

impl State {
    /// Returns running and recently ended purges, oldest first.
    pub fn purges(&self) -> impl Iterator<Item = &Purge> {
        self.reservations.purges.values()
    }

    /// Looks up a purge by id.
    #[must_use]
    pub fn purge(&self, id: PurgeId) -> Option<&Purge> {
        self.reservations.purges.get(&id)
    }

    /// Starts a purge. Scans the resources of all agents once.
    pub(crate) fn start_purge(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        scope: &Scope,
    ) -> (Response, Vec<Effect>) {
        let id = PurgeId(self.reservations.purges.last().map_or(1, |(last, _)| last.0 + 1));
        self.evict_old_purges();
        let mut kept = 0;
        let claimed = self.agents().filter_map(|agent| {
            let (skipped, selected): (Vec<_>, Vec<_>) =
                agent.in_scope(scope).partition(|it| agent.skip_reason(it).is_some());
            kept += skipped.len() as u64;
            let remaining: Resources = selected.into_iter().collect();
            (!remaining.is_empty()).then(|| (agent.id.clone(), remaining))
        });
        let shared = Arc::new(scope.clone());
        let mut effects = vec![Effect::Change(Change::PurgeStarted(id, Arc::clone(&shared)))];
        for (agent_id, remaining) in claimed.collect::<Vec<_>>() {
            let claim = Claim { scope: Arc::clone(&shared), remaining, last_order: Seq(0) };
            let agent = self.agent_mut(&agent_id).expect("found above");
            agent.ownership.claims.insert_mut(id, claim);
            effects.push(Effect::CapacityChanged(agent_id));
        }
        let purge = Purge {
            id,
            scope: scope.clone(),
            principal: principal.cloned(),
            started_at: now.wall,
            destroyed: 0,
            unreserved: 0,
            kept,
            is_cancelled: false,
        };
        self.reservations.purges.insert_mut(id, purge);
        (Response::PurgeStarted { purge_id: id }, effects)
    }

    /// Cancels a purge by releasing its remaining claims. Does nothing if it has ended.
    pub(crate) fn cancel_purge(&mut self, id: PurgeId) -> (Response, Vec<Effect>) {
        let claimed = self.agents().filter(|agent| agent.ownership.claims.contains_key(&id));
        let claimed: Vec<AgentId> = claimed.map(|agent| agent.id.clone()).collect();
        let mut effects = Vec::new();
        if let Some(purge) = self.reservations.purges.get_mut(&id).filter(|_| !claimed.is_empty()) {
            purge.is_cancelled = true;
            effects.push(Effect::Change(Change::PurgeCancelled(id)));
        }
        for agent_id in claimed {
            self.agent_mut(&agent_id).expect("found above").ownership.claims.remove_mut(&id);
            effects.push(Effect::CapacityChanged(agent_id));
        }
        (Response::Done, effects)
    }

    fn evict_old_purges(&mut self) {
        let running = self.agents().flat_map(Agent::claims).map(|(id, _)| id);
        let running: BTreeSet<PurgeId> = running.collect();
        let ended = self.reservations.purges.keys().rev().filter(|id| !running.contains(id));
        for id in ended.skip(limits::ENDED_PURGES_MAX).copied().collect::<Vec<_>>() {
            self.reservations.purges.remove_mut(&id);
        }
    }
}
