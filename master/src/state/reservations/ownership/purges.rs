//! Purges: everything of a role, of a framework or with some labels is destroyed and unreserved as
//! one job. A purge claims what is there when it is committed, and never anything made later. The
//! claims stand with their agents, so that they wait for one that is away and go with one that is
//! gone; a purge runs as long as it has any. Next: `reclaim.rs`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::{Label, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, Principal, Seq};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::reclaim::Step;
use crate::state::agents::Agent;
use crate::state::command::{Change, Effect, Response, limits};
use crate::state::reservations::safeguards::{Guard, name_of};
use crate::state::{Moment, State};

/// Number of a purge, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PurgeId(pub u64);

impl fmt::Display for PurgeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a purge is about. Of a stack only the top counts: a refinement is another role's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// What is reserved for this role.
    Role(Role),
    /// What this framework made.
    Framework(FrameworkId),
    /// What is reserved with all of these labels; one without a value stands for any.
    Labels(Vec<Label>),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role) => write!(f, "role {role}"),
            Self::Framework(id) => write!(f, "framework {id}"),
            Self::Labels(labels) => {
                f.write_str("label")?;
                labels.iter().try_for_each(|Label { key, value }| match value {
                    Some(value) => write!(f, " {key}={value}"),
                    None => write!(f, " {key}"),
                })
            }
        }
    }
}

/// A purge, while it runs and for some time after.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// Its number.
    pub id: PurgeId,
    /// What it is about.
    pub scope: Scope,
    /// Who asked; its operations are in that name.
    pub principal: Option<Principal>,
    /// Wall time of its beginning, for display.
    pub started_at: Timestamp,
    /// Volumes that it has ordered to be destroyed.
    pub destroyed: u64,
    /// Resources that it has ordered to be unreserved.
    pub unreserved: u64,
    /// Volumes that it spared at its beginning.
    pub kept: u64,
    /// Whether it was stopped before its end.
    pub is_cancelled: bool,
}

/// What a purge has still to do on one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) scope: Arc<Scope>,
    pub(crate) left: Resources,
    /// The claim ends only when the agent has confirmed this order.
    pub(crate) last_order: Seq,
}

/// Why a purge leaves a volume alone, with the disk under it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spared {
    /// It is protected, or can still be restored.
    Guarded(Guard),
    /// Its directory is missing: the data may be somewhere else.
    Unavailable,
}

impl fmt::Display for Spared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guarded(guard) => guard.fmt(f),
            Self::Unavailable => f.write_str("unavailable"),
        }
    }
}

impl Agent {
    /// The volumes and dynamically reserved resources of a scope.
    pub fn within<'a>(&'a self, scope: &Scope) -> impl Iterator<Item = &'a Resource> {
        self.total.iter().filter(|resource| self.is_within(scope, resource))
    }

    /// Whether a resource is one of them, or would be if it were there.
    #[must_use]
    pub fn is_within(&self, scope: &Scope, resource: &Resource) -> bool {
        let Some(top) = resource.reservations.last() else { return false };
        let has = |wanted: &Label| {
            let mut labels = top.labels.as_slice().iter();
            labels.any(|own| own == wanted || (own.key == wanted.key && wanted.value.is_none()))
        };
        (resource.is_persistent_volume() || resource.is_dynamically_reserved())
            && match scope {
                Scope::Role(role) => top.role == *role,
                Scope::Framework(id) => self.maker(resource) == Some(id),
                Scope::Labels(labels) => labels.iter().all(has),
            }
    }

    /// Why no purge takes a resource, if none does.
    #[must_use]
    pub fn spared(&self, resource: &Resource) -> Option<Spared> {
        if let Some(safeguard) = self.safeguard(resource) {
            return Some(Spared::Guarded(safeguard.kind()));
        }
        let name = name_of(resource)?;
        let mut unavailable = self.unavailable.iter().filter_map(name_of);
        unavailable.any(|other| other == name).then_some(Spared::Unavailable)
    }

    /// Purges that run here, each with what it has not ordered away yet.
    pub fn claims(&self) -> impl Iterator<Item = (PurgeId, &Resources)> {
        self.tenure.claims.iter().map(|(id, claim)| (*id, &claim.left))
    }

    /// What an order takes is claimed no longer, whoever gave it: it is gone, or somebody wants it
    /// after all. The disk of a claimed volume that is destroyed is claimed in its place.
    pub(super) fn follow_claims(&mut self, order: &Operation) {
        if self.tenure.claims.is_empty() {
            return;
        }
        match order {
            Operation::Destroy { volumes } => self.claim_disks_of(volumes),
            Operation::Create { volumes } => {
                // A claim on the same name is one on a volume that its agent failed to make.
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

    /// Takes resources out of every purge.
    pub(crate) fn unclaim(&mut self, resources: &[Resource]) {
        self.change_claims(|_, claim| resources.iter().for_each(|one| claim.left.subtract(one)));
    }

    /// These volumes are no more.
    pub(super) fn claim_disks_of(&mut self, volumes: &[Resource]) {
        self.change_claims(|agent, claim| {
            for volume in volumes {
                let disk = volume.to_plain_disk();
                if claim.left.contains_one(volume) && agent.is_within(&claim.scope, &disk) {
                    claim.left.add(&disk);
                }
                claim.left.subtract(volume);
            }
        });
    }

    fn change_claims(&mut self, change: impl Fn(&Self, &mut Claim)) {
        let changed = self.tenure.claims.iter().map(|(id, claim)| {
            let mut claim = claim.clone();
            change(self, &mut claim);
            (*id, claim)
        });
        self.tenure.claims = changed.collect();
    }

    /// What a purge can do here now.
    pub(super) fn purge_steps(&self, id: PurgeId) -> impl Iterator<Item = Step> {
        let claim = self.tenure.claims.get(&id).filter(|_| self.accepts_operations().is_ok());
        let is_over =
            claim.is_some_and(|it| it.left.is_empty() && it.last_order <= self.confirmed_seq);
        let left = claim.into_iter().flat_map(|claim| claim.left.iter());
        let steps = left.filter_map(|resource| match self.total.contains_one(resource) {
            true if self.spared(resource).is_some() => Some(Step::Spare(resource.clone())),
            true => self.release(resource).map(Step::Order),
            false => Some(Step::Vanished(resource.clone())),
        });
        steps.chain(is_over.then_some(Step::EndClaim(id)))
    }
}

impl State {
    /// Purges that run or have ended lately, oldest first.
    pub fn purges(&self) -> impl Iterator<Item = &Purge> {
        self.purges.values()
    }

    /// One of them.
    #[must_use]
    pub fn purge(&self, id: PurgeId) -> Option<&Purge> {
        self.purges.get(&id)
    }

    /// Begins a purge. Passes by everything that any agent holds, once.
    pub(crate) fn start_purge(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        scope: &Scope,
    ) -> (Response, Vec<Effect>) {
        let id = PurgeId(self.purges.last().map_or(1, |(last, _)| last.0 + 1));
        self.forget_old_purges();
        let mut kept = 0;
        let claimed = self.agents().filter_map(|agent| {
            let (spared, taken): (Vec<_>, Vec<_>) =
                agent.within(scope).partition(|it| agent.spared(it).is_some());
            kept += spared.len() as u64;
            let left: Resources = taken.into_iter().collect();
            (!left.is_empty()).then(|| (agent.id.clone(), left))
        });
        let shared = Arc::new(scope.clone());
        let mut effects = vec![Effect::Change(Change::PurgeStarted(id, Arc::clone(&shared)))];
        for (agent_id, left) in claimed.collect::<Vec<_>>() {
            let claim = Claim { scope: Arc::clone(&shared), left, last_order: Seq(0) };
            let agent = self.agent_mut(&agent_id).expect("found above");
            agent.tenure.claims.insert_mut(id, claim);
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
        self.purges.insert_mut(id, purge);
        (Response::Purging { purge_id: id }, effects)
    }

    /// Lets go of what a purge has not ordered away yet. One that has ended is left as it is.
    pub(crate) fn cancel_purge(&mut self, id: PurgeId) -> (Response, Vec<Effect>) {
        let claimed = self.agents().filter(|agent| agent.tenure.claims.contains_key(&id));
        let claimed: Vec<AgentId> = claimed.map(|agent| agent.id.clone()).collect();
        let mut effects = Vec::new();
        if let Some(purge) = self.purges.get_mut(&id).filter(|_| !claimed.is_empty()) {
            purge.is_cancelled = true;
            effects.push(Effect::Change(Change::PurgeCancelled(id)));
        }
        for agent_id in claimed {
            self.agent_mut(&agent_id).expect("found above").tenure.claims.remove_mut(&id);
            effects.push(Effect::CapacityChanged(agent_id));
        }
        (Response::Done, effects)
    }

    fn forget_old_purges(&mut self) {
        let running = self.agents().flat_map(Agent::claims).map(|(id, _)| id);
        let running: BTreeSet<PurgeId> = running.collect();
        let ended = self.purges.keys().rev().filter(|id| !running.contains(id));
        for id in ended.skip(limits::ENDED_PURGES_MAX).copied().collect::<Vec<_>>() {
            self.purges.remove_mut(&id);
        }
    }
}
