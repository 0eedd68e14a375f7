//! The DNS names of instances: where each one points, and when templates use them.
//!
//! An instance whose health is not confirmed keeps its own name but leaves the service's, unless no
//! confirmed instance is ready. An instance loses the primary's name once it is told to stop.

use std::collections::BTreeMap;
use std::sync::Arc;

use master_leader::state::services::definition::PEERS_MAX;
use master_leader::state::services::holdings::Holdings;
use master_leader::state::services::ports::labeled_ports;
use master_leader::state::services::roster::Roster;
use master_leader::state::services::{Scope, Service};
use master_leader::state::{State, Task};
use resources::cluster::capability::Features;
use resources::containers::trie::Trie;
use resources::types::id::AgentId;

use super::instance::{Context, agent_info, host};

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

/// The instances of a service that have a name, by index.
pub type Endpoints = Trie<u32, Arc<Endpoint>>;

/// The names of one service's instances.
#[derive(Debug, Default)]
pub struct Names {
    /// The targets. One that has not changed keeps its allocation.
    pub endpoints: Endpoints,
    /// The instances whose names depend on their peers.
    unsettled: Scope,
}

impl Names {
    /// Returns the names according to the log alone.
    #[must_use]
    pub fn of(state: &State, service: &Service) -> Self {
        let mut names = Self::default();
        names.refresh(state, service, Scope::All, &|_| true, &|_| true);
        names
    }

    /// Follows the change of some instances. `is_confirmed` tells a task whose last status is known
    /// to be current, and `is_recent` also one whose agent may only be restarting.
    pub fn refresh(
        &mut self,
        state: &State,
        service: &Service,
        changed: Scope,
        is_confirmed: &dyn Fn(&Task) -> bool,
        is_recent: &dyn Fn(&Task) -> bool,
    ) {
        self.unsettled.include(changed);
        let mut sample = state.sample(service, &self.unsettled);
        match &self.unsettled {
            Scope::All => sample.extend(self.endpoints.keys()),
            Scope::Only(listed) => sample.extend(listed),
        }
        let holdings = &Holdings::of(state, service.name());
        let roster = |test: &dyn Fn(&Task) -> bool| {
            Roster::of(state, service, holdings, state.clock(), test, sample.iter().copied())
        };
        let (recent, primaries) = (roster(is_recent), roster(is_confirmed).primaries());
        let ready = recent.ready();
        for &index in &sample {
            let (is_ready, is_primary) =
                (ready.binary_search(&index).is_ok(), primaries == [index]);
            match endpoint(state, service, holdings, index) {
                Some(found) => {
                    let new = Arc::new(Endpoint { is_ready, is_primary, ..found });
                    if self.endpoints.get(&index) != Some(&new) {
                        self.endpoints.insert(index, new);
                    }
                }
                None => self.endpoints.remove(&index),
            }
        }
        self.unsettled =
            recent.members.keys().copied().filter(|it| !recent.is_settled(*it)).collect();
    }
}

/// Returns the target of an instance's own name.
fn endpoint(state: &State, service: &Service, holdings: &Holdings, index: u32) -> Option<Endpoint> {
    // A replaced task keeps the name while it stops.
    let task = state.live_task(service, index).or_else(|| state.replaced_task(service, index));
    let (agent_id, held) = match task {
        Some(task) => (&task.agent_id, labeled_ports(task.resources.iter())),
        None if index >= service.desired() => return None,
        None => {
            let site = service.home(state, holdings, index).site()?;
            (&site.agent_id, labeled_ports(site.plain()))
        }
    };
    let is_doubtful = state.is_restore_open()
        && (state.agent(agent_id).is_none_or(|it| it.accepts_operations().is_err())
            || state.start_hold(service, holdings, index).is_some());
    Some(Endpoint {
        agent_id: agent_id.clone(),
        host: host(agent_info(state, agent_id)?).to_owned(),
        ports: named_ports(service, index, held),
        is_ready: false,
        is_primary: false,
        is_doubtful,
    })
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
