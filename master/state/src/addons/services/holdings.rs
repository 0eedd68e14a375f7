//! Finds the reservations and volumes of instances by their labels. No other record says where an
//! instance is, so none can disagree with the agents' resources.
//!
//! Every reservation of an instance has the labels `holdfast.service` and `holdfast.instance`. Each
//! port and each volume has a reservation of its own, with its name in a third label. Only the
//! volumes in `borrowed.rs` have none.

use resources::containers::persistent::PersistentMap;
use resources::resource::{Label, Reservation, ReservationKind, Resource};
use resources::types::id::{AgentId, CheckpointId, Principal};
use resources::types::role::Role;

use crate::State;
use crate::agents::Agent;
use crate::reservations::safeguards::{Safeguard, SafeguardKind};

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

fn label_value<'a>(resource: &'a Resource, key: &str) -> Option<&'a str> {
    let labels = resource.reservations.last()?.labels.as_slice();
    labels.iter().find(|it| it.key.as_str() == key)?.value.as_deref()
}

/// Returns the name of the service that a resource is reserved for, if any.
#[must_use]
pub fn service_label(resource: &Resource) -> Option<&str> {
    label_value(resource, SERVICE_LABEL)
}

/// Returns the instance that a resource is reserved for, if any.
#[must_use]
pub fn owner(resource: &Resource) -> Option<Owner<'_>> {
    let value = |key: &str| label_value(resource, key);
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

/// The sites of one service, by index.
pub(super) type Sites = PersistentMap<u32, Vec<Site>>;
/// The number of volumes outside services, by id and agent.
pub(super) type Unlabeled = PersistentMap<String, PersistentMap<AgentId, usize>>;

/// The sites of one service's instances, from the state's index.
#[derive(Debug)]
pub struct Holdings {
    pub(super) sites: Sites,
    pub(super) unlabeled: Unlabeled,
}

impl Holdings {
    /// Returns the agents on which a volume of this id belongs to no instance.
    pub(super) fn agents_with_unlabeled(&self, id: &str) -> impl Iterator<Item = &AgentId> {
        self.unlabeled.get(id).into_iter().flat_map(|agents| agents.keys())
    }

    /// Returns the sites of one instance, in any role.
    #[must_use]
    pub fn sites(&self, index: u32) -> &[Site] {
        self.sites.get(&index).map_or(&[], Vec::as_slice)
    }

    /// Returns the sites of all instances by index, in any role.
    pub fn all_sites(&self) -> impl Iterator<Item = &Site> {
        self.sites_from(0)
    }

    /// Like `all_sites`, from an index on.
    pub fn sites_from(&self, first: u32) -> impl Iterator<Item = &Site> {
        self.sites.range(first..).flat_map(|(_, sites)| sites)
    }
}
