//! The part of a planned desired state that enters the log.

use std::collections::BTreeSet;
use std::fmt;

use resources::resource::Resource;
use resources::types::id::{AgentId, OperationId, VolumeUid};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::{DeclaredPlacement, PlacementKey, SafeguardAction, TransactionId, VolumeName};

/// Everything of a plan but its operations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The digest of the file. A retry has the same one, although its plan may differ.
    pub file: [u8; 32],
    /// The number of declarations that had changed the state when it was planned.
    pub generation: u64,
    /// The resources of the items that change, as the plan found them.
    pub basis: Vec<(AgentId, Resource)>,
    /// The changes of protection, which follow the operations.
    pub safeguards: Vec<(AgentId, Resource, SafeguardAction)>,
    /// The response, without the ids of the transaction.
    pub report: Report,
    /// The placements that change. An empty one is removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<(PlacementKey, DeclaredPlacement)>,
    /// Whether its reservations and volumes may record a principal other than the caller.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_owners: bool,
    /// The new volumes that wait for an import.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub imports: BTreeSet<(AgentId, VolumeName)>,
    /// The lost volumes that the file lists as absent.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub confirmed_losses: BTreeSet<VolumeUid>,
}

/// The result of a declaration. The leader has worded it, and `apply` only copies those texts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The transaction, if there were operations.
    pub transaction_id: Option<TransactionId>,
    /// The unconfirmed operations on the items, including those of earlier requests.
    pub awaited: Vec<OperationId>,
    /// The items, in the order of the file.
    pub items: Vec<ItemReport>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "apply {} items", self.items.len())?;
        let mut changed = self.items.iter().filter(|it| it.change != ItemChange::Unchanged);
        changed.try_for_each(|it| write!(f, " [{} {}]", it.name, it.differences.join(", ")))
    }
}

/// The two lists of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ItemKind {
    /// A volume, named by its id.
    Volume,
    /// A reservation, named by a label.
    Reservation,
}

/// Identifies an item in the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ItemName {
    /// Its list.
    pub kind: ItemKind,
    pub role: Role,
    /// Its id or name.
    pub name: String,
}

impl fmt::Display for ItemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == ItemKind::Volume { "volume" } else { "reservation" };
        write!(f, "{kind} {}/{}", self.role, self.name)
    }
}

/// The result for one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemReport {
    pub name: ItemName,
    /// The kind of change.
    pub change: ItemChange,
    /// Its agent, unless it was absent already.
    pub agent_id: Option<AgentId>,
    /// The values that changed.
    pub differences: Vec<String>,
    /// The reason that it cannot be used now.
    pub warning: Option<String>,
}

/// The effect of a declaration on one item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemChange {
    /// It is new.
    Created,
    /// Its amounts, placement or protection changed.
    Changed,
    /// It was destroyed or released.
    Removed,
    /// It already was as the file says.
    Unchanged,
}
