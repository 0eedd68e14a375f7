//! The DNS names of instances: where each one points, and when templates use them.

use std::collections::{BTreeMap, BTreeSet};

use master_core::state::services::Service;
use master_core::state::services::definition::PEERS_MAX;
use master_core::state::services::holdings::Holdings;
use master_core::state::services::ports::labeled_ports;
use master_core::state::{State, Task};
use resources::cluster::capability::Features;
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

/// Returns an instance's port numbers by name, from those that it has reserved.
pub(super) fn named_ports(
    service: &Service,
    index: u32,
    held: BTreeMap<u64, String>,
) -> BTreeMap<String, u64> {
    let mut ports = service.target(index).1.assign_ports(&held, &held);
    // A task that waits for its update still listens on the former numbers.
    for (number, name) in held {
        if ports.values().all(|it| *it != number) {
            ports.entry(name).or_insert(number);
        }
    }
    ports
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
    let ready = state.roster(service, &|task| !is_unconfirmed(task)).ready();
    // A replaced task keeps the name while it stops.
    let mut tasks = state.replaced_tasks(service);
    tasks.extend(state.live_tasks(service));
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
        let is_doubtful = state.is_restore_open()
            && (agent.is_none_or(|it| it.accepts_operations().is_err())
                || state.start_hold(service, holdings, index).is_some());
        Some(Endpoint {
            agent_id: agent_id.clone(),
            host: host(info).to_owned(),
            ports: named_ports(service, index, held),
            is_ready: ready.binary_search(&index).is_ok(),
            is_primary: primaries == [index],
            is_doubtful,
        })
    };
    let indexes: BTreeSet<u32> = (0..service.desired()).chain(tasks.keys().copied()).collect();
    indexes.into_iter().filter_map(|index| Some((index, endpoint(index)?))).collect()
}

impl Context<'_> {
    /// Returns whether the templates of a launch on this agent get names as addresses. Members pass
    /// their addresses to each other, so the agents of its peers must resolve names too.
    #[must_use]
    pub fn uses_names(&self, agent_id: &AgentId) -> bool {
        let sites = self.holdings.all_sites().filter(|it| it.is_occupied());
        let agents = sites.take(PEERS_MAX as usize).map(|it| &it.agent_id).chain([agent_id]);
        agents.filter_map(self.features).all(|it| it.has(Features::RESOLVES_NAMES))
    }
}
