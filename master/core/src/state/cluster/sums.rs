//! The running sums against which quota is checked. They are derived from the agents, and are
//! neither serialized nor digested.
//!
//! Like the index of sites, they keep the version of the agents that they reflect, and catch up by
//! comparing that with the current one. No command has to maintain them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use resources::cluster::quota::Quota;
use resources::containers::persistent::{PersistentMap, Shared};
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::resource::value::Scalar;
use resources::types::id::AgentId;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;

use crate::state::State;
use crate::state::agents::Agent;
use crate::state::agents::usage::used_only_in;
use crate::state::command::level;

/// Amounts by resource name, in thousandths. They cannot overflow, so a subtraction always undoes
/// its addition.
#[derive(Clone, Default)]
pub(super) struct Amounts(Shared<BTreeMap<SharedStr, i128>>);

fn saturated(milli: i128) -> Scalar {
    Scalar::from_milli(milli.try_into().unwrap_or(if milli < 0 { i64::MIN } else { i64::MAX }))
}

impl Amounts {
    pub(super) fn get(&self, name: &str) -> Scalar {
        saturated(self.0.get(name).copied().unwrap_or_default())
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
pub(super) struct Sums {
    agents: Trie<AgentId, Arc<Agent>>,
    quotas: PersistentMap<Role, Arc<Quota>>,
    /// Whether the reservations of unreachable and unregistered agents are consumed.
    counts_absent: bool,
    /// By top-level role.
    consumed: PersistentMap<Role, Amounts>,
    /// The non-revocable scalars of all counted agents.
    pub(super) capacity: Amounts,
    /// The part of the capacity that is neither reserved nor in use.
    pub(super) unclaimed: Amounts,
    /// The unmet guarantees of all roles.
    owed: Amounts,
}

/// The sums as of the last refresh. A cluster without quota keeps none.
#[derive(Clone, Default)]
pub(crate) struct KeptSums(Option<Arc<Sums>>);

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
    pub(super) fn owed_to_others(&self, role: &Role, name: &str) -> Scalar {
        let all = self.owed.0.get(name).copied().unwrap_or_default();
        saturated(all - i128::from(self.unmet(role, name).milli()))
    }

    fn refresh(&mut self, state: &State) {
        let counts_absent = state.level >= level::HARDENING;
        if counts_absent != self.counts_absent {
            *self = Self { counts_absent, ..Self::default() };
        }
        let agents = std::mem::replace(&mut self.agents, state.agents.clone());
        let mut changes = Changes { counts_absent, ..Changes::default() };
        for versions in state.agents.writes_since(&agents) {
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
        if !self.quotas.ptr_eq(&state.quotas) {
            (self.quotas, self.owed) = (state.quotas.clone(), Amounts::default());
            for (role, quota) in &state.quotas {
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
    pub(super) fn current_sums(&self) -> Sums {
        let mut sums = self.sums.0.as_deref().cloned().unwrap_or_default();
        sums.refresh(self);
        sums
    }

    /// Brings the sums up to date, so that lookups have nothing to catch up with.
    pub(crate) fn refresh_sums(&mut self) {
        self.sums.0 = (!self.quotas.is_empty()).then(|| Arc::new(self.current_sums()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use resources::format::parse::resources_text;
    use resources::resource::value::Value;
    use resources::types::id::FrameworkId;

    use super::*;
    use crate::state::CommandKind;
    use crate::state::tests::rig::{Log, registration};

    const ROLES: [&str; 4] = ["*", "ads", "ads/eu", "web"];

    /// Returns consumption, capacity and the unclaimed amount of CPUs, by a scan of the cluster.
    fn count(state: &State, top: &Role) -> [i64; 3] {
        let [mut consumed, mut capacity, mut unclaimed] = [0; 3];
        let is_own = |role: &Role| role == top || role.is_strict_subrole_of(top);
        for agent in state.agents() {
            for resource in agent.total.iter() {
                let milli = resource.value.quantity().milli();
                let counts = agent.is_counted() || state.level >= level::HARDENING;
                consumed +=
                    milli * i64::from(counts && resource.reservation_role().is_some_and(is_own));
                let milli = milli * i64::from(agent.is_counted() && !resource.revocable);
                capacity += milli;
                unclaimed += milli * i64::from(!resource.is_reserved());
            }
            for ((_, role), used) in agent.used_by.iter().filter(|_| agent.is_counted()) {
                for resource in used.iter().filter(|it| !it.is_reserved() && !it.revocable) {
                    consumed += resource.value.quantity().milli() * i64::from(is_own(role));
                    unclaimed -= resource.value.quantity().milli();
                }
            }
        }
        [consumed, capacity, unclaimed]
    }

    fn change(log: &mut Log, (kind, number, role, cpus): (u8, usize, usize, i64)) {
        let (reserved_for, role) = (ROLES[role * (number % 2)], Role::parse(ROLES[role]).unwrap());
        let one = resources_text("cpus:1", &Role::parse(reserved_for).unwrap()).unwrap();
        let value = Value::Scalar(Scalar::from_milli(cpus * 1_000));
        let resource =
            Resource { value, revocable: cpus == 3, ..one.iter().next().unwrap().clone() };
        let agent_id = AgentId::parse(format!("c-S{}", number / 2)).unwrap();
        let user = (&FrameworkId::parse("f").unwrap(), &role);
        match (kind, log.state.agent_mut(&agent_id)) {
            (0..=2, Some(agent)) => agent.total.add(&resource),
            (3, Some(agent)) => agent.total.subtract(&resource),
            (4 | 5, Some(agent)) => agent.add_usage(user, &[resource]),
            (6, Some(agent)) => agent.remove_usage(user, &[resource]),
            (7, _) => _ = log.apply(CommandKind::Unregister { agent_id }),
            (8, _) => _ = log.apply(CommandKind::MarkGone { agent_id }),
            (9, _) => _ = log.apply(CommandKind::RaiseLevel { level: level::HARDENING }),
            (10, _) => _ = log.state.quotas.remove_mut(&role),
            (11..=13, _) => {
                let guarantees = Quantities::parse(&format!("cpus:{cpus}")).unwrap();
                let quota = Arc::new(Quota { guarantees, ..Quota::default() });
                log.state.quotas.insert_mut(top_level(&role), quota);
            }
            (14 | 15, _) => {
                let registration = registration(&format!("w{}", number / 2 + 1), Vec::new());
                log.apply(CommandKind::RegisterAgent(Box::new(registration)));
            }
            _ => log.state.refresh_sums(),
        }
    }

    proptest! {
        #[test]
        fn sums_equal_a_full_count(
            steps in vec((0..19_u8, 0..6_usize, 0..4_usize, 1..9_i64), 1..60),
        ) {
            let mut log = Log::new(Vec::new());
            for step in steps {
                change(&mut log, step);
                let (state, sums) = (&log.state, log.state.current_sums());
                for top in ["*", "ads", "web"].map(|it| Role::parse(it).unwrap()) {
                    let consumed = state.consumption([&top])[&top].get("cpus");
                    let kept = [consumed, state.capacity().get("cpus"), sums.unclaimed.get("cpus")];
                    prop_assert_eq!(kept.map(Scalar::milli), count(state, &top));
                    let owed = state.quotas().filter(|it| *it.0 != top).map(|(role, quota)| {
                        (quota.guarantees.get("cpus").milli() - count(state, role)[0]).max(0)
                    });
                    prop_assert_eq!(sums.owed_to_others(&top, "cpus").milli(), owed.sum::<i64>());
                }
            }
        }
    }
}
