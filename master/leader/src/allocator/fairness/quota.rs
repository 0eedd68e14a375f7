//! Enforces the guarantees and limits of top-level roles. A role consumes the reservations in its
//! subtree, allocated or not, plus the unreserved non-revocable scalars allocated to its subtree.
//!
//! Quota reduces only unreserved, non-revocable scalars. A MOUNT disk that does not fit is omitted,
//! because it cannot be divided.
//!
//! A role that once had a quota stays tracked until the term ends, which avoids recomputing its
//! totals if the quota is set again.

use std::collections::BTreeMap;

use resources::cluster::quota::Quota;
use resources::resource::quantity::Limits;
use resources::resource::value::Scalar;
use resources::set::Resources;
use resources::types::role::Role;

use crate::allocator::amounts::{Amounts, Kinds, is_countable};
use crate::allocator::obstacle::Bound;

#[derive(Debug, Default)]
struct Entry {
    guarantees: Amounts,
    limits: BTreeMap<usize, i128>,
    consumed: Amounts,
}

impl Entry {
    fn unmet_guarantees(&self) -> impl Iterator<Item = (usize, i128)> + '_ {
        let missing = |(kind, amount)| (kind, amount - self.consumed.get(kind));
        self.guarantees.iter().map(missing).filter(|(_, amount)| *amount > 0)
    }
}

/// A candidate offer after quota, and whether quota reduced it.
#[derive(Debug)]
pub(crate) struct Trimmed {
    pub(crate) resources: Resources,
    pub(crate) is_trimmed: bool,
}

/// All quotas, with consumption and headroom.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    roles: BTreeMap<Role, Entry>,
    /// The required headroom: the sum of unmet guarantees.
    required: Amounts,
    /// The available headroom: free unreserved scalars on all agents.
    open: Amounts,
    has_loosened: bool,
}

impl Quotas {
    /// Returns whether no role has had a quota in this term.
    pub(crate) fn is_empty(&self) -> bool {
        self.roles.is_empty()
    }
    /// Returns the top-level role with a quota that is `role` or its ancestor.
    pub(crate) fn quota_role(&self, role: &Role) -> Option<&Role> {
        if self.roles.is_empty() {
            return None;
        }
        let found = match role.ancestors().last() {
            Some(top) => self.roles.get_key_value(&top),
            None => self.roles.get_key_value(role),
        };
        found.map(|(role, _)| role)
    }
    fn quota_entry(&self, role: &Role) -> Option<&Entry> {
        self.quota_role(role).and_then(|role| self.roles.get(role))
    }
    /// Sets a role's quota. Returns whether the role was untracked, in which case all ledgers must
    /// be recomputed.
    pub(crate) fn set(&mut self, role: &Role, quota: &Quota, kinds: &mut Kinds) -> bool {
        let is_new = !self.roles.contains_key(role);
        let guarantees = kinds.quantities(&quota.guarantees);
        let limits = quota.limits.0.iter();
        let limits =
            limits.map(|(name, limit)| (kinds.intern(name), i128::from(limit.milli()))).collect();
        self.change(role.clone(), |entry| {
            entry.guarantees = guarantees;
            entry.limits = limits;
        });
        self.has_loosened = true;
        is_new
    }
    fn change(&mut self, role: Role, change: impl FnOnce(&mut Entry)) {
        let entry = self.roles.entry(role).or_default();
        for (kind, amount) in entry.unmet_guarantees() {
            self.required.add_one(kind, -amount);
        }
        change(entry);
        for (kind, amount) in entry.unmet_guarantees() {
            self.required.add_one(kind, amount);
        }
    }
    pub(crate) fn consume(&mut self, role: &Role, amounts: &Amounts) {
        if self.roles.contains_key(role) {
            self.change(role.clone(), |entry| entry.consumed.add(amounts));
        }
    }
    pub(crate) fn release(&mut self, role: &Role, amounts: &Amounts) {
        if self.roles.contains_key(role) {
            self.change(role.clone(), |entry| entry.consumed.subtract(amounts));
            self.has_loosened |= !amounts.is_zero();
        }
    }
    /// Adds freed resources to the available headroom.
    pub(crate) fn open(&mut self, amounts: &Amounts) {
        self.open.add(amounts);
        self.has_loosened |= !amounts.is_zero();
    }
    /// Subtracts resources from the available headroom.
    pub(crate) fn close(&mut self, amounts: &Amounts) {
        self.open.subtract(amounts);
    }
    /// Returns whether quota may have loosened since the last call, so that withheld resources can
    /// be offered.
    pub(crate) fn take_loosened(&mut self) -> bool {
        std::mem::take(&mut self.has_loosened)
    }
    /// Returns the roles with unmet guarantees.
    pub(crate) fn unsatisfied(&self) -> impl Iterator<Item = &Role> {
        let unmet =
            self.roles.iter().filter(|(_, entry)| entry.unmet_guarantees().next().is_some());
        unmet.map(|(role, _)| role)
    }
    pub(crate) fn is_satisfied(&self, role: &Role) -> bool {
        self.roles.get(role).is_none_or(|entry| entry.unmet_guarantees().next().is_none())
    }

    /// Returns the kinds for which a role exceeds its limits.
    pub(crate) fn excess(&self, role: &Role) -> Vec<usize> {
        let Some(entry) = self.roles.get(role) else { return Vec::new() };
        let limits = entry.limits.iter();
        let exceeded = limits.filter(|(kind, limit)| entry.consumed.get(**kind) > **limit);
        exceeded.map(|(kind, _)| *kind).collect()
    }
    /// Returns the kinds for which the required headroom exceeds the available.
    pub(crate) fn shortage(&self) -> Vec<usize> {
        let required = self.required.iter();
        let shortages =
            required.filter(|(kind, required)| *required > 0 && *required > self.open.get(*kind));
        shortages.map(|(kind, _)| kind).collect()
    }
    /// Returns whether a role's guarantee is still met without these amounts.
    pub(crate) fn can_spare(&self, role: &Role, amounts: &Amounts) -> bool {
        self.quota_entry(role).is_none_or(|entry| {
            let mut guarantees = entry.guarantees.iter().filter(|(_, amount)| *amount > 0);
            guarantees.all(|(kind, amount)| {
                amounts.get(kind) == 0 || entry.consumed.get(kind) - amounts.get(kind) >= amount
            })
        })
    }

    /// Trims a candidate for the first stage. Countable resources cover the unmet guarantee, plus
    /// as much as limits and headroom allow; all others are kept. Returns `None` if nothing
    /// contributes to the guarantee.
    pub(crate) fn trim_for_guarantee(
        &self,
        kinds: &mut Kinds,
        candidate: &Resources,
        role: &Role,
    ) -> Option<Trimmed> {
        let entry = self.quota_entry(role)?;
        let missing: BTreeMap<String, Scalar> = entry
            .unmet_guarantees()
            .map(|(kind, amount)| (kinds.name(kind).to_owned(), scalar(amount)))
            .collect();
        let mut rest = candidate.filter(is_countable);
        let guaranteed = rest.shrunk_to_quantities(&missing.into());
        if guaranteed.is_empty() {
            return None;
        }
        rest.subtract_all(&guaranteed);
        let promised = kinds.amounts(&guaranteed);
        let trimmed = self.within_bounds(kinds, rest, Some(entry), &promised);
        let mut resources = candidate.filter(|resource| !is_countable(resource));
        resources.add_all(&guaranteed);
        resources.add_all(&trimmed.resources);
        Some(Trimmed { resources, ..trimmed })
    }
    /// Trims a candidate's countable resources to the limits and headroom, for the second stage. As
    /// in Mesos, headroom shrinks an offer like a limit does.
    pub(crate) fn trim(&self, kinds: &mut Kinds, candidate: Resources, role: &Role) -> Trimmed {
        let wanted = kinds.countable(&candidate);
        let entry = self.quota_entry(role);
        if self.bounds(&wanted, entry, &Amounts::default()).is_empty() {
            return Trimmed { resources: candidate, is_trimmed: false };
        }
        let countable = candidate.filter(is_countable);
        let trimmed = self.within_bounds(kinds, countable, entry, &Amounts::default());
        let mut resources = candidate.filter(|resource| !is_countable(resource));
        resources.add_all(&trimmed.resources);
        Trimmed { resources, ..trimmed }
    }
    fn within_bounds(
        &self,
        kinds: &mut Kinds,
        countable: Resources,
        entry: Option<&Entry>,
        promised: &Amounts,
    ) -> Trimmed {
        let wanted = kinds.amounts(&countable);
        let bounds = self.bounds(&wanted, entry, promised);
        if bounds.is_empty() {
            return Trimmed { resources: countable, is_trimmed: false };
        }
        let bounds = bounds.into_iter();
        let limits = bounds.map(|(kind, bound)| (kinds.name(kind).to_owned(), scalar(bound)));
        let limits = Limits(limits.collect());
        Trimmed { resources: countable.shrunk_to_limits(&limits), is_trimmed: true }
    }
    /// Returns the second-stage bounds for a candidate, with the figures behind them.
    pub(crate) fn bounds_of(
        &self,
        kinds: &mut Kinds,
        candidate: &Resources,
        role: &Role,
    ) -> Vec<Bound> {
        let wanted = kinds.countable(candidate);
        let entry = self.quota_entry(role);
        let limit = |kind: usize| entry.and_then(|entry| entry.limits.get(&kind).copied());
        let bounds = self.bounds(&wanted, entry, &Amounts::default()).into_iter();
        let bounds = bounds.map(|(kind, left)| Bound {
            kind: kinds.name(kind).to_owned(),
            remaining: scalar(left),
            limit: limit(kind).map(scalar),
            consumed: scalar(entry.map_or(0, |entry| entry.consumed.get(kind))),
            missing: scalar(self.required.get(kind)),
            headroom: scalar(self.open.get(kind)),
        });
        bounds.collect()
    }
    /// Returns the kinds for which less than `wanted` may be allocated, with their bounds.
    /// `promised` is already assigned to the role but not yet counted.
    fn bounds(
        &self,
        wanted: &Amounts,
        entry: Option<&Entry>,
        promised: &Amounts,
    ) -> Vec<(usize, i128)> {
        let mut bounds = Vec::new();
        for (kind, amount) in wanted.iter().filter(|(_, amount)| *amount > 0) {
            let mut bound = amount;
            if let Some((limit, entry)) =
                entry.and_then(|entry| Some((entry.limits.get(&kind)?, entry)))
            {
                bound = bound.min(limit - entry.consumed.get(kind) - promised.get(kind));
            }
            let required = self.required.get(kind);
            if required > 0 {
                // The promised amount cancels out: it lowers the available and required headroom
                // equally.
                bound = bound.min(self.open.get(kind) - required);
            }
            if bound < amount {
                bounds.push((kind, bound.max(0)));
            }
        }
        bounds
    }
}

fn scalar(amount: i128) -> Scalar {
    Scalar::from_milli(i64::try_from(amount.max(0)).unwrap_or(i64::MAX))
}
