//! The resources and executors of each framework, collected in one pass over the agents per
//! response.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;

use super::unversioned;
use crate::state::State;
use crate::state::agents::Agent;
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::Executor;

/// The used resources and running executors of each framework.
#[derive(Debug, Default)]
pub(crate) struct Usage<'a> {
    by_framework: BTreeMap<&'a FrameworkId, Vec<RoleUsage<'a>>>,
    executors: BTreeMap<&'a FrameworkId, Vec<RunningExecutor<'a>>>,
}

/// An executor and its agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunningExecutor<'a> {
    pub(crate) agent_id: &'a AgentId,
    pub(crate) name: &'a ExecutorName,
    pub(crate) executor: &'a Executor,
}

/// The resources that a framework uses on one agent in one role, without allocation info.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoleUsage<'a> {
    pub(crate) role: &'a Role,
    pub(crate) resources: &'a Resources,
}

impl<'a> Usage<'a> {
    /// Collects the usage from a state.
    pub(crate) fn of(state: &'a State) -> Self {
        let mut usage = Self::default();
        for agent in state.counted_agents() {
            for ((framework_id, role), resources) in &agent.used_by {
                let part = RoleUsage { role, resources };
                usage.by_framework.entry(framework_id).or_default().push(part);
            }
            for (name, executor) in &agent.executors {
                let running = RunningExecutor { agent_id: &agent.id, name, executor };
                usage.executors.entry(&name.framework_id).or_default().push(running);
            }
        }
        usage
    }

    /// Returns a framework's usage per agent and role.
    pub(crate) fn parts(&self, framework_id: &FrameworkId) -> &[RoleUsage<'a>] {
        self.by_framework.get(framework_id).map_or(&[], Vec::as_slice)
    }

    /// Returns all resources of a framework. A shared volume appears once per agent and role.
    pub(crate) fn resources(
        &self,
        framework_id: &FrameworkId,
    ) -> impl Iterator<Item = &'a Resource> {
        self.parts(framework_id).iter().flat_map(|part| part.resources.iter())
    }

    /// Returns a framework's resources as one set, allocated by role.
    pub(crate) fn allocated(&self, framework_id: &FrameworkId) -> Resources {
        allocated_sum(self.parts(framework_id).iter().map(|part| (part.role, part.resources)))
    }

    /// Returns the executors of a framework.
    pub(crate) fn executors(&self, framework_id: &FrameworkId) -> &[RunningExecutor<'a>] {
        self.executors.get(framework_id).map_or(&[], Vec::as_slice)
    }
}

/// Computes one framework's resources, allocated by role.
pub(crate) fn allocated_by(state: &State, framework: &Framework) -> Resources {
    let agents = framework.agents.keys().filter_map(|agent_id| state.agent(agent_id));
    let shares = agents.filter(|agent| agent.is_counted()).flat_map(|agent| &agent.used_by);
    let own = shares.filter(|((id, _), _)| *id == framework.id);
    allocated_sum(own.map(|((_, role), used)| (role, used)))
}

/// Returns the used resources of an agent, allocated by role.
pub(crate) fn allocated(agent: &Agent) -> Resources {
    allocated_sum(agent.used_by.iter().map(|((_, role), used)| (role, used)))
}

/// Sums resources by role.
pub(crate) fn by_role<'a>(
    shares: impl Iterator<Item = (&'a Role, &'a Resources)>,
) -> BTreeMap<&'a Role, Resources> {
    let mut sums: BTreeMap<_, Resources> = BTreeMap::new();
    for (role, share) in shares {
        sums.entry(role).and_modify(|sum| sum.add_all(share)).or_insert_with(|| share.clone());
    }
    sums
}

/// Sums resources into one set, each allocated to its role.
pub(crate) fn allocated_sum<'a>(
    shares: impl Iterator<Item = (&'a Role, &'a Resources)>,
) -> Resources {
    let mut all = Resources::new();
    for (role, sum) in by_role(shares) {
        all.add_all(&allocated_to(&sum, role));
    }
    all
}

/// Returns the resources allocated to a role.
pub(crate) fn allocated_to(resources: &Resources, role: &Role) -> Resources {
    resources.map(|resource| unversioned::allocated(resource, role))
}
