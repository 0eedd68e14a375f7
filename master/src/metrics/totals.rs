//! Computes the totals for metrics in one pass over the replicated state.

use std::collections::BTreeMap;

use resources::cluster::quota::Quota;
use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::resource::value::{Scalar, Value};
use resources::set::Resources;
use resources::task::TaskState;
use resources::types::id::FrameworkId;
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::inputs::{RESOURCE_NAMES, kind};
use super::roles::{RoleTotals, Usage};
use crate::state::State;
use crate::state::agents::Agent;
use crate::state::frameworks::Framework;
use crate::state::operations::{OperationRecord, OperationState};

/// Totals over the replicated state.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateTotals {
    pub(super) agents: usize,
    pub(super) unreachable_agents: usize,
    pub(super) alarms: usize,
    pub(super) totals: Amounts,
    pub(super) used: Amounts,
    /// Number of outstanding offers. `offered` sums their resources.
    pub(super) offers: usize,
    pub(super) offered: Amounts,
    pub(super) reserved: Amounts,
    pub(super) by_role: RoleTotals,
    pub(super) volumes: usize,
    pub(super) volumes_disk: Scalar,
    /// Pending operations, by their name in metrics.
    pub(super) pending: BTreeMap<&'static str, usize>,
    /// Wall time at which the oldest pending operation was submitted.
    pub(super) oldest_pending: Option<Timestamp>,
    /// Pending operations on unreachable or unregistered agents.
    pub(super) unreachable: BTreeMap<&'static str, usize>,
    /// Completed operations that are still retained.
    pub(super) finished: usize,
    pub(super) failed: usize,
    pub(super) gone: usize,
    pub(super) frameworks: Vec<FrameworkStats>,
    /// Number of tasks by state.
    pub(super) tasks: BTreeMap<TaskState, u64>,
    /// Roles with quota.
    pub(super) quotas: Vec<QuotaUsage>,
}

/// Amounts by resource name, with revocable ones separate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Amounts {
    non_revocable: [Scalar; RESOURCE_NAMES.len()],
    revocable: [Scalar; RESOURCE_NAMES.len()],
}

/// Whether an amount is revocable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revocability {
    NonRevocable,
    Revocable,
}

/// The quota and consumption of one role.
#[derive(Debug, Clone)]
pub(super) struct QuotaUsage {
    pub(super) role: Role,
    pub(super) quota: Quota,
    /// Consumption, excluding offers.
    pub(super) consumed: Quantities,
    /// Offered resources that count against quota.
    pub(super) offered: Quantities,
}

impl QuotaUsage {
    fn covers(&self, role: &Role) -> bool {
        *role == self.role || role.is_strict_subrole_of(&self.role)
    }
}

fn quotas(state: &State) -> Vec<QuotaUsage> {
    if state.quotas().next().is_none() {
        return Vec::new();
    }
    let mut consumption = state.consumption(state.quotas().map(|(role, _)| role));
    let totals = state.quotas().map(|(role, quota)| QuotaUsage {
        role: role.clone(),
        quota: quota.clone(),
        consumed: consumption.remove(role).unwrap_or_default(),
        offered: Quantities::default(),
    });
    totals.collect()
}

fn counts_against_quota(resource: &Resource) -> bool {
    !resource.is_reserved() && !resource.revocable && resource.value.as_scalar().is_some()
}

/// The metric inputs of one framework.
#[derive(Debug, Clone)]
pub(super) struct FrameworkStats {
    pub(super) id: FrameworkId,
    pub(super) name: String,
    pub(super) is_subscribed: bool,
    /// Roles, and whether offers for them are suppressed.
    pub(super) roles: BTreeMap<Role, bool>,
    pub(super) tasks: BTreeMap<TaskState, u64>,
}

impl StateTotals {
    /// Computes the totals that every master publishes.
    pub(crate) fn for_follower(state: &State) -> Self {
        Self { alarms: state.alarms().count(), ..Self::default() }
    }

    /// Computes the totals of a state and its outstanding offers.
    pub(crate) fn for_leader<'a>(
        state: &State,
        offered: impl Iterator<Item = (&'a Role, &'a Resources)>,
    ) -> Self {
        let mut totals = Self::for_follower(state);
        totals.quotas = quotas(state);
        for (role, resources) in offered {
            totals.offers += 1;
            totals.offered.add_all(resources);
            resources.iter().for_each(|r| totals.by_role.add(role, Usage::Offered, r));
            let covering = totals.quotas.iter_mut().find(|quota| quota.covers(role));
            if let Some(quota) = covering {
                quota.offered.add(&Quantities::from(&resources.filter(counts_against_quota)));
            }
        }
        for agent in state.counted_agents() {
            totals.agents += 1;
            totals.totals.add_all(&agent.total);
            totals.used.add_all(&agent.used);
            agent.total.iter().for_each(|resource| totals.add_reserved(resource));
            for ((_, role), used) in &agent.used_by {
                used.iter().for_each(|resource| totals.by_role.add(role, Usage::Used, resource));
            }
        }
        totals.unreachable_agents = state.unreachable_agents().count();
        for record in state.operations() {
            match record.state {
                OperationState::Pending => totals.add_pending(state, record),
                OperationState::Finished => totals.finished += 1,
                OperationState::Failed => totals.failed += 1,
                OperationState::GoneByOperator => totals.gone += 1,
            }
        }
        for framework in state.frameworks() {
            let framework = FrameworkStats::of(framework);
            for (state, count) in &framework.tasks {
                *totals.tasks.entry(*state).or_default() += count;
            }
            totals.frameworks.push(framework);
        }
        totals
    }

    fn add_pending(&mut self, state: &State, record: &OperationRecord) {
        let Some(kind) = kind(&record.operation) else { return };
        let is_registered = state.agent(&record.agent_id).is_some_and(Agent::is_counted);
        let counts = if is_registered { &mut self.pending } else { &mut self.unreachable };
        *counts.entry(kind).or_default() += 1;
        if is_registered {
            let oldest = self.oldest_pending.unwrap_or(record.submitted_at);
            self.oldest_pending = Some(oldest.min(record.submitted_at));
        }
    }

    fn add_reserved(&mut self, resource: &Resource) {
        let Some(role) = resource.reservation_role() else { return };
        self.by_role.add(role, Usage::Reserved, resource);
        self.reserved.add(resource);
        if let (true, Value::Scalar(amount)) = (resource.is_persistent_volume(), &resource.value) {
            self.volumes += 1;
            self.volumes_disk = self.volumes_disk.saturating_add(*amount);
        }
    }
}

impl Amounts {
    /// Adds a set of resources. A shared volume counts once, regardless of its users.
    fn add_all(&mut self, resources: &Resources) {
        resources.iter().for_each(|resource| self.add(resource));
    }

    fn add(&mut self, resource: &Resource) {
        let index = RESOURCE_NAMES.iter().position(|name| *name == resource.name);
        if let (Some(index), Value::Scalar(amount)) = (index, &resource.value) {
            let sums =
                if resource.revocable { &mut self.revocable } else { &mut self.non_revocable };
            sums[index] = sums[index].saturating_add(*amount);
        }
    }

    /// Iterates over the resource names and their amounts.
    pub(super) fn iter(
        &self,
        revocability: Revocability,
    ) -> impl Iterator<Item = (&'static str, Scalar)> {
        let sums = match revocability {
            Revocability::NonRevocable => self.non_revocable,
            Revocability::Revocable => self.revocable,
        };
        RESOURCE_NAMES.into_iter().zip(sums)
    }
}

impl FrameworkStats {
    fn of(framework: &Framework) -> Self {
        let suppressed = |role: &Role| (role.clone(), framework.suppressed.contains(role));
        let mut tasks = BTreeMap::new();
        for task in framework.tasks.values() {
            *tasks.entry(task.state).or_default() += 1;
        }
        Self {
            id: framework.id.clone(),
            name: framework.info.name.clone(),
            is_subscribed: framework.is_subscribed(),
            roles: framework.info.roles.iter().map(suppressed).collect(),
            tasks,
        }
    }
}
