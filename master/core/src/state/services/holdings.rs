//! Finds the reservations and volumes of instances by their labels. No other record says where an
//! instance is, so none can disagree with the agents' resources.
//!
//! Every reservation of an instance has the labels `holdfast.service` and `holdfast.instance`. Each
//! port and each volume has a reservation of its own, with its name in a third label.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::{AgentId, CheckpointId, Principal};
use resources::types::role::Role;

use crate::state::State;
use crate::state::agents::Agent;
use crate::state::reservations::safeguards::{Safeguard, SafeguardKind};

const SERVICE_LABEL: &str = "holdfast.service";
const INSTANCE_LABEL: &str = "holdfast.instance";
const PORT_LABEL: &str = "holdfast.port";
const VOLUME_LABEL: &str = "holdfast.volume";

/// The purpose of one reservation of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// CPUs, memory and other amounts.
    Amounts,
    /// The port of this name.
    Port(String),
    /// The volume of this name, or disk for it.
    Volume(String),
}

/// The instance that a resource is reserved for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner<'a> {
    /// The service's name.
    pub service: &'a str,
    /// The instance's index.
    pub index: u32,
    /// The resource's purpose.
    pub part: Part,
}

fn label(key: &str, value: &str) -> Label {
    Label { key: key.into(), value: Some(value.into()) }
}

/// Returns the labels that all reservations of an instance have.
#[must_use]
pub fn instance_labels(service: &str, index: u32) -> Vec<Label> {
    vec![label(SERVICE_LABEL, service), label(INSTANCE_LABEL, &index.to_string())]
}

impl Owner<'_> {
    /// Returns the reservation that [`owner`] recognizes as this one.
    #[must_use]
    pub fn reservation(&self, role: &Role, principal: Option<&Principal>) -> Reservation {
        let mut labels = instance_labels(self.service, self.index);
        match &self.part {
            Part::Amounts => {}
            Part::Port(name) => labels.push(label(PORT_LABEL, name)),
            Part::Volume(name) => labels.push(label(VOLUME_LABEL, name)),
        }
        let (role, principal) = (role.clone(), principal.cloned());
        Reservation { kind: ReservationKind::Dynamic, role, principal, labels: labels.into() }
    }
}

/// Returns the instance that a resource is reserved for, if any.
#[must_use]
pub fn owner(resource: &Resource) -> Option<Owner<'_>> {
    let labels = resource.reservations.last()?.labels.as_slice();
    let value = |key: &str| labels.iter().find(|it| it.key.as_str() == key)?.value.as_deref();
    let (service, index) = (value(SERVICE_LABEL)?, value(INSTANCE_LABEL)?.parse().ok()?);
    let part = match (value(PORT_LABEL), value(VOLUME_LABEL)) {
        (Some(name), _) => Part::Port(name.to_owned()),
        (None, Some(name)) => Part::Volume(name.to_owned()),
        (None, None) => Part::Amounts,
    };
    Some(Owner { service, index, part })
}

/// Splits the id of an instance's volume, `STEM` or `STEM.SERIAL`. The serial number is higher for
/// newer volumes, and 1 if it is not written.
#[must_use]
pub fn split_serial(volume: &Resource) -> Option<(&str, u64)> {
    let id = volume.volume_id()?.as_str();
    let numbered = id.rsplit_once('.').and_then(|(stem, it)| Some((stem, it.parse().ok()?)));
    Some(numbered.unwrap_or((id, 1)))
}

/// Returns the highest serial number among the volumes whose id has this stem.
pub fn last_serial<'a>(volumes: impl Iterator<Item = &'a Resource>, stem: &str) -> Option<u64> {
    volumes.filter_map(split_serial).filter(|it| it.0 == stem).map(|(_, serial)| serial).max()
}

/// What one instance has reserved in one role on one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// The instance's index.
    pub index: u32,
    /// The agent, which may be gone.
    pub agent_id: AgentId,
    /// The agent's work directory, which outlasts a change of its id.
    pub checkpoint_id: CheckpointId,
    /// The role of the reservations.
    pub role: Role,
    /// The reserved resources, including volumes in the trash.
    pub parts: Vec<(Part, Resource)>,
}

impl Site {
    /// Returns the resources that are not volumes.
    pub fn plain(&self) -> impl Iterator<Item = &Resource> {
        self.parts.iter().map(|(_, resource)| resource).filter(|it| !it.is_persistent_volume())
    }

    /// Returns the volumes that are not in the trash, with their names in the definition.
    pub fn volumes<'a>(
        &'a self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a str, &'a Resource)> {
        let agent = state.agent(&self.agent_id);
        self.parts.iter().filter_map(move |(part, resource)| {
            let Part::Volume(name) = part else { return None };
            let safeguard = agent.and_then(|agent| agent.safeguard(resource));
            let is_trashed = safeguard.map(Safeguard::kind) == Some(SafeguardKind::Trashed);
            (resource.is_persistent_volume() && !is_trashed).then_some((name.as_str(), resource))
        })
    }

    /// Returns whether a process may be using the site. This holds from a launch until the agent
    /// confirms the end of the process, however long the agent is silent.
    #[must_use]
    pub fn is_used(&self, state: &State) -> bool {
        let is_used = |agent: &Agent| {
            self.parts.iter().any(|(_, resource)| agent.used.counterpart(resource).is_some())
        };
        state.agent(&self.agent_id).is_some_and(is_used)
    }
}

/// The sites of all instances, by service and index. It can be kept and refreshed, which scans only
/// the agents that have changed.
#[derive(Debug, Default)]
pub struct Holdings {
    sites: BTreeMap<String, BTreeMap<u32, Vec<Site>>>,
    scanned: BTreeMap<AgentId, Scan>,
    /// The agents that have a volume outside services, by its id.
    unlabeled: BTreeMap<String, BTreeSet<AgentId>>,
    /// The only service to look for.
    only: Option<String>,
}

#[derive(Debug)]
struct Scan {
    /// The agent's resource version; `None` if it is gone.
    version: Option<u64>,
    instances: Vec<(String, u32)>,
    unlabeled: Vec<String>,
}

impl Holdings {
    /// Finds the sites of one service. Takes time linear in the cluster's resources.
    #[must_use]
    pub fn of(state: &State, service: &str) -> Self {
        let mut holdings = Self { only: Some(service.to_owned()), ..Self::default() };
        holdings.refresh(state);
        holdings
    }

    /// Brings the sites up to date.
    pub fn refresh(&mut self, state: &State) {
        let mut known = 0;
        for agent in state.agents() {
            let version = Some(agent.resource_version);
            // An instance that is being moved is on one agent at a time.
            let current = || agent.total.iter().filter(|it| !agent.is_inactive_copy(it));
            self.add_agent((&agent.id, &agent.checkpoint_id), version, current);
            known += 1;
        }
        // The volumes of a gone agent count, so that their instance does not restart without them.
        for gone in state.gone_agents().filter(|gone| !gone.resources.is_empty()) {
            self.add_agent((&gone.agent_id, &gone.checkpoint_id), None, || gone.resources.iter());
            known += 1;
        }
        if self.scanned.len() > known {
            let is_gone = |id| state.gone_agent(id).is_some_and(|it| !it.resources.is_empty());
            let removed =
                self.scanned.keys().filter(|id| state.agent(id).is_none() && !is_gone(id));
            for id in removed.cloned().collect::<Vec<AgentId>>() {
                self.remove_agent(&id);
            }
        }
    }

    fn add_agent<'a, I: Iterator<Item = &'a Resource>>(
        &mut self,
        ids: (&AgentId, &CheckpointId),
        version: Option<u64>,
        all: impl FnOnce() -> I,
    ) {
        let (agent_id, checkpoint_id) = ids;
        if self.scanned.get(agent_id).is_some_and(|scan| scan.version == version) {
            return;
        }
        self.remove_agent(agent_id);
        let (mut instances, mut unlabeled) = (Vec::new(), Vec::new());
        for resource in all() {
            let Some((owner, role)) = owner(resource).zip(resource.reservation_role()) else {
                let ids = resource.volume_id().filter(|id| self.may_name_instance(id.as_str()));
                unlabeled.extend(ids.map(ToString::to_string));
                continue;
            };
            let Owner { service, index, part } = owner;
            if self.only.as_ref().is_some_and(|only| only != service) {
                continue;
            }
            let sites = self.sites.entry(service.to_owned()).or_default().entry(index).or_default();
            let entry = (part, resource.clone());
            match sites.iter_mut().find(|site| site.agent_id == *agent_id && site.role == *role) {
                Some(site) => site.parts.push(entry),
                None => {
                    let (agent_id, checkpoint_id) = (agent_id.clone(), checkpoint_id.clone());
                    let (role, parts) = (role.clone(), vec![entry]);
                    sites.push(Site { index, agent_id, checkpoint_id, role, parts });
                    sites.sort_by(|left, right| left.agent_id.cmp(&right.agent_id));
                    instances.push((service.to_owned(), index));
                }
            }
        }
        for id in &unlabeled {
            self.unlabeled.entry(id.clone()).or_default().insert(agent_id.clone());
        }
        self.scanned.insert(agent_id.clone(), Scan { version, instances, unlabeled });
    }

    /// Returns whether a volume's id may have the form `SERVICE-INDEX-NAME`.
    fn may_name_instance(&self, id: &str) -> bool {
        id.starts_with(self.only.as_deref().unwrap_or_default())
            && id.rsplit('-').skip(1).any(|part| part.parse::<u32>().is_ok())
    }

    /// Returns the agents on which a volume of this id belongs to no instance.
    pub(super) fn agents_with_unlabeled(&self, id: &str) -> impl Iterator<Item = &AgentId> {
        self.unlabeled.get(id).into_iter().flatten()
    }

    fn remove_agent(&mut self, agent_id: &AgentId) {
        let Some(scan) = self.scanned.remove(agent_id) else { return };
        for id in scan.unlabeled {
            let Some(agents) = self.unlabeled.get_mut(&id) else { continue };
            agents.remove(agent_id);
            if agents.is_empty() {
                self.unlabeled.remove(&id);
            }
        }
        for (service, index) in scan.instances {
            let Some(by_index) = self.sites.get_mut(&service) else { continue };
            let Some(sites) = by_index.get_mut(&index) else { continue };
            sites.retain(|site| site.agent_id != *agent_id);
            if sites.is_empty() {
                by_index.remove(&index);
            }
            if by_index.is_empty() {
                self.sites.remove(&service);
            }
        }
    }

    /// Returns the sites of one instance.
    #[must_use]
    pub fn sites(&self, service: &str, index: u32) -> &[Site] {
        self.sites.get(service).and_then(|it| it.get(&index)).map_or(&[], Vec::as_slice)
    }

    /// Returns the sites of all instances of a service, by index.
    pub fn all_sites<'a>(&'a self, service: &str) -> impl Iterator<Item = &'a Site> + use<'a> {
        self.sites.get(service).into_iter().flat_map(BTreeMap::values).flatten()
    }
}
