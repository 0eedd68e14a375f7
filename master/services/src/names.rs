//! The DNS names of instances: where each one points, and when templates use them.

use std::collections::{BTreeMap, BTreeSet};

use master_core::state::services::Service;
use master_core::state::services::definition::PEERS_MAX;
use master_core::state::services::holdings::Holdings;
use master_core::state::services::ports::labeled_ports;
use master_core::state::{State, Task};
use resources::cluster::capability::Features;
use resources::task::TaskState;
use resources::task::membership::Membership;
use resources::types::id::AgentId;

use super::instance::{Context, host};

/// The target of an instance's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The instance's agent, which may be gone.
    pub agent_id: AgentId,
    /// That agent's address.
    pub host: String,
    /// The port numbers by name.
    pub ports: BTreeMap<String, u64>,
    /// Whether the service's own name includes it.
    pub is_ready: bool,
    /// Whether the primary's name points at it.
    pub is_primary: bool,
    /// Whether it may be elsewhere, because the masters were restored from an older state.
    pub is_doubtful: bool,
}

/// Returns the name of a service's ready instances.
#[must_use]
pub fn service_name(service: &str) -> String {
    format!("{service}.holdfast")
}

/// Returns the name of an instance.
#[must_use]
pub fn instance_name(service: &str, index: u32) -> String {
    format!("{service}-{index}.{}", service_name(service))
}

/// Returns the instances that pass their `primary` check. The last status of a lost primary says
/// that it still does, so unconfirmed ones count only if there is no other.
#[must_use]
pub fn primaries(
    state: &State,
    service: &Service,
    is_confirmed: &dyn Fn(&Task) -> bool,
) -> Vec<u32> {
    if !service.active_revisions().any(|(_, it)| it.primary.is_some()) {
        return Vec::new();
    }
    let mut all = state.live_tasks(service);
    all.retain(|_, task| {
        task.state == TaskState::Running
            && task.kill.is_none()
            && task.status().is_some_and(|it| Membership::of(it.wire).is_primary)
    });
    if all.values().any(|task| is_confirmed(task)) {
        all.retain(|_, task| is_confirmed(task));
    }
    all.into_keys().collect()
}

/// Returns the instances that have a name, by index. `is_unconfirmed` tells a task whose last
/// status may be outdated, for longer than a restart of its agent takes.
#[must_use]
pub fn endpoints(
    state: &State,
    service: &Service,
    is_unconfirmed: &dyn Fn(&Task) -> bool,
    primaries: &[u32],
) -> BTreeMap<u32, Endpoint> {
    let holdings = &Holdings::of(state, service.name());
    let own = state.live_tasks(service);
    // A replaced task keeps the name while it stops, unless an operator has written it off.
    let tasks = state.framework(&service.framework_id).into_iter().flat_map(|it| it.tasks.values());
    let stopping = tasks.filter(|it| !it.is_ended()).filter_map(|task| {
        let (index, _) = service.parse_task_id(&task.task_id)?;
        let place = &state.agent(&task.agent_id)?.checkpoint_id;
        (!service.instance(index).abandonment(place)?.is_forced).then_some((index, &**task))
    });
    let tasks: BTreeMap<_, _> = stopping.chain(own.clone()).collect();
    let endpoint = |index: u32| {
        let (agent_id, held) = match tasks.get(&index) {
            Some(task) => (&task.agent_id, labeled_ports(task.resources.iter())),
            None => {
                let site = service.home(state, holdings, index).site()?;
                (&site.agent_id, labeled_ports(site.plain()))
            }
        };
        let agent = state.agent(agent_id);
        let info = agent.map(|it| &it.info).or_else(|| Some(&state.gone_agent(agent_id)?.info))?;
        let mut ports = service.target(index).1.assign_ports(&held, &held);
        // A task that waits for its update still listens on the former numbers.
        for (number, name) in held {
            if ports.values().all(|it| *it != number) {
                ports.entry(name).or_insert(number);
            }
        }
        let is_ready = own.get(&index).is_some_and(|task| service.is_passing(task))
            && index < service.desired()
            && agent.is_some_and(|it| it.presence.is_present());
        let is_doubtful = state.is_restore_open()
            && (agent.is_none_or(|it| it.accepts_operations().is_err())
                || state.start_hold(service, holdings, index).is_some());
        Some(Endpoint {
            agent_id: agent_id.clone(),
            host: host(info).to_owned(),
            ports,
            is_ready,
            is_primary: primaries == [index],
            is_doubtful,
        })
    };
    let indexes: BTreeSet<u32> = (0..service.desired()).chain(tasks.keys().copied()).collect();
    let mut all: BTreeMap<u32, Endpoint> =
        indexes.into_iter().filter_map(|index| Some((index, endpoint(index)?))).collect();
    // Tasks outlive their agent's process, so a doubtful instance is better than none.
    let is_confirmed = |index: &u32| own.get(index).is_some_and(|task| !is_unconfirmed(task));
    if all.iter().any(|(index, it)| it.is_ready && is_confirmed(index)) {
        all.iter_mut().for_each(|(index, it)| it.is_ready &= is_confirmed(index));
    }
    all
}

impl Context<'_> {
    pub(super) fn primaries(&self) -> Vec<u32> {
        primaries(self.state, self.service, &|task| self.is_confirmed(task))
    }

    /// Returns whether the templates of a launch on this agent get names as addresses. Members pass
    /// their addresses to each other, so the agents of its peers must resolve names too.
    #[must_use]
    pub fn uses_names(&self, agent_id: &AgentId) -> bool {
        let sites = self.holdings.all_sites().filter(|it| it.is_occupied());
        let agents = sites.take(PEERS_MAX as usize).map(|it| &it.agent_id).chain([agent_id]);
        agents.filter_map(self.features).all(|it| it.has(Features::RESOLVES_NAMES))
    }
}
