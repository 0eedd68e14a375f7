//! Role quotas, quota consumption, and the checks on a quota update. Outstanding offers do not
//! count as consumption here. See docs/mesos/operator-api.md.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::cluster::quota::{Quota, QuotaConfig};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::resource::value::{Scalar, Value};
use resources::types::id::Principal;
use resources::types::role::Role;

use super::sums::{Amounts, Sums, top_level};
use crate::State;
use crate::command::rejection::{QuotaRefusal, Rejection};
use crate::command::{Change, Code, Effect, level};
use crate::values::TeamRefusal;
pub use crate::values::{QuotaPrecondition, QuotaUpdate};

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
        self.cluster.quotas.get(role).map(Arc::as_ref)
    }
    /// Returns all quotas, by role.
    pub fn quotas(&self) -> impl Iterator<Item = (&Role, &Quota)> {
        self.cluster.quotas.iter().map(|(role, quota)| (role, quota.as_ref()))
    }
    /// Returns the consumption of each top-level role: all reservations for it and its subroles,
    /// plus their use of unreserved, non-revocable resources. From `level::HARDENING` on,
    /// reservations count until their agent is marked gone.
    #[must_use]
    pub fn consumption<'a>(
        &self,
        roles: impl IntoIterator<Item = &'a Role>,
    ) -> BTreeMap<Role, Quantities> {
        let sums = LazyCell::new(|| self.current_sums());
        let consumed = |role| sums.consumed(role).map(Amounts::quantities).unwrap_or_default();
        roles.into_iter().map(|role| (role.clone(), consumed(role))).collect()
    }
    /// Returns the capacity available for guarantees: the non-revocable scalars of all counted
    /// agents.
    #[must_use]
    pub fn capacity(&self) -> Quantities {
        self.current_sums().capacity.quantities()
    }
}

type Scalars = BTreeMap<String, Scalar>;

fn add(sum: &mut Scalars, resource: &Resource) {
    if let Value::Scalar(amount) = resource.value {
        match sum.get_mut(resource.name.as_str()) {
            Some(sum) => *sum = sum.saturating_add(amount),
            None => drop(sum.insert(resource.name.to_string(), amount)),
        }
    }
}

/// The reservations of teams. Those of operators may exceed quota, as in Mesos.
impl State {
    /// Returns whether quota restricts the reservations of this caller.
    pub(crate) fn has_team_quota(&self, principal: Option<&Principal>) -> bool {
        self.level >= level::TEAMS
            && !self.cluster.quotas.is_empty()
            && self.cluster.accounts.is_team(principal)
    }

    /// Checks that operations keep a team within its limit, and take nothing that is guaranteed to
    /// other roles. The allocator does the same for reservations that come from offers.
    pub(crate) fn check_team_quota<'a>(
        &self,
        principal: Option<&Principal>,
        operations: impl IntoIterator<Item = &'a Operation>,
    ) -> Result<(), Rejection> {
        if !self.has_team_quota(principal) {
            return Ok(());
        }
        // For each top-level role, the amounts before and after.
        let mut changes: BTreeMap<Role, [Scalars; 2]> = BTreeMap::new();
        for step in operations.into_iter().flat_map(Operation::conversions) {
            for (side, resources) in [step.consumed, step.converted].iter().enumerate() {
                for resource in resources {
                    if let Some(role) = resource.reservation_role().map(top_level) {
                        add(&mut changes.entry(role).or_default()[side], resource);
                    }
                }
            }
        }
        let (sums, mut taken) = (self.current_sums(), Quantities::default());
        for (role, [before, after]) in changes {
            let mut growth = Quantities::from(after);
            growth.subtract(&before.into());
            taken.add(&growth);
            if let Some(refusal) = self.growth_refusal(&sums, &role, &growth, &taken) {
                return Err(Rejection::Team { role, refusal });
            }
        }
        Ok(())
    }

    /// Gives the answer of `check_team_quota` for a command that is one operation, mostly without a
    /// refresh. Every such command must come here, because it is the only kind that leaves the sums
    /// outdated.
    pub(crate) fn check_team_quota_in_batch(
        &mut self,
        principal: Option<&Principal>,
        operation: &Operation,
    ) -> Result<(), Rejection> {
        if self.cluster.sums.add_and_fits(operation) || !self.has_team_quota(principal) {
            // Masters refresh at different times, so a wrong shortcut would make them diverge.
            debug_assert_eq!(self.check_team_quota(principal, [operation]), Ok(()));
            return Ok(());
        }
        self.refresh_sums();
        self.cluster.sums.add_and_fits(operation);
        self.check_team_quota(principal, [operation])
    }

    /// `taken` also has the growth of the request's earlier roles.
    fn growth_refusal(
        &self,
        sums: &Sums,
        role: &Role,
        growth: &Quantities,
        taken: &Quantities,
    ) -> Option<TeamRefusal> {
        growth.iter().find_map(|(name, amount)| {
            if let Some(limit) = self.quota(role).and_then(|it| it.limits.0.get(name)) {
                let consumed =
                    sums.consumed(role).map_or(amount, |it| it.get(name).saturating_add(amount));
                if consumed > *limit {
                    return Some(TeamRefusal::QuotaLimit(name.to_owned(), consumed, *limit));
                }
            }
            let owed = Some(sums.owed_to_others(role, name)).filter(|it| it.is_positive())?;
            let allowed = sums.unclaimed.get(name).saturating_sub(owed).max(sums.unmet(role, name));
            (taken.get(name) > allowed).then(|| TeamRefusal::Guaranteed(name.to_owned(), allowed))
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
                self.cluster.quotas.remove_mut(role);
            } else {
                self.cluster.quotas.insert_mut(role.clone(), Arc::new(quota.clone()));
            }
        }
        let roles: Vec<Role> = update.configs.iter().map(|config| config.role.clone()).collect();
        vec![Effect::Change(match update.prior {
            QuotaPrecondition::Any | QuotaPrecondition::With => Change::QuotaUpdated(roles),
            QuotaPrecondition::Without => Change::QuotaSet(roles),
        })]
    }
}
