//! The running sums against which quota is checked. They are derived from the agents, and are
//! neither serialized nor digested.
//!
//! Like the index of sites, they keep the version of the agents that they reflect, and catch up by
//! comparing that with the current one. No command has to maintain them.
//!
//! After a refresh, the next write copies the agent that the sums share. A run of reservations
//! therefore refreshes them only when a team comes near a limit.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use resources::cluster::quota::Quota;
use resources::containers::persistent::{PersistentMap, Shared};
use resources::containers::trie::Trie;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::resource::value::Scalar;
use resources::types::id::AgentId;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;

use crate::State;
use crate::agents::Agent;
use crate::agents::usage::used_only_in;
use crate::command::level;

/// Amounts by resource name, in thousandths. They cannot overflow, so a subtraction always undoes
/// its addition.
#[derive(Clone, Default)]
pub(crate) struct Amounts(Shared<BTreeMap<SharedStr, i128>>);

fn saturated(milli: i128) -> Scalar {
    Scalar::from_milli(milli.try_into().unwrap_or(if milli < 0 { i64::MIN } else { i64::MAX }))
}

impl Amounts {
    pub(crate) fn get(&self, name: &str) -> Scalar {
        saturated(self.exact(name))
    }

    fn exact(&self, name: &str) -> i128 {
        self.0.get(name).copied().unwrap_or_default()
    }

    fn add(&mut self, name: &str, milli: i128) {
        if milli == 0 {
            return;
        }
        match self.0.get_mut(name) {
            Some(sum) if *sum == -milli => _ = self.0.remove(name),
            Some(sum) => *sum += milli,
            None => _ = self.0.insert(name.into(), milli),
        }
    }

    pub(super) fn quantities(&self) -> Quantities {
        let amounts = self.0.iter().map(|(name, milli)| (name.to_string(), saturated(*milli)));
        amounts.collect::<BTreeMap<_, _>>().into()
    }
}

/// The sums of the whole cluster.
#[derive(Clone, Default)]
pub(crate) struct Sums {
    agents: Trie<AgentId, Arc<Agent>>,
    quotas: PersistentMap<Role, Arc<Quota>>,
    /// Whether the reservations of unreachable and unregistered agents are consumed.
    counts_absent: bool,
    /// By top-level role.
    consumed: PersistentMap<Role, Amounts>,
    /// The non-revocable scalars of all counted agents.
    pub(super) capacity: Amounts,
    /// The part of the capacity that is neither reserved nor in use.
    pub(crate) unclaimed: Amounts,
    /// The unmet guarantees of all roles.
    owed: Amounts,
}

/// The sums as of the last refresh. A cluster without quota keeps none.
#[derive(Clone, Default)]
pub(crate) struct KeptSums {
    last: Option<Arc<Sums>>,
    /// All amounts that were reserved or unreserved since. No sum can have changed by more. It is
    /// `None` after any other operation.
    drift: Option<Amounts>,
}

impl KeptSums {
    /// Records an operation that is about to be applied. Returns `true` only if it would pass the
    /// quota of a team, however the operations since the last refresh have changed the sums.
    pub(crate) fn add_and_fits(&mut self, operation: &Operation) -> bool {
        let (resources, source): (&[Resource], &[Resource]) = match operation {
            Operation::Reserve { resources, source } => (resources, source),
            Operation::Unreserve { resources } => (resources, &[]),
            Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => {
                self.drift = None;
                return false;
            }
        };
        let (Some(sums), Some(drift)) = (&self.last, &mut self.drift) else { return false };
        let mut all = resources.iter().chain(source);
        for resource in all.clone() {
            let milli = resource.value.as_scalar().map_or(0, Scalar::milli);
            drift.add(&resource.name, i128::from(milli).abs());
        }
        all.all(|it| sums.has_room(it, drift.exact(&it.name)))
    }
}

/// Equal states may have been summed at different times.
impl PartialEq for KeptSums {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for KeptSums {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptSums").finish_non_exhaustive()
    }
}

/// Returns the top-level ancestor of a role, or the role itself.
pub(super) fn top_level(role: &Role) -> Role {
    role.ancestors().last().unwrap_or_else(|| role.clone())
}

/// The changes of one refresh. Most cancel out, and so never copy a shared sum.
#[derive(Default)]
struct Changes<'a> {
    counts_absent: bool,
    consumed: BTreeMap<(&'a Role, &'a str), i128>,
    capacity: BTreeMap<&'a str, i128>,
    unclaimed: BTreeMap<&'a str, i128>,
}

impl<'a> Changes<'a> {
    /// Counts some of an agent's total and used resources, with a `sign` of 1 or -1.
    fn count(
        &mut self,
        (agent, sign): (&Agent, i128),
        total: impl IntoIterator<Item = &'a Resource>,
        used: impl Iterator<Item = (&'a Role, &'a Resource)>,
    ) {
        let is_counted = agent.is_counted();
        let is_plain = |it: &Resource| is_counted && !it.is_reserved() && !it.revocable;
        let milli =
            |it: &Resource| sign * i128::from(it.value.as_scalar().map_or(0, Scalar::milli));
        for resource in total {
            let (name, milli) = (resource.name.as_str(), milli(resource));
            if let Some(role) = resource.reservation_role()
                && (is_counted || self.counts_absent)
            {
                *self.consumed.entry((role, name)).or_default() += milli;
            }
            if is_counted && !resource.revocable {
                *self.capacity.entry(name).or_default() += milli;
            }
            if is_plain(resource) {
                *self.unclaimed.entry(name).or_default() += milli;
            }
        }
        for (role, resource) in used.filter(|(_, it)| is_plain(it)) {
            let (name, milli) = (resource.name.as_str(), milli(resource));
            *self.consumed.entry((role, name)).or_default() += milli;
            *self.unclaimed.entry(name).or_default() -= milli;
        }
    }

    fn count_whole(&mut self, agent: Option<&'a Agent>, sign: i128) {
        let Some(agent) = agent else { return };
        let users = agent.used_by.iter();
        let used = users.flat_map(|((_, role), used)| used.iter().map(move |it| (role, it)));
        self.count((agent, sign), agent.total.iter(), used);
    }
}

impl Sums {
    pub(super) fn consumed(&self, role: &Role) -> Option<&Amounts> {
        self.consumed.get(role)
    }

    /// Returns the part of a role's guarantee that it does not consume.
    pub(super) fn unmet(&self, role: &Role, name: &str) -> Scalar {
        let wanted = self.quotas.get(role).map_or(Scalar::ZERO, |it| it.guarantees.get(name));
        let consumed = self.consumed(role).map_or(Scalar::ZERO, |it| it.get(name));
        wanted.saturating_sub(consumed).max(Scalar::ZERO)
    }

    /// Returns the unmet guarantees of all roles but this one.
    pub(crate) fn owed_to_others(&self, role: &Role, name: &str) -> Scalar {
        saturated(self.owed.exact(name) - i128::from(self.unmet(role, name).milli()))
    }

    /// Returns whether no limit or guarantee is in the way of this much of a resource.
    fn has_room(&self, resource: &Resource, milli: i128) -> bool {
        let name = resource.name.as_str();
        let is_within_limit = |role: Role| {
            let limit = self.quotas.get(&role).and_then(|it| it.limits.0.get(name));
            let consumed = self.consumed(&role).map_or(0, |it| it.exact(name));
            limit.is_none_or(|limit| consumed + milli <= limit.milli().into())
        };
        // The amount can both lower what is unclaimed and raise what is owed.
        self.owed.exact(name) + 2 * milli <= self.unclaimed.exact(name)
            && resource.reservations.iter().all(|it| is_within_limit(top_level(&it.role)))
    }

    fn refresh(&mut self, state: &State) {
        let counts_absent = state.level >= level::HARDENING;
        if counts_absent != self.counts_absent {
            *self = Self { counts_absent, ..Self::default() };
        }
        let agents = std::mem::replace(&mut self.agents, state.agents.by_id.clone());
        let mut changes = Changes { counts_absent, ..Changes::default() };
        for versions in state.agents.by_id.writes_since(&agents) {
            match versions {
                (Some(old), Some(new)) if old.is_counted() == new.is_counted() => {
                    let [removed, added] = new.total.changes_since(&old.total);
                    changes.count((old, -1), removed, used_only_in(&old.used_by, &new.used_by));
                    changes.count((new, 1), added, used_only_in(&new.used_by, &old.used_by));
                }
                (old, new) => {
                    changes.count_whole(old, -1);
                    changes.count_whole(new, 1);
                }
            }
        }
        changes.capacity.into_iter().for_each(|(name, milli)| self.capacity.add(name, milli));
        changes.unclaimed.into_iter().for_each(|(name, milli)| self.unclaimed.add(name, milli));
        for ((role, name), milli) in changes.consumed.into_iter().filter(|it| it.1 != 0) {
            self.consume(&top_level(role), name, milli);
        }
        if !self.quotas.ptr_eq(&state.cluster.quotas) {
            (self.quotas, self.owed) = (state.cluster.quotas.clone(), Amounts::default());
            for (role, quota) in &state.cluster.quotas {
                for (name, _) in quota.guarantees.iter() {
                    self.owed.add(name, self.unmet(role, name).milli().into());
                }
            }
        }
    }

    fn consume(&mut self, role: &Role, name: &str, milli: i128) {
        let unmet = self.unmet(role, name);
        let mut amounts = self.consumed(role).cloned().unwrap_or_default();
        amounts.add(name, milli);
        if amounts.0.is_empty() {
            self.consumed.remove_mut(role);
        } else {
            self.consumed.insert_mut(role.clone(), amounts);
        }
        self.owed.add(name, i128::from(self.unmet(role, name).milli()) - i128::from(unmet.milli()));
    }
}

impl State {
    /// Returns the exact sums. It scans the cluster only while that has no quota at all.
    pub(crate) fn current_sums(&self) -> Sums {
        let mut sums = self.cluster.sums.last.as_deref().cloned().unwrap_or_default();
        sums.refresh(self);
        sums
    }

    /// Brings the sums up to date, so that lookups have nothing to catch up with.
    pub(crate) fn refresh_sums(&mut self) {
        let last = (!self.cluster.quotas.is_empty()).then(|| Arc::new(self.current_sums()));
        let drift = last.is_some().then(Amounts::default);
        self.cluster.sums = KeptSums { last, drift };
    }
}
