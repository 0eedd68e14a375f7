//! The errors and entry points of stateless validation. The rules are in `rules.rs`; the checks
//! that need an agent's state are in `conflict.rs` and `conversion.rs`.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::cluster::capability::{AgentCapability, FrameworkCapability};
use crate::format::wire::ResourceForm;
use crate::operation::{Operation, rules};
use crate::resource::value::{Range, Scalar};
use crate::resource::{DiskSourceKind, Resource};
use crate::types::id::{InvalidId, Principal, VolumeId};
use crate::types::role::{InvalidRole, Role};
use crate::types::truncate;

/// Maximum number of labels on a reservation.
pub const LABELS_MAX: usize = 64;
/// Maximum size of a label's key and value together.
pub const LABEL_BYTES_MAX: usize = 4096;

/// An invalid wire resource. The variants follow the order of the checks.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum InvalidResource {
    #[error("missing required field '{field}'")]
    MissingField { field: &'static str },
    #[error("resource has an empty name")]
    EmptyName,
    #[error("resource type {kind} is not supported")]
    UnsupportedType { kind: String },
    #[error("a SCALAR resource needs 'scalar', and no 'ranges' or 'set'")]
    ScalarFields,
    #[error("scalar {} is no amount up to {}", truncate::number(*value), Scalar::MAX)]
    ScalarRange { value: f64 },
    #[error("scalar {} is negative, or rounds to nothing", truncate::number(*value))]
    ScalarNotPositive { value: f64 },
    #[error("a RANGES resource needs 'ranges' with begin and end, and no 'scalar' or 'set'")]
    RangesFields,
    #[error("range {begin}-{end} ends before it begins")]
    RangesInverted { begin: u64, end: u64 },
    #[error("ranges {}-{} and {}-{} overlap", first.begin, first.end, second.begin, second.end)]
    RangesOverlap { first: Range, second: Range },
    #[error("a SET resource needs 'set', and no 'scalar' or 'ranges'")]
    SetFields,
    #[error("set holds '{}' twice", truncate::text(item))]
    SetDuplicate { item: String },
    #[error("'disk' is set for the resource '{}', which is no disk", truncate::text(name))]
    DiskInfoNotDisk { name: String },
    #[error("disk source type {kind} is not supported")]
    DiskSourceType { kind: String },
    #[error("'path' is set for a {kind} disk")]
    DiskSourcePathForbidden { kind: DiskSourceKind },
    #[error("'mount' is set for a {kind} disk")]
    DiskSourceMountForbidden { kind: DiskSourceKind },
    #[error("invalid persistence id: {0}")]
    VolumeId(#[source] InvalidId),
    #[error("'host_path' is set to '{}' in a volume", truncate::text(path))]
    VolumeHostPath { path: String },
    #[error("invalid role: {0}")]
    Role(#[source] InvalidRole),
    #[error("'type' of 'reservation' is set, which belongs into 'reservations'")]
    LegacyReservationType,
    #[error("'role' of 'reservation' is set, which belongs into 'reservations'")]
    LegacyReservationRole,
    #[error("role \"*\" cannot be reserved")]
    StarCannotBeReserved,
    #[error("reservation without 'type'")]
    ReservationTypeMissing,
    #[error("reservation without 'role'")]
    ReservationRoleMissing,
    #[error("refined reservation for '{}' is STATIC", truncate::text(role.as_str()))]
    RefinementStatic { role: Role },
    #[error(
        "role '{}' of a refined reservation is not below '{}'",
        truncate::text(above.as_str()), truncate::text(below.as_str())
    )]
    RefinementNotSubrole { below: Role, above: Role },
    #[error(
        "'role' is '{}', but 'reservations' says '{}'",
        truncate::text(role), truncate::text(reserved.as_str())
    )]
    EndpointRoleMismatch { role: String, reserved: Role },
    #[error("'reservation' is set for a STATIC reservation")]
    EndpointStaticWithReservation,
    #[error("'role' and 'reservation' of a DYNAMIC reservation must both be set, or neither")]
    EndpointRoleReservationPair,
    #[error("principals in 'reservation' and 'reservations' differ")]
    EndpointPrincipalMismatch,
    #[error("labels in 'reservation' and 'reservations' differ")]
    EndpointLabelsMismatch,
    #[error("'role' is set beside refined reservations")]
    EndpointRoleWithRefinement,
    #[error("'reservation' is set beside refined reservations")]
    EndpointReservationWithRefinement,
    #[error("resource '{}' is no persistent volume, so it cannot be shared", truncate::text(name))]
    NotShareable { name: String },
    #[error("invalid provider id: {0}")]
    ProviderId(#[source] InvalidId),
}

/// An invalid resource in a list.
#[derive(Debug, Clone, PartialEq, Error)]
#[error("{list}[{index}]: {reason}")]
pub struct InvalidElement {
    /// The list that contains it.
    pub list: ListField,
    /// Its zero-based index.
    pub index: usize,
    /// The validation error.
    pub reason: InvalidResource,
}

/// Validates and converts a list of wire resources.
///
/// # Errors
/// Returns the first invalid resource and its index.
pub fn resources(
    list: ListField,
    forms: impl IntoIterator<Item = ResourceForm>,
) -> Result<Vec<Resource>, InvalidElement> {
    let read = |(index, form)| {
        Resource::try_from(form).map_err(|reason| InvalidElement { list, index, reason })
    };
    forms.into_iter().enumerate().map(read).collect()
}

/// The lists of resources that operations carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ListField {
    /// Of RESERVE and UNRESERVE.
    Resources,
    /// Of RESERVE.
    Source,
    /// Of CREATE and DESTROY.
    Volumes,
}

impl fmt::Display for ListField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Resources => "resources",
            Self::Source => "source",
            Self::Volumes => "volumes",
        })
    }
}

/// An operation that is invalid regardless of the agent's state.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum InvalidOperation {
    #[error("no resources are given")]
    Empty,
    #[error("only frameworks launch tasks")]
    LaunchByOperator,
    #[error("{list}[{index}]: {reason}")]
    Element { list: ListField, index: usize, reason: Box<InvalidOperation> },
    #[error("the size of {} must be greater than zero", truncate::resource(.0))]
    NoSize(Box<Resource>),
    #[error("the 'gpus' resource must be a whole number, not {0}")]
    FractionalGpus(Scalar),
    #[error(
        "persistent volumes cannot be created from revocable resources: {}",
        truncate::resource(.0)
    )]
    RevocableVolume(Box<Resource>),
    #[error(
        "persistent volumes cannot be created from unreserved resources: {}",
        truncate::resource(.0)
    )]
    UnreservedVolume(Box<Resource>),
    #[error("expecting 'volume' to be set for persistent volume {}", truncate::resource(.0))]
    VolumeMissing(Box<Resource>),
    #[error("non-persistent volume not supported: {}", truncate::resource(.0))]
    VolumeWithoutPersistence(Box<Resource>),
    #[error("'disk' is set but empty in {}", truncate::resource(.0))]
    EmptyDisk(Box<Resource>),
    #[error("dynamically reserved resource {} cannot be revocable", truncate::resource(.0))]
    RevocableReservation(Box<Resource>),
    #[error(
        "{labels} labels on a reservation for '{}', more than {LABELS_MAX}",
        truncate::text(role.as_str())
    )]
    TooManyLabels { role: Role, labels: usize },
    #[error(
        "label with {bytes} bytes on a reservation for '{}', more than {LABEL_BYTES_MAX}",
        truncate::text(role.as_str())
    )]
    LabelTooLong { role: Role, bytes: usize },
    #[error("'allocation_info' is set in {}, which an operator cannot", truncate::resource(.0))]
    Allocated(Box<Resource>),
    #[error("the resources belong to several resource providers")]
    SeveralProviders,
    #[error("resource {} is not dynamically reserved", truncate::resource(.0))]
    NotDynamicallyReserved(Box<Resource>),
    #[error(
        "reservation of {} names {}, not the principal '{principal}' of the caller",
        truncate::resource(resource),
        describe_principal(rules::reserver(resource))
    )]
    ReservationPrincipal { resource: Box<Resource>, principal: Principal },
    #[error(
        "persistent volume {} cannot be reserved or unreserved; destroy it first",
        truncate::resource(.0)
    )]
    PersistentVolume(Box<Resource>),
    #[error("the resources carry different reservations")]
    DifferentReservations,
    #[error("'source' and 'resources' differ in more than their reservations")]
    DifferentSource,
    #[error("a STATIC reservation can only be made or lifted by the agent's command line")]
    StaticReservation,
    #[error("resource {} is not a persistent volume", truncate::resource(.0))]
    NotPersistentVolume(Box<Resource>),
    #[error(
        "read-only persistent volume not supported: the mode of {} must be RW",
        truncate::resource(.0)
    )]
    ReadOnlyVolume(Box<Resource>),
    #[error(
        "persistent volume {} names {}, not the principal '{principal}' of the caller",
        truncate::resource(resource),
        describe_principal(rules::creator(resource))
    )]
    VolumePrincipal { resource: Box<Resource>, principal: Principal },
    #[error("container path '{}' must be a single relative name", truncate::text(path))]
    ContainerPath { path: String },
    #[error(
        "persistence ID '{}' is not unique: it is used twice for the role '{}'",
        truncate::text(id.as_str()), truncate::text(role.as_str())
    )]
    DuplicateVolume { role: Role, id: VolumeId },
    #[error(
        "volume {} belongs to a resource provider, which cannot resize it",
        truncate::resource(.0)
    )]
    ProviderVolume(Box<Resource>),
    #[error("shared volume {} cannot be resized", truncate::resource(.0))]
    SharedResize(Box<Resource>),
    #[error(
        "the addition {} cannot be merged into the volume {}",
        truncate::resource(addition),
        truncate::resource(volume)
    )]
    NotAddable { volume: Box<Resource>, addition: Box<Resource> },
    #[error("MOUNT volume {} cannot be shrunk", truncate::resource(.0))]
    MountShrink(Box<Resource>),
    #[error(
        "cannot shrink {} by {subtract}: the amount must be more than 0 and less than its size",
        truncate::resource(volume)
    )]
    ShrinkSize { volume: Box<Resource>, subtract: Scalar },
    #[error("'source' of RESERVE is not implemented for frameworks")]
    SourceUnsupported,
    #[error("resource {} is not allocated to a role of the framework", truncate::resource(.0))]
    NotAllocated(Box<Resource>),
    #[error(
        "resource {} is allocated to the role '{role}', which the framework does not have",
        truncate::resource(resource)
    )]
    FrameworkRole { resource: Box<Resource>, role: Role },
    #[error(
        "resource {} is allocated to the role '{allocated}', not to '{offered}' of the offer",
        truncate::resource(resource)
    )]
    OtherAllocation { resource: Box<Resource>, allocated: Role, offered: Role },
    #[error(
        "resource {} is allocated to the role '{allocated}' but reserved for another",
        truncate::resource(resource)
    )]
    ReservationRole { resource: Box<Resource>, allocated: Role },
    #[error(
        "shared volume {} needs the framework capability SHARED_RESOURCES",
        truncate::resource(.0)
    )]
    SharedUnsupported(Box<Resource>),
    #[error(
        "{} needs the capability {capability}, which the agent lacks",
        truncate::resource(resource)
    )]
    AgentLacks { resource: Box<Resource>, capability: AgentCapability },
}

/// Describes the principal of a reservation or volume for an error message.
fn describe_principal(principal: Option<&Principal>) -> String {
    match principal {
        Some(principal) => format!("the principal '{}'", truncate::text(principal.as_str())),
        None => "no principal".to_owned(),
    }
}

impl InvalidOperation {
    /// Returns the list and index of the invalid element, if the error concerns one.
    #[must_use]
    pub fn location(&self) -> Option<(ListField, usize)> {
        if let Self::Element { list, index, .. } = self {
            return Some((*list, *index));
        }
        None
    }
    /// Returns the underlying error without its location.
    #[must_use]
    pub fn reason(&self) -> &Self {
        if let Self::Element { reason, .. } = self { reason.reason() } else { self }
    }
}

/// The framework that sent an ACCEPT, and the role of its offers.
#[derive(Debug, Clone, Copy)]
pub struct FrameworkCaller<'a> {
    /// `FrameworkInfo.principal`, set or filled in at SUBSCRIBE, with or without authentication.
    pub principal: Option<&'a Principal>,
    /// The roles that it is subscribed with.
    pub roles: &'a BTreeSet<Role>,
    /// The role that all accepted offers are allocated to.
    pub allocation_role: &'a Role,
    /// The framework's capabilities.
    pub capabilities: &'a BTreeSet<FrameworkCapability>,
}

/// Validates an operator's operation. `caller` is the authenticated principal.
///
/// # Errors
/// Returns the first violation, with its index if it is in a list.
pub fn operation(
    operation: &Operation,
    caller: Option<&Principal>,
) -> Result<(), InvalidOperation> {
    rules::check(operation, rules::Caller::Operator(caller))
}

/// Validates an operation of an ACCEPT. Call `Operation::allocated_to` first to fill in missing
/// `allocation_info`.
///
/// # Errors
/// Returns the first violation, with its index if it is in a list.
pub fn framework_operation(
    operation: &Operation,
    caller: &FrameworkCaller<'_>,
) -> Result<(), InvalidOperation> {
    rules::check(operation, rules::Caller::Framework(caller))
}

/// Checks that the agent has the capabilities that the operation needs.
///
/// # Errors
/// Returns the first missing capability.
pub fn agent_capabilities(
    operation: &Operation,
    capabilities: &BTreeSet<AgentCapability>,
) -> Result<(), InvalidOperation> {
    rules::agent_capabilities(operation, capabilities)
}
