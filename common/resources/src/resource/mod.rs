//! A single resource: a value with its reservation stack, disk info and flags. Invalid combinations
//! are rejected by `format::upgrade` and `operation::validate`.
//!
//! - `value`: scalars, ranges and sets
//! - `stack`: the reservation stack
//! - `identity`, `sort_key`: the byte key that decides which resources merge
//! - `stable_id`: stable ids of reservations, volumes and operations
//! - `quantity`: amounts and limits by name
//! - `lease`: the time to live of a reservation
//! - `volume_path`: the directory of a volume
//! - `display`: Mesos' text format
//! - `human`: a short text format for people

mod display;
pub mod human;
pub(crate) mod identity;
pub mod lease;
pub mod quantity;
pub(crate) mod sort_key;
pub mod stable_id;
pub mod stack;
pub mod value;
pub mod volume_path;

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use self::stack::Stack;
use self::value::Value;
use crate::containers::small_list::SmallList;
use crate::types::id::{Principal, ProviderId, VolumeId};
use crate::types::role::Role;
use crate::types::shared_str::SharedStr;

/// A resource in the post-refinement format, which Holdfast uses internally.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Resource {
    /// `cpus`, `mem` (MB), `disk` (MB), `gpus`, `ports`, or any other name.
    pub name: SharedStr,
    /// The amount.
    pub value: Value,
    /// Reservation stack, bottom first; empty means unreserved.
    #[serde(default, skip_serializing_if = "Stack::is_empty")]
    pub reservations: Stack,
    /// The disk source and volume, shared between clones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Arc<Disk>>,
    /// The role that it is offered or allocated to. Boxed like `provider_id`, because stored
    /// resources have neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation_role: Option<Box<Role>>,
    /// Whether it can be revoked at any time.
    #[serde(default)]
    pub revocable: bool,
    /// Whether several tasks can use it at once (volumes only).
    #[serde(default)]
    pub shared: bool,
    /// The owning resource provider, or `None` for the agent itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<Box<ProviderId>>,
}

impl Resource {
    /// Creates an unreserved resource with no disk info or flags.
    #[must_use]
    pub fn plain(name: impl Into<SharedStr>, value: Value) -> Self {
        Self {
            name: name.into(),
            value,
            reservations: Stack::default(),
            disk: None,
            allocation_role: None,
            revocable: false,
            shared: false,
            provider_id: None,
        }
    }
    /// Returns whether it has any reservation.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        !self.reservations.is_empty()
    }
    /// Whether the top reservation was made by an operation.
    #[must_use]
    pub fn is_dynamically_reserved(&self) -> bool {
        self.reservations.last().is_some_and(|top| top.kind == ReservationKind::Dynamic)
    }
    /// Whether it is a persistent volume.
    #[must_use]
    pub fn is_persistent_volume(&self) -> bool {
        self.volume_id().is_some()
    }
    /// Returns whether it has two or more reservations.
    #[must_use]
    pub fn is_refined(&self) -> bool {
        self.reservations.len() >= 2
    }
    /// Role of the top reservation: the owner.
    #[must_use]
    pub fn reservation_role(&self) -> Option<&Role> {
        self.reservations.last().map(|top| &top.role)
    }
    /// Returns the resource with `reservation` pushed on top.
    #[must_use]
    pub fn push_reservation(mut self, reservation: Reservation) -> Self {
        self.reservations.push(reservation);
        self
    }
    /// Returns the resource allocated to `role`.
    #[must_use]
    pub fn allocated_to(self, role: &Role) -> Self {
        Self { allocation_role: Some(Box::new(role.clone())), ..self }
    }
    /// Returns the resource without its top reservation.
    #[must_use]
    pub fn pop_reservation(mut self) -> Self {
        self.reservations.pop();
        self
    }
    /// Returns a copy without reservations, keeping the disk info.
    #[must_use]
    pub fn to_unreserved(&self) -> Self {
        Self { reservations: Stack::default(), ..self.clone() }
    }
    /// Returns the disk under a volume: not persistent, mounted or shared. Drops the disk info if
    /// it has no source.
    #[must_use]
    pub fn to_plain_disk(&self) -> Self {
        let source = self.disk.as_ref().and_then(|disk| disk.source.clone());
        let disk = source.map(|source| Disk { source: Some(source), ..Disk::default() });
        Self { disk: disk.map(Arc::new), shared: false, ..self.clone() }
    }
    /// Whether the agent must checkpoint it: it exists only because of operations.
    #[must_use]
    pub fn needs_checkpoint(&self) -> bool {
        self.provider_id.is_none()
            && (self.is_dynamically_reserved() || self.is_persistent_volume())
    }
    /// Id of the persistent volume, when it is one.
    #[must_use]
    pub fn volume_id(&self) -> Option<&VolumeId> {
        Some(&self.disk.as_ref()?.persistence.as_ref()?.id)
    }
    /// Returns the principal that created the volume, if any.
    #[must_use]
    pub fn creator(&self) -> Option<&Principal> {
        self.disk.as_ref()?.persistence.as_ref()?.principal.as_ref()
    }
    /// Returns the disk source. Disk in the agent's work directory has none.
    #[must_use]
    pub fn disk_source(&self) -> Option<&DiskSource> {
        self.disk.as_ref()?.source.as_deref()
    }
    /// Returns whether it can only be allocated whole: volumes, MOUNT, BLOCK, and RAW with an id.
    #[must_use]
    pub fn is_indivisible(&self) -> bool {
        let source = self.disk_source().is_some_and(|source| match source.kind {
            DiskSourceKind::Mount | DiskSourceKind::Block => true,
            DiskSourceKind::Raw => source.id.is_some(),
            DiskSourceKind::Path => false,
        });
        source || self.is_persistent_volume()
    }
    /// Whether equal ones are counted instead of merged.
    pub(crate) fn is_counted(&self) -> bool {
        self.shared || self.is_indivisible()
    }
    /// Returns whether its name or value is empty. Sets ignore such resources.
    pub(crate) fn is_void(&self) -> bool {
        self.name.is_empty() || self.value.is_empty()
    }
    /// Whether `role` may be offered it: it is unreserved, reserved for `role`, or for an
    /// ancestor of `role`.
    #[must_use]
    pub fn is_allocatable_to(&self, role: &Role) -> bool {
        self.reservation_role()
            .is_none_or(|owner| owner == role || role.is_strict_subrole_of(owner))
    }
    /// Whether it is allocated to `role` or to a descendant of it.
    #[must_use]
    pub fn is_allocated_below(&self, role: &Role) -> bool {
        let allocated = self.allocation_role.as_deref();
        allocated.is_some_and(|own| own == role || own.is_strict_subrole_of(role))
    }
}

/// Returns the common prefix of two reservation stacks. Re-reserving pops down to it.
#[must_use]
pub fn reservation_ancestor<'a>(
    left: &'a [Reservation],
    right: &[Reservation],
) -> &'a [Reservation] {
    let common = left.iter().zip(right).take_while(|(left, right)| left == right).count();
    &left[..common]
}

/// One level of a reservation stack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reservation {
    /// Static or dynamic.
    pub kind: ReservationKind,
    /// The role that the resource is reserved for.
    pub role: Role,
    /// The principal that made the reservation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// Arbitrary labels. They are part of the resource's identity.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
}

/// The origin of a reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReservationKind {
    /// The agent's command line.
    Static,
    /// A RESERVE operation.
    Dynamic,
}

/// A multiset of labels, kept sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "Vec<Label>")]
pub struct Labels(SmallList<Label>);

/// One label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Label {
    /// The label key.
    pub key: SharedStr,
    /// The optional label value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<SharedStr>,
}

impl Labels {
    /// Returns whether there are no labels.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// The labels in sorted order.
    #[must_use]
    pub fn as_slice(&self) -> &[Label] {
        &self.0
    }
}

impl From<Vec<Label>> for Labels {
    fn from(mut labels: Vec<Label>) -> Self {
        labels.sort();
        Self(labels.into_iter().collect())
    }
}

impl From<Labels> for Vec<Label> {
    fn from(labels: Labels) -> Self {
        labels.0.to_vec()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.as_slice())
    }
}

/// The disk info of a `disk` resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Disk {
    /// The physical source. `None` means the agent's work directory (ROOT).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<DiskSource>>,
    /// Presence makes it a persistent volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<Persistence>,
    /// The mount in a task's sandbox. It is not part of the identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeMount>,
}

/// Physical origin of a disk resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DiskSource {
    /// PATH, MOUNT, BLOCK or RAW.
    pub kind: DiskSourceKind,
    /// `path.root` or `mount.root`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// Storage plugin's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Storage plugin's metadata.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub metadata: Labels,
    /// Storage profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// Storage vendor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vendor: Option<String>,
}

/// The type of a disk source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DiskSourceKind {
    /// A directory, divisible.
    Path,
    /// A whole mount, all or nothing.
    Mount,
    /// A block device.
    Block,
    /// Raw capacity for storage plugins.
    Raw,
}

/// The id and creator of a persistent volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Persistence {
    /// Unique per reservation role on the agent.
    pub id: VolumeId,
    /// The creator. It is not part of the identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
}

/// The mount of a volume in a sandbox.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeMount {
    /// Path in the sandbox.
    pub container_path: String,
    /// Read-write or read-only.
    pub mode: VolumeMode,
}

/// Access to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VolumeMode {
    /// Read and write.
    Rw,
    /// Read only.
    Ro,
}

/// Returns the standard resource that a name most likely means, such as `cpus` for `CPU`.
#[must_use]
pub fn standard_name(name: &str) -> Option<&'static str> {
    match name.to_ascii_lowercase().as_str() {
        "cpus" | "cpu" => Some("cpus"),
        "mem" | "memory" | "ram" => Some("mem"),
        "disk" | "disks" => Some("disk"),
        "ports" | "port" => Some("ports"),
        "gpus" | "gpu" => Some("gpus"),
        _ => None,
    }
}
