//! Resources in the JSON form of Mesos' `Resource` message.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::lenient::{known, nullable, number};

/// An amount of one resource, with its reservations. A volume is a `disk` with `disk.persistence`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Resource {
    /// `cpus`, `mem`, `disk`, `gpus`, `ports` or a custom name.
    pub name: String,
    /// Selects `scalar`, `ranges` or `set`.
    #[serde(rename = "type")]
    pub kind: ValueType,
    /// The amount. Memory and disk are in MB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub scalar: Option<Scalar>,
    /// The numbers, such as ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ranges: Option<Ranges>,
    /// The named items.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub set: Option<Set>,
    /// The role in Mesos' older format; prefer `reservations`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The volume and the source of a disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub disk: Option<DiskInfo>,
    /// The reservation in Mesos' older format; prefer `reservations`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub reservation: Option<ReservationInfo>,
    /// Present if the resource is revocable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub revocable: Option<Empty>,
    /// Present if several tasks may use the volume at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub shared: Option<Empty>,
    /// Present in offers and tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub allocation_info: Option<AllocationInfo>,
    /// The resource provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub provider_id: Option<Id>,
    /// The stack of reservations. The last one owns the resource.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<ReservationInfo>,
}

string_enum! {
    /// The kind of a resource's value.
    ValueType {
        Scalar = "SCALAR",
        Ranges = "RANGES",
        Set = "SET",
    }
}

/// An amount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Scalar {
    /// Rounded to three decimals.
    #[serde(deserialize_with = "number")]
    pub value: f64,
}

/// A set of whole numbers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Ranges {
    /// The intervals.
    #[serde(default, deserialize_with = "nullable")]
    pub range: Vec<Range>,
}

/// An interval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Range {
    /// The first number.
    #[serde(deserialize_with = "number")]
    pub begin: u64,
    /// The last number, inclusive.
    #[serde(deserialize_with = "number")]
    pub end: u64,
}

/// A set of names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ValueSet)] // Generated Java code also imports `java.util.Set`.
pub struct Set {
    /// The names.
    #[serde(default, deserialize_with = "nullable")]
    pub item: Vec<String>,
}

/// An id in a Mesos message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Id {
    /// The text of the id.
    pub value: String,
}

/// An object without fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// The allocation of a resource to a framework.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AllocationInfo {
    /// The role that it is allocated to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// One level of a stack of reservations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReservationInfo {
    /// Required in `reservations`.
    #[serde(default, deserialize_with = "known")]
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kind: Option<ReservationType>,
    /// Required in `reservations`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Must be the caller's principal if the masters authenticate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Reservations with different labels do not merge.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub labels: Option<Labels>,
}

string_enum! {
    /// A static reservation comes from an agent's flags, and a dynamic one from the API.
    ReservationType {
        Static = "STATIC",
        Dynamic = "DYNAMIC",
    }
}

/// A list of labels in a Mesos message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Labels {
    /// The labels.
    #[serde(default, deserialize_with = "nullable")]
    pub labels: Vec<Label>,
}

/// A key with an optional value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Label {
    /// The key.
    pub key: String,
    /// The value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// The properties of a disk resource.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiskInfo {
    /// Present in a persistent volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub persistence: Option<Persistence>,
    /// Required with `persistence`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub volume: Option<VolumeMount>,
    /// Absent for the agent's root disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub source: Option<DiskSource>,
}

/// The identity of a volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Persistence {
    /// Unique within its role and agent.
    pub id: String,
    /// The creator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
}

/// The way that tasks see a volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VolumeMount {
    /// The path in the task's sandbox or container.
    pub container_path: String,
    /// The access of tasks.
    pub mode: VolumeMode,
}

string_enum! {
    /// Read-write or read-only access.
    VolumeMode {
        Rw = "RW",
        Ro = "RO",
    }
}

/// A disk other than the agent's root disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiskSource {
    /// The kind of disk.
    #[serde(rename = "type")]
    pub kind: DiskSourceType,
    /// The directory of a `PATH` disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub path: Option<DiskRoot>,
    /// The mount point of a `MOUNT` disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub mount: Option<DiskRoot>,
    /// The id at the storage provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Data of the storage provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub metadata: Option<Labels>,
    /// The disk profile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// The storage provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vendor: Option<String>,
}

string_enum! {
    /// The kind of an additional disk. Only a `PATH` disk can be divided.
    DiskSourceType {
        Path = "PATH",
        Mount = "MOUNT",
        Block = "BLOCK",
        Raw = "RAW",
    }
}

/// The location of a disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiskRoot {
    /// A directory on the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
}

impl Resource {
    /// Returns an unreserved amount. Memory and disk are in MB.
    #[must_use]
    pub fn scalar(name: &str, value: f64) -> Self {
        Self {
            name: name.to_owned(),
            kind: ValueType::Scalar,
            scalar: Some(Scalar { value }),
            ranges: None,
            set: None,
            role: None,
            disk: None,
            reservation: None,
            revocable: None,
            shared: None,
            allocation_info: None,
            provider_id: None,
            reservations: Vec::new(),
        }
    }

    /// Adds a dynamic reservation on top of any others.
    #[must_use]
    pub fn reserved(mut self, role: &str, principal: Option<&str>) -> Self {
        self.reservations.push(ReservationInfo {
            kind: Some(ReservationType::Dynamic),
            role: Some(role.to_owned()),
            principal: principal.map(str::to_owned),
            labels: None,
        });
        Self { role: None, reservation: None, ..self }
    }

    /// Turns reserved disk into a writable volume, created by the reservation's principal.
    #[must_use]
    pub fn volume(mut self, id: &str, container_path: &str) -> Self {
        let principal = self.reservations.last().and_then(|top| top.principal.clone());
        let disk = self.disk.get_or_insert_default();
        disk.persistence = Some(Persistence { id: id.to_owned(), principal });
        disk.volume =
            Some(VolumeMount { container_path: container_path.to_owned(), mode: VolumeMode::Rw });
        self
    }
}

impl From<&str> for Id {
    fn from(value: &str) -> Self {
        Self { value: value.to_owned() }
    }
}
