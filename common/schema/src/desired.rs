//! The desired state of volumes and reservations, and the result of applying it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Volumes and reservations as they should be. Those that are not listed stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredState {
    /// Each is identified by its role and id.
    #[serde(default)]
    pub volumes: Vec<DesiredVolume>,
    /// Each is identified by its role and name.
    #[serde(default)]
    pub reservations: Vec<DesiredReservation>,
}

/// A volume with the reservation of its disk.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredVolume {
    /// The persistence id.
    pub id: String,
    /// The role that its disk is reserved for.
    pub role: String,
    /// A size such as `10GiB`. Required unless the volume is `absent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// An agent's id, id suffix or hostname. By default the masters choose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The attributes that its agent must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Its path in a task's sandbox. The default for a new volume is its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Turns deletion protection on or off. By default it stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protected: Option<bool>,
    /// Destroys the volume and its data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
}

/// A named reservation on one agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredReservation {
    /// The value of its label `holdfast.name`.
    pub name: String,
    /// The role that it is for.
    pub role: String,
    /// All its amounts, such as `{"cpus": "2", "mem": "4GiB"}`. Required unless it is `absent`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, String>,
    /// An agent's id, id suffix or hostname. By default the masters choose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The attributes that its agent must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Releases the reservation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
}

/// The changes that were committed, or that a dry run would commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ApplyResult {
    /// Whether this was a dry run.
    pub dry_run: bool,
    /// The transaction to wait for. Null in a dry run, and if no agent has anything to do.
    pub transaction_id: Option<String>,
    /// The volumes, in the order of the request.
    pub volumes: Vec<AppliedItem>,
    /// The reservations, in the order of the request.
    pub reservations: Vec<AppliedItem>,
}

/// The result for one volume or reservation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AppliedItem {
    /// The volume's id or the reservation's name.
    pub name: String,
    /// Its role.
    pub role: String,
    /// The kind of change.
    pub change: ItemChange,
    /// Its agent. Null if it was absent already.
    pub agent_id: Option<String>,
    /// The values that changed, for display, such as `size: 1GiB -> 2GiB`.
    pub differences: Vec<String>,
    /// The reason that it cannot be used now, such as an unreachable agent.
    pub warning: Option<String>,
}

string_enum! {
    /// The effect of a desired state on one of its items.
    ItemChange {
        Created = "created",
        Changed = "changed",
        Removed = "removed",
        Unchanged = "unchanged",
    } else Changed
}

impl DesiredState {
    /// Adds a volume.
    #[must_use]
    pub fn volume(mut self, volume: DesiredVolume) -> Self {
        self.volumes.push(volume);
        self
    }

    /// Adds a reservation.
    #[must_use]
    pub fn reservation(mut self, reservation: DesiredReservation) -> Self {
        self.reservations.push(reservation);
        self
    }
}

impl DesiredVolume {
    /// Returns a volume of a size such as `10GiB`, on any agent.
    #[must_use]
    pub fn new(id: &str, role: &str, size: &str) -> Self {
        Self { size: Some(size.to_owned()), absent: false, ..Self::absent(id, role) }
    }

    /// Returns a volume that must not exist.
    #[must_use]
    pub fn absent(id: &str, role: &str) -> Self {
        Self { id: id.to_owned(), role: role.to_owned(), absent: true, ..Self::default() }
    }
}

impl DesiredReservation {
    /// Returns a reservation of amounts such as `("mem", "4GiB")`, on any agent.
    #[must_use]
    pub fn new(name: &str, role: &str, resources: &[(&str, &str)]) -> Self {
        let resources = resources.iter().map(|&(name, it)| (name.to_owned(), it.to_owned()));
        Self { resources: resources.collect(), absent: false, ..Self::absent(name, role) }
    }

    /// Returns a reservation that must not exist.
    #[must_use]
    pub fn absent(name: &str, role: &str) -> Self {
        Self { name: name.to_owned(), role: role.to_owned(), absent: true, ..Self::default() }
    }
}

impl AppliedItem {
    /// Returns a result without an agent or details.
    #[must_use]
    pub const fn new(name: String, role: String, change: ItemChange) -> Self {
        Self { name, role, change, agent_id: None, differences: Vec::new(), warning: None }
    }
}
