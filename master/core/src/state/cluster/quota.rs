//! Role quotas, quota consumption, and the checks on a quota update. Outstanding offers do not
//! count as consumption here. See docs/reference/operator-api.md.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::cluster::quota::{Quota, QuotaConfig};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::resource::value::{Scalar, Value};
use resources::types::id::Principal;
use resources::types::role::Role;

use crate::state::State;
use crate::state::agents::Agent;
use crate::state::command::rejection::{QuotaRefusal, Rejection};
use crate::state::command::{Change, Code, Effect, level};
use crate::state::values::TeamRefusal;
pub use crate::state::values::{QuotaPrecondition, QuotaUpdate};

impl QuotaUpdate {
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        let mut seen = BTreeSet::new();
        for config in &self.configs {
            let refuse = |refusal| Err(Rejection::Quota { role: config.role.clone(), refusal });
            if let Err(error) = config.check() {
                return refuse(QuotaRefusal::Invalid { reason: Code::InvalidQuota(error).into() });
            }
            if !seen.insert(&config.role) {
                return refuse(QuotaRefusal::Invalid { reason: Code::DuplicateRole.into() });
            }
        }
        Ok(())
    }
}

/// Queries.
impl State {
    /// Returns the quota of a role, if it has one.
    #[must_use]
    pub fn quota(&self, role: &Role) -> Option<&Quota> {
        self.quotas.get(role).map(Arc::as_ref)
    }
    /// Returns all quotas, by role.
    pub fn quotas(&self) -> impl Iterator<Item = (&Role, &Quota)> {
        self.quotas.iter().map(|(role, quota)| (role, quota.as_ref()))
    }
    /// Returns the consumption of each top-level role: all reservations for it and its subroles,
    /// plus their use of unreserved, non-revocable resources. From `level::HARDENING` on,
    /// reservations count until their agent is marked gone. Scans the resources of all agents.
    #[must_use]
    pub fn consumption<'a>(
        &self,
        roles: impl IntoIterator<Item = &'a Role>,
    ) -> BTreeMap<Role, Quantities> {
        let roles = roles.into_iter().map(|role| (role.as_str(), Sums::default()));
        let mut sums: BTreeMap<&str, Sums> = roles.collect();
        let counts = |agent: &&Agent| agent.is_counted() || self.level >= level::HARDENING;
        for agent in self.agents().filter(counts) {
            add_consumption(agent, &mut sums);
        }
        let role = |text| Role::parse(text).expect("the text came from a valid role");
        sums.into_iter().map(|(text, sum)| (role(text), sum.into())).collect()
    }
    /// Returns the capacity available for guarantees: the non-revocable scalars of all counted
    /// agents.
    #[must_use]
    pub fn capacity(&self) -> Quantities {
        let mut sum = Sums::default();
        let totals = self.counted_agents().flat_map(|agent| agent.total.iter());
        totals.filter(|resource| !resource.revocable).for_each(|resource| add(&mut sum, resource));
        sum.into()
    }
}

type Sums = BTreeMap<String, Scalar>;

fn add_consumption(agent: &Agent, sums: &mut BTreeMap<&str, Sums>) {
    for resource in agent.total.iter() {
        if let Some(sum) =
            resource.reservation_role().and_then(|role| sums.get_mut(top_level(role)))
        {
            add(sum, resource);
        }
    }
    for ((_, role), used) in agent.used_by.iter().filter(|_| agent.is_counted()) {
        if let Some(sum) = sums.get_mut(top_level(role)) {
            let is_plain = |resource: &&Resource| !resource.is_reserved() && !resource.revocable;
            used.iter().filter(is_plain).for_each(|resource| add(sum, resource));
        }
    }
}

/// Returns the top-level ancestor of a role, or the role itself.
fn top_level(role: &Role) -> &str {
    role.as_str().split('/').next().unwrap_or_default()
}

fn add(sum: &mut Sums, resource: &Resource) {
    if let Value::Scalar(amount) = resource.value {
        match sum.get_mut(resource.name.as_str()) {
            Some(sum) => *sum = sum.saturating_add(amount),
            None => drop(sum.insert(resource.name.to_string(), amount)),
        }
    }
}

/// The reservations of teams. Those of operators may exceed quota, as in Mesos.
impl State {
    /// Checks that operations keep a team within its limit, and take nothing that is guaranteed to
    /// other roles. The allocator does the same for reservations that come from offers.
    pub(crate) fn check_team_quota<'a>(
        &self,
        principal: Option<&Principal>,
        operations: impl IntoIterator<Item = &'a Operation>,
    ) -> Result<(), Rejection> {
        if self.level < level::TEAMS || self.quotas.is_empty() || !self.accounts.is_team(principal)
        {
            return Ok(());
        }
        // For each top-level role, the amounts before and after.
        let mut changes: BTreeMap<Role, [Sums; 2]> = BTreeMap::new();
        for operation in operations {
            let sides = [operation.consumed(), operation.converted()];
            for (side, resources) in sides.iter().enumerate() {
                for resource in resources {
                    let role = resource.reservation_role().map(top_level);
                    if let Some(role) = role.and_then(|it| Role::parse(it).ok()) {
                        add(&mut changes.entry(role).or_default()[side], resource);
                    }
                }
            }
        }
        let mut taken = Quantities::default();
        for (role, [before, after]) in changes {
            let mut growth = Quantities::from(after);
            growth.subtract(&before.into());
            taken.add(&growth);
            if let Some(refusal) = self.growth_refusal(&role, &growth, &taken) {
                return Err(Rejection::Team { role, refusal });
            }
        }
        Ok(())
    }

    /// `taken` also has the growth of the request's earlier roles.
    fn growth_refusal(
        &self,
        role: &Role,
        growth: &Quantities,
        taken: &Quantities,
    ) -> Option<TeamRefusal> {
        growth.iter().next()?;
        let consumption = self.consumption(self.quotas.keys());
        let unmet = |role: &Role, name: &str| {
            let wanted = self.quota(role)?.guarantees.get(name);
            Some(wanted.saturating_sub(consumption.get(role)?.get(name)).max(Scalar::default()))
        };
        growth.iter().find_map(|(name, amount)| {
            if let Some(limit) = self.quota(role).and_then(|it| it.limits.0.get(name)) {
                let consumed = consumption.get(role)?.get(name).saturating_add(amount);
                if consumed > *limit {
                    return Some(TeamRefusal::QuotaLimit(name.to_owned(), consumed, *limit));
                }
            }
            let others = self.quotas.keys().filter(|it| *it != role);
            let owed = others.filter_map(|it| unmet(it, name)).reduce(Scalar::saturating_add);
            let spare = self.unclaimed(name).saturating_sub(owed.filter(|it| it.is_positive())?);
            let allowed = spare.max(unmet(role, name).unwrap_or_default());
            (taken.get(name) > allowed).then(|| TeamRefusal::Guaranteed(name.to_owned(), allowed))
        })
    }

    /// Returns the amount of a resource that is neither reserved nor in use.
    fn unclaimed(&self, name: &str) -> Scalar {
        let plain = |it: &Resource| {
            let counts = it.name.as_str() == name && !it.is_reserved() && !it.revocable;
            it.value.as_scalar().filter(|_| counts)
        };
        self.counted_agents().fold(Scalar::default(), |sum, agent| {
            let sum = agent.total.iter().filter_map(plain).fold(sum, Scalar::saturating_add);
            let used = agent.used_by.values().flat_map(|it| it.iter());
            used.filter_map(plain).fold(sum, Scalar::saturating_sub)
        })
    }
}

/// Updates.
impl State {
    /// Checks an update in Mesos' order: validity, existing quota, consumption, then capacity.
    pub(super) fn check_quota(&self, update: &QuotaUpdate) -> Result<(), Rejection> {
        update.check_form()?;
        for config in &update.configs {
            let refusal = match (update.prior, self.quota(&config.role)) {
                (QuotaPrecondition::Without, Some(_)) => QuotaRefusal::Exists,
                (QuotaPrecondition::With, None) => QuotaRefusal::Absent,
                (QuotaPrecondition::Any, _)
                | (QuotaPrecondition::Without, None)
                | (QuotaPrecondition::With, Some(_)) => {
                    continue;
                }
            };
            return Err(Rejection::Quota { role: config.role.clone(), refusal });
        }
        if update.force {
            return Ok(());
        }
        // As in Mesos, SET_QUOTA and REMOVE_QUOTA check only guarantees.
        if update.prior == QuotaPrecondition::Any {
            self.check_consumption(update)?;
        }
        self.check_capacity(update)
    }

    fn check_consumption(&self, update: &QuotaUpdate) -> Result<(), Rejection> {
        let limited = update.configs.iter().filter(|config| !config.quota.limits.0.is_empty());
        let limited: Vec<&QuotaConfig> = limited.collect();
        if limited.is_empty() {
            return Ok(());
        }
        let consumption = self.consumption(limited.iter().map(|config| &config.role));
        for config in limited {
            for (name, limit) in &config.quota.limits.0 {
                let consumed = consumption.get(&config.role).map(|sum| sum.get(name));
                if let Some(consumed) = consumed.filter(|consumed| consumed > limit) {
                    let (name, limit) = (name.clone(), *limit);
                    let refusal = QuotaRefusal::Consumed { name, limit, consumed };
                    return Err(Rejection::Quota { role: config.role.clone(), refusal });
                }
            }
        }
        Ok(())
    }

    /// Checks that the cluster's capacity covers the sum of all guarantees.
    fn check_capacity(&self, update: &QuotaUpdate) -> Result<(), Rejection> {
        let mut wanted = Quantities::default();
        for config in &update.configs {
            wanted.add(&config.quota.guarantees);
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let changed: BTreeSet<&Role> = update.configs.iter().map(|config| &config.role).collect();
        for (_, quota) in self.quotas().filter(|(role, _)| !changed.contains(role)) {
            wanted.add(&quota.guarantees);
        }
        let capacity = self.capacity();
        for config in &update.configs {
            let mut guarantees = config.quota.guarantees.iter();
            let exceeded = guarantees.find(|(name, _)| wanted.get(name) > capacity.get(name));
            if let Some((name, _)) = exceeded {
                let refusal = QuotaRefusal::Overcommitted {
                    name: name.to_owned(),
                    wanted: wanted.get(name),
                    capacity: capacity.get(name),
                    by_old_call: update.prior != QuotaPrecondition::Any,
                };
                return Err(Rejection::Quota { role: config.role.clone(), refusal });
            }
        }
        Ok(())
    }

    pub(super) fn set_quota(&mut self, update: &QuotaUpdate) -> Vec<Effect> {
        for QuotaConfig { role, quota } in &update.configs {
            if quota.is_empty() {
                self.quotas.remove_mut(role);
            } else {
                self.quotas.insert_mut(role.clone(), Arc::new(quota.clone()));
            }
        }
        let roles: Vec<Role> = update.configs.iter().map(|config| config.role.clone()).collect();
        vec![Effect::Change(match update.prior {
            QuotaPrecondition::Any | QuotaPrecondition::With => Change::QuotaUpdated(roles),
            QuotaPrecondition::Without => Change::QuotaSet(roles),
        })]
    }
}
