//! Passes quota, weights and role guards to the allocator, and rescinds the offers that a change
//! affects. No filter is installed, so the resources can be offered again in the next cycle.

use std::collections::BTreeSet;

use resources::resource::quantity::Quantities;
use resources::types::role::Role;

use super::Offers;
use crate::allocator::Allocator;
use crate::leader::types::scheduler::Offer;
use crate::state::State;
use crate::state::frameworks::Framework;

impl Offers {
    /// Loads all rules into a new leader's allocator. Returns whether any quota is set.
    pub(super) fn load_rules(&mut self, state: &State) -> bool {
        for (role, weight) in state.weights() {
            self.allocator.set_weight(role, Some(weight.millionths()));
        }
        self.allocator.set_guarded_roles(state.guarded_roles().clone());
        let mut has_quota = false;
        for (role, quota) in state.quotas() {
            self.allocator.set_quota(role, quota);
            has_quota = true;
        }
        has_quota
    }

    /// Handles GUARD_ROLE: withdraws offers with resources that are now restricted to another
    /// owner.
    pub(crate) fn guard_updated(&mut self, state: &State) -> Vec<Offer> {
        let guarded = state.guarded_roles();
        self.allocator.set_guarded_roles(guarded.clone());
        let is_allowed = |offer: &Offer| {
            let framework = state.framework(&offer.framework_id);
            let principal = framework.and_then(|framework| framework.info.principal.as_ref());
            offer.resources.iter().all(|resource| guarded.may_use(resource, principal))
        };
        let numbers = self.outstanding.iter().filter(|(_, out)| !is_allowed(&out.offer));
        let numbers: Vec<u64> = numbers.map(|(number, _)| *number).collect();
        self.withdraw(numbers)
    }

    /// Handles UPDATE_QUOTA and REMOVE_QUOTA: withdraws these roles' offers until they are within
    /// their limits, then other offers until the unmet guarantees can be satisfied.
    pub(crate) fn quota_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Offer> {
        let mut withdrawn = self.sync_quota(state, roles);
        for role in roles {
            while let Some(number) = self.next_above_limits(role) {
                withdrawn.extend(self.withdraw([number]));
            }
        }
        while let Some(number) = self.next_for_guarantees() {
            withdrawn.extend(self.withdraw([number]));
        }
        withdrawn
    }

    /// Handles SET_QUOTA: withdraws offers agent by agent, until they cover the guarantees and span
    /// as many agents as the roles have frameworks.
    pub(crate) fn quota_set(&mut self, state: &State, roles: &[Role]) -> Vec<Offer> {
        let mut withdrawn = self.sync_quota(state, roles);
        let mut wanted = Quantities::default();
        for quota in roles.iter().filter_map(|role| state.quota(role)) {
            wanted.add(&quota.guarantees);
        }
        let is_affected = |framework: &&Framework| {
            framework.is_subscribed()
                && roles.iter().any(|role| has_role_in_subtree(framework, role))
        };
        let frameworks = state.frameworks().filter(is_affected).count();
        let mut rescinded = Quantities::default();
        let mut visited = 0;
        while let Some(agent_id) = self.by_agent.keys().next().cloned() {
            if visited >= frameworks && rescinded.contains(&wanted) {
                break;
            }
            for offer in self.withdraw_for_agent(&agent_id) {
                rescinded.add(&Quantities::from(&offer.resources));
                withdrawn.push(offer);
            }
            visited += 1;
        }
        withdrawn
    }

    /// Handles UPDATE_WEIGHTS: withdraws all offers if any framework is in one of the roles or
    /// their subroles.
    pub(crate) fn weights_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Offer> {
        for role in roles {
            let weight = state.weight(role).map(resources::cluster::weight::Weight::millionths);
            self.allocator.set_weight(role, weight);
        }
        let roles: BTreeSet<&Role> = roles.iter().collect();
        let is_changed = |subscribed: &Role| {
            roles.contains(subscribed)
                || subscribed.ancestors().any(|ancestor| roles.contains(&ancestor))
        };
        if !state.frameworks().flat_map(|framework| &framework.info.roles).any(is_changed) {
            return Vec::new();
        }
        let all: Vec<u64> = self.outstanding.keys().copied().collect();
        self.withdraw(all)
    }

    /// Updates the allocator's quotas and stale agents. Returns the offers found to be invalid.
    fn sync_quota(&mut self, state: &State, roles: &[Role]) -> Vec<Offer> {
        for role in roles {
            let quota = state.quota(role).cloned().unwrap_or_default();
            self.allocator.set_quota(role, &quota);
        }
        if self.outstanding.is_empty() { Vec::new() } else { self.sync_stale_agents(state) }
    }

    /// Returns the oldest offer in the role's subtree with a resource that exceeds the role's
    /// limit.
    fn next_above_limits(&mut self, role: &Role) -> Option<u64> {
        if self.outstanding.is_empty() {
            return None;
        }
        let kinds = self.allocator.above_limits(role);
        self.oldest(&kinds, |_, offer| is_in_subtree(&offer.role, role))
    }

    /// Returns the oldest offer with a resource that unmet guarantees need and that its own role
    /// can spare.
    fn next_for_guarantees(&mut self) -> Option<u64> {
        if self.outstanding.is_empty() {
            return None;
        }
        let kinds = self.allocator.headroom_shortages();
        self.oldest(&kinds, |allocator, offer| allocator.can_spare(&offer.role, &offer.resources))
    }

    fn oldest(
        &mut self,
        kinds: &BTreeSet<String>,
        is_eligible: impl Fn(&mut Allocator, &Offer) -> bool,
    ) -> Option<u64> {
        if kinds.is_empty() {
            return None;
        }
        let Self { outstanding, allocator, .. } = self;
        let found = outstanding.iter().find(|(_, outstanding)| {
            let offer = &outstanding.offer;
            Allocator::contains_any_kind(kinds, &offer.resources) && is_eligible(allocator, offer)
        });
        found.map(|(number, _)| *number)
    }
}

fn is_in_subtree(role: &Role, top: &Role) -> bool {
    role == top || role.is_strict_subrole_of(top)
}

fn has_role_in_subtree(framework: &Framework, role: &Role) -> bool {
    framework.info.roles.iter().any(|subscribed| is_in_subtree(subscribed, role))
}
