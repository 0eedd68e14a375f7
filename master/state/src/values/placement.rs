//! Constraints on agents and disks, for services and for declared reservations.

use std::collections::BTreeMap;
use std::fmt;

use resources::resource::stack::Stack;
use resources::types::id::VolumeId;
use serde::{Deserialize, Serialize};

/// The disks that a volume may be placed on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskChoice {
    /// The ROOT disk.
    Root,
    /// Any PATH disk.
    Path,
    /// Any MOUNT disk.
    Mount,
    /// The PATH or MOUNT disk with this root, a normalized absolute path.
    At(String),
}

impl fmt::Display for DiskChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Root => "root",
            Self::Path => "path",
            Self::Mount => "mount",
            Self::At(root) => root,
        })
    }
}

/// Constraints on the agents of new instances. Instances that are already placed stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// What no two instances may share.
    pub spread: Option<Spread>,
    /// Attributes that the agent must have, with their values.
    pub attributes: BTreeMap<String, String>,
    /// The hostnames or addresses of the only agents to use. Empty for any agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
}

/// The failure domain of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spread {
    /// At most one instance on each agent.
    Agent,
    /// At most one instance for each value of this attribute.
    Attribute(String),
}

/// A reservation on any agent, or one of its volumes.
pub type PlacementKey = (Stack, Option<VolumeId>);

/// The placement of an item of a desired state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredPlacement {
    pub placement: Placement,
    /// Names the items of one role that `placement.spread` keeps apart.
    pub group: Option<String>,
    /// The disk of a volume, or of a reservation's own amount.
    pub disk: Option<DiskChoice>,
}

impl DeclaredPlacement {
    /// Returns whether it allows every agent and disk.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for DeclaredPlacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let attributes = self.placement.attributes.iter();
        let mut parts = Vec::from_iter(attributes.map(|(name, value)| format!("{name}:{value}")));
        if let Some((group, spread)) = self.group.as_ref().zip(self.placement.spread.as_ref()) {
            let by = if let Spread::Attribute(name) = spread { name.as_str() } else { "agent" };
            parts.push(format!("spread of {group} by {by}"));
        }
        parts.extend(self.disk.as_ref().map(|it| format!("disk {it}")));
        if parts.is_empty() { f.write_str("none") } else { f.write_str(&parts.join(" and ")) }
    }
}
