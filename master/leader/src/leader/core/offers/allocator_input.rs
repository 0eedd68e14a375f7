//! Converts agents and frameworks from the replicated state into allocator input.

use std::collections::{BTreeMap, BTreeSet};

use resources::cluster::capability::FrameworkCapability;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::Offers;
use crate::allocator::obstacle::Finding;
use crate::allocator::types::{
    Activity, AgentProfile, AgentResources, Capabilities, FrameworkView, MinAllocatable,
};
use crate::hooks;
use crate::leader::constraints::offer_constraints;
use crate::leader::types::scheduler::{ExplainRequest, Offer};
use crate::state::frameworks::Framework;
use crate::state::{Agent, AgentStatus, State};

impl Offers {
    /// Updates the allocator after an agent connected, disconnected or changed. Returns the offers
    /// that this invalidates.
    pub(crate) fn agent_changed(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        is_live: bool,
    ) -> Vec<Offer> {
        self.stale.remove(agent_id);
        let known = state.agent(agent_id);
        let Some(agent) = known.filter(|agent| agent.is_counted()) else {
            let withdrawn = self.withdraw_for_agent(agent_id);
            match known {
                Some(agent) => self.allocator.agent_absent(agent_id, &agent.total),
                None => self.allocator.agent_removed(agent_id),
            }
            return withdrawn;
        };
        self.allocator.agent_changed(agent_id, profile(agent));
        self.allocator.agent_resources(agent_id, resources(agent));
        // An agent that is out of sync may hold resources unknown to the log, so it is not offered.
        let is_in_sync = match agent.status {
            AgentStatus::Registered => true,
            AgentStatus::Regressed(_) | AgentStatus::Diverged(_) => false,
        };
        if is_live && is_in_sync && agent.activation.is_active() {
            self.allocator.set_agent_activity(agent_id, Activity::Active);
            self.is_urgent = true;
            return self.withdraw_invalid(state, agent_id);
        }
        let withdrawn = self.withdraw_for_agent(agent_id);
        self.allocator.set_agent_activity(agent_id, Activity::Inactive);
        withdrawn
    }

    /// Marks an agent's resources as changed. This is cheap: the update is deferred to the next
    /// cycle.
    pub(crate) fn capacity_changed(&mut self, agent_id: &AgentId) {
        if !self.stale.contains(agent_id) {
            self.stale.insert(agent_id.clone());
        }
    }
    /// Updates the allocator for all stale agents. Returns the offers whose resources no longer
    /// exist.
    pub(crate) fn sync_stale_agents(&mut self, state: &State) -> Vec<Offer> {
        let mut invalid = Vec::new();
        for agent_id in std::mem::take(&mut self.stale) {
            self.sync_agent(state, &agent_id);
            invalid.extend(self.withdraw_invalid(state, &agent_id));
        }
        invalid
    }
    /// Explains why a framework gets no offers from these agents. They stay marked stale, so that
    /// the next cycle rescinds any invalid offers.
    pub(crate) fn explain(
        &mut self,
        state: &State,
        request: &ExplainRequest,
        now: Timestamp,
    ) -> Vec<Finding> {
        for agent_id in &request.agents {
            if self.stale.contains(agent_id) {
                self.sync_agent(state, agent_id);
            }
        }
        self.allocator.explain(&request.framework_id, &request.agents, now)
    }
    pub(super) fn sync_agent(&mut self, state: &State, agent_id: &AgentId) {
        let Some(agent) = state.agent(agent_id) else { return };
        let is_new = !self.allocator.has_agent(agent_id);
        if agent.is_counted() {
            if is_new {
                self.allocator.agent_changed(agent_id, profile(agent));
            }
            self.allocator.agent_resources(agent_id, resources(agent));
        } else if is_new {
            self.allocator.agent_absent(agent_id, &agent.total);
        }
    }
    /// Withdraws an agent's offers whose resources no longer exist, keeping the oldest. Nothing is
    /// offered twice, so this finds only resources that operator calls consumed while they were
    /// offered.
    fn withdraw_invalid(&mut self, state: &State, agent_id: &AgentId) -> Vec<Offer> {
        let Some(numbers) = self.by_agent.get(agent_id) else { return Vec::new() };
        let Some(agent) = state.agent(agent_id) else { return Vec::new() };
        if self.allocator.covers_held(agent_id) {
            return Vec::new();
        }
        let mut available = agent.total.clone();
        let is_unshared = |resource: &Resource| !resource.shared;
        available.subtract_all(&agent.used.filter(is_unshared));
        available.subtract_all(&agent.withheld_unused());
        let mut invalid = Vec::new();
        for number in numbers {
            let offered = &self.outstanding[number].offer.resources;
            if available.contains(offered) {
                available.subtract_all(&offered.filter(is_unshared));
            } else {
                invalid.push(*number);
            }
        }
        self.withdraw(invalid)
    }
}

/// Frameworks.
impl Offers {
    /// Updates the allocator's view of a framework.
    pub(crate) fn framework_changed(
        &mut self,
        state: &State,
        framework: &Framework,
        suppressed: &BTreeSet<Role>,
    ) {
        self.allocator.framework_changed(&framework.id, view(state, framework, suppressed));
    }
    /// Activates a framework that subscribed.
    pub(crate) fn framework_connected(&mut self, state: &State, framework: &Framework) {
        self.framework_changed(state, framework, &framework.suppressed);
        self.allocator.set_framework_activity(&framework.id, Activity::Active);
        self.is_urgent = true;
    }
    /// Deactivates a framework, withdraws its offers and clears its filters.
    pub(crate) fn framework_disconnected(&mut self, framework_id: &FrameworkId) -> Vec<Offer> {
        let withdrawn = self.withdraw_for_framework(framework_id);
        self.allocator.set_framework_activity(framework_id, Activity::Inactive);
        withdrawn
    }
    /// Removes a framework and withdraws its offers.
    pub(crate) fn framework_removed(&mut self, framework_id: &FrameworkId) -> Vec<Offer> {
        let withdrawn = self.withdraw_for_framework(framework_id);
        self.allocator.framework_removed(framework_id);
        withdrawn
    }
    /// Clears the filters and the suppression of these roles, which the framework must have.
    pub(crate) fn revive(&mut self, framework_id: &FrameworkId, roles: &[Role]) {
        // The caller has validated the roles.
        let is_revived = self.allocator.revive(framework_id, roles).is_ok();
        self.is_urgent |= is_revived;
    }
    /// Stops offers for these roles.
    pub(crate) fn suppress(&mut self, framework_id: &FrameworkId, roles: &[Role]) {
        // The caller has validated the roles.
        self.allocator.suppress(framework_id, roles).unwrap_or_default();
    }
}

fn profile(agent: &Agent) -> AgentProfile {
    AgentProfile {
        hostname: agent.info.hostname.as_str().into(),
        attributes: agent.info.attributes.as_slice().into(),
        region: agent.info.domain.as_ref().map(|domain| domain.region.as_str().into()),
        zone: agent.info.domain.as_ref().map(|domain| domain.zone.as_str().into()),
        ..AgentProfile::default()
    }
}

fn resources(agent: &Agent) -> AgentResources {
    let mut unconfirmed = agent.unconfirmed();
    let mut withheld = agent.withheld();
    withheld.add_all(&hooks::disk_held_by_jobs(agent));
    unconfirmed.subtract_all(&withheld);
    unconfirmed.add_all(&withheld);
    for volume in &agent.unavailable {
        if agent.total.contains_one(volume) && !unconfirmed.contains_one(volume) {
            unconfirmed.add(volume);
        }
    }
    AgentResources { total: agent.total.clone(), unconfirmed, used: agent.used_by.clone() }
}

fn view(state: &State, framework: &Framework, suppressed: &BTreeSet<Role>) -> FrameworkView {
    let info = &framework.info;
    let min_allocatable = info.min_allocatable.iter();
    let min_allocatable = min_allocatable
        .map(|(role, alternatives)| (role.clone(), MinAllocatable(alternatives.clone())));
    FrameworkView {
        principal: info.principal.clone(),
        service: hooks::service_name(state, &framework.id).map(str::to_owned),
        roles: info.roles.clone(),
        suppressed: suppressed.clone(),
        capabilities: capabilities(info),
        min_allocatable: min_allocatable.collect(),
        // The API rejects invalid constraints. Any that an older master stored are ignored.
        constraints: offer_constraints(&framework.constraints).unwrap_or_else(|_| BTreeMap::new()),
    }
}

fn capabilities(info: &FrameworkInfo) -> Capabilities {
    Capabilities {
        revocable_resources: info.has(FrameworkCapability::RevocableResources),
        gpu_resources: info.has(FrameworkCapability::GpuResources),
        shared_resources: info.has(FrameworkCapability::SharedResources),
        reservation_refinement: info.has(FrameworkCapability::ReservationRefinement),
        region_aware: info.has(FrameworkCapability::RegionAware),
    }
}
