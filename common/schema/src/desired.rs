//! The desired state of volumes and reservations, and the result of applying it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ErrorReport;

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
    /// The role that its disk is reserved for. Left out under a reservation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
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
    /// Whether several tasks can use it at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared: Option<bool>,
    /// If the volume has to be created, it is not offered until an import has filled it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub await_import: bool,
    /// The disk to take: `root`, `path`, `mount` or the directory of a disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// Keeps it apart from the other items of a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<DesiredSpread>,
    /// The labels of the reservation. They cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<DesiredLabels>,
    /// Its owner, by default the caller. Empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Destroys the volume and its data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
}

/// A reservation on one agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredReservation {
    /// The value of its label `holdfast.name`. Without it, no label is added, and `principal` is
    /// required.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The role that it is for. A caller with one role may leave it out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub role: String,
    /// All its amounts, such as `{"cpus": "2", "mem": "4GiB"}`. Optional with `volumes`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, String>,
    /// An agent's id, id suffix or hostname. By default the masters choose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The attributes that its agent must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Its volumes. Their disk is reserved in addition to `resources`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Vec<DesiredVolume>>,
    /// The disk to take: `root`, `path`, `mount` or the directory of a disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// Keeps it apart from the other items of a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<DesiredSpread>,
    /// The labels of the reservation. They cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<DesiredLabels>,
    /// Its owner, by default the caller. Empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The reservations that it refines, from the bottom. Only without `name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<DesiredParent>,
    /// Whether the agent's configuration has made it.
    #[serde(rename = "static", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
    /// Releases the reservation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
}

/// A group of items of one role, of which no two share a failure domain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredSpread {
    /// The name of the group.
    pub group: String,
    /// `agent`, or the name of an attribute.
    pub by: String,
}

/// Labels by key. A label without a value has null.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
#[non_exhaustive]
pub enum DesiredLabels {
    /// Labels with distinct keys.
    Map(BTreeMap<String, Option<String>>),
    /// Several mappings, so that a key can repeat.
    List(Vec<BTreeMap<String, Option<String>>>),
}

/// A reservation that another one refines.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DesiredParent {
    /// Its role.
    pub role: String,
    /// Its principal, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The labels of the reservation. They cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<DesiredLabels>,
    /// Whether the agent's configuration has made it.
    #[serde(rename = "static", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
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
    /// All transactions, if there were several. `transaction_id` is then the last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transaction_ids: Vec<String>,
}

/// The keys that the JSON error of a desired state has beside those of [`ErrorReport`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApplyFailure {
    /// All refusals. The error itself is the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<RefusedItem>,
    /// The changes that earlier transactions of the call have committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<ApplyResult>,
}

/// The refusal of one volume or reservation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RefusedItem {
    /// The item, such as `volume db/orders`.
    pub item: String,
    /// The cause.
    #[serde(flatten)]
    pub error: ErrorReport,
}

impl RefusedItem {
    /// Adds an item to its error.
    #[must_use]
    pub const fn new(item: String, error: ErrorReport) -> Self {
        Self { item, error }
    }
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
    /// Whether it is not where the file places it. `warning` has the details.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drifted: bool,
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

impl DesiredSpread {
    /// Returns a spread by `agent` or by an attribute.
    #[must_use]
    pub fn new(group: &str, by: &str) -> Self {
        Self { group: group.to_owned(), by: by.to_owned() }
    }
}

impl AppliedItem {
    /// Returns a result without an agent or details.
    #[must_use]
    pub const fn new(name: String, role: String, change: ItemChange) -> Self {
        Self {
            name,
            role,
            change,
            agent_id: None,
            differences: Vec::new(),
            warning: None,
            drifted: false,
        }
    }
}
