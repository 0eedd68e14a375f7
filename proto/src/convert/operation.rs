//! Converts operations to and from `Offer.Operation`, and operator calls to operations.

use resources::format::wire::Format;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{AgentId, OperationId};

use crate::convert::InvalidWire;
use crate::convert::resource::{from_wire as resource_from_wire, list_from_wire, list_to_wire};
use crate::mesos::v1;
use crate::mesos::v1::master::{Call, call};
use crate::mesos::v1::offer;
use crate::mesos::v1::offer::operation::{
    Create, Destroy, GrowVolume, Reserve, ShrinkVolume, Type, Unreserve,
};
use crate::mesos::v1::value;

/// Converts a resource operation. [`id_from_wire`] reads its id.
///
/// # Errors
/// Fails if the type or its field is missing, the operation is a launch or needs a resource
/// provider, or a resource is invalid.
pub fn from_wire(wire: offer::Operation) -> Result<Operation, InvalidWire> {
    let kind = wire.r#type.and_then(|kind| Type::try_from(kind).ok());
    match kind {
        None | Some(Type::Unknown) => Err(InvalidWire::Absent("type")),
        Some(Type::Reserve) => {
            let Reserve { resources, source } = require("reserve", wire.reserve)?;
            reserve(resources, source)
        }
        Some(Type::Unreserve) => unreserve(require("unreserve", wire.unreserve)?.resources),
        Some(Type::Create) => create(require("create", wire.create)?.volumes),
        Some(Type::Destroy) => destroy(require("destroy", wire.destroy)?.volumes),
        Some(Type::GrowVolume) => {
            let GrowVolume { volume, addition } = *require("grow_volume", wire.grow_volume)?;
            grow(volume, addition)
        }
        Some(Type::ShrinkVolume) => {
            let ShrinkVolume { volume, subtract } = *require("shrink_volume", wire.shrink_volume)?;
            shrink(volume, subtract)
        }
        Some(kind @ (Type::Launch | Type::LaunchGroup | Type::CreateDisk | Type::DestroyDisk)) => {
            Err(InvalidWire::OperationType { kind: kind.as_str_name() })
        }
    }
}

/// Returns the id that the framework gave the operation, if any.
///
/// # Errors
/// Fails if the id is malformed.
pub fn id_from_wire(wire: &offer::Operation) -> Result<Option<OperationId>, InvalidWire> {
    let id = wire.id.as_ref().map(|id| OperationId::parse(id.value.as_str()));
    id.transpose().map_err(|source| InvalidWire::Id { field: "id", source })
}

/// Converts an operation to its message. `id` is the framework's id for it, or that of an order.
#[must_use]
pub fn to_wire(
    operation: &Operation,
    id: Option<&OperationId>,
    format: Format,
) -> offer::Operation {
    let list = |resources: &[Resource]| list_to_wire(resources, format);
    let one = |resource: &Resource| crate::convert::resource::to_wire(resource, format);
    let mut wire = offer::Operation {
        id: id.map(|id| v1::OperationId { value: id.to_string() }),
        ..Default::default()
    };
    let kind = match operation {
        Operation::Reserve { resources, source } => {
            wire.reserve = Some(Reserve { resources: list(resources), source: list(source) });
            Type::Reserve
        }
        Operation::Unreserve { resources } => {
            wire.unreserve = Some(Unreserve { resources: list(resources) });
            Type::Unreserve
        }
        Operation::Create { volumes } => {
            wire.create = Some(Create { volumes: list(volumes) });
            Type::Create
        }
        Operation::Destroy { volumes } => {
            wire.destroy = Some(Destroy { volumes: list(volumes) });
            Type::Destroy
        }
        Operation::Grow { volume, addition } => {
            let (volume, addition) = (one(volume), one(addition));
            wire.grow_volume = Some(Box::new(GrowVolume { volume, addition }));
            Type::GrowVolume
        }
        Operation::Shrink { volume, subtract } => {
            let subtract = value::Scalar { value: subtract.to_f64() };
            wire.shrink_volume = Some(Box::new(ShrinkVolume { volume: one(volume), subtract }));
            Type::ShrinkVolume
        }
        // The tasks are sent in a separate field.
        Operation::Launch(launch) if launch.is_group => Type::LaunchGroup,
        Operation::Launch(_) => Type::Launch,
    };
    wire.r#type = Some(kind.into());
    wire
}

/// Converts an operator call to its agent and operation. Returns `None` for other call types.
///
/// # Errors
/// Fails if the call's field or agent id is missing, or a resource is invalid.
pub fn from_call(call: Call) -> Result<Option<(AgentId, Operation)>, InvalidWire> {
    let kind = call.r#type.and_then(|kind| call::Type::try_from(kind).ok());
    let converted = match kind {
        Some(call::Type::ReserveResources) => {
            from_reserve(require("reserve_resources", call.reserve_resources)?)?
        }
        Some(call::Type::UnreserveResources) => {
            from_unreserve(require("unreserve_resources", call.unreserve_resources)?)?
        }
        Some(call::Type::CreateVolumes) => {
            from_create(require("create_volumes", call.create_volumes)?)?
        }
        Some(call::Type::DestroyVolumes) => {
            from_destroy(require("destroy_volumes", call.destroy_volumes)?)?
        }
        Some(call::Type::GrowVolume) => from_grow(*require("grow_volume", call.grow_volume)?)?,
        Some(call::Type::ShrinkVolume) => {
            from_shrink(*require("shrink_volume", call.shrink_volume)?)?
        }
        _ => return Ok(None),
    };
    Ok(Some(converted))
}

/// RESERVE_RESOURCES.
///
/// # Errors
/// As [`from_call`].
pub fn from_reserve(call: call::ReserveResources) -> Result<(AgentId, Operation), InvalidWire> {
    Ok((agent_id(&call.agent_id)?, reserve(call.resources, call.source)?))
}

/// UNRESERVE_RESOURCES.
///
/// # Errors
/// As [`from_call`].
pub fn from_unreserve(call: call::UnreserveResources) -> Result<(AgentId, Operation), InvalidWire> {
    Ok((agent_id(&call.agent_id)?, unreserve(call.resources)?))
}

/// CREATE_VOLUMES.
///
/// # Errors
/// As [`from_call`].
pub fn from_create(call: call::CreateVolumes) -> Result<(AgentId, Operation), InvalidWire> {
    Ok((agent_id(&call.agent_id)?, create(call.volumes)?))
}

/// DESTROY_VOLUMES.
///
/// # Errors
/// As [`from_call`].
pub fn from_destroy(call: call::DestroyVolumes) -> Result<(AgentId, Operation), InvalidWire> {
    Ok((agent_id(&call.agent_id)?, destroy(call.volumes)?))
}

/// GROW_VOLUME.
///
/// # Errors
/// As [`from_call`].
pub fn from_grow(call: call::GrowVolume) -> Result<(AgentId, Operation), InvalidWire> {
    let agent_id = agent_id(&require("agent_id", call.agent_id)?)?;
    Ok((agent_id, grow(call.volume, call.addition)?))
}

/// SHRINK_VOLUME.
///
/// # Errors
/// As [`from_call`].
pub fn from_shrink(call: call::ShrinkVolume) -> Result<(AgentId, Operation), InvalidWire> {
    let agent_id = agent_id(&require("agent_id", call.agent_id)?)?;
    Ok((agent_id, shrink(call.volume, call.subtract)?))
}

fn require<T>(field: &'static str, value: Option<T>) -> Result<T, InvalidWire> {
    value.ok_or(InvalidWire::Absent(field))
}

fn agent_id(wire: &v1::AgentId) -> Result<AgentId, InvalidWire> {
    AgentId::parse(wire.value.as_str()).map_err(InvalidWire::AgentId)
}

fn reserve(
    resources: Vec<v1::Resource>,
    source: Vec<v1::Resource>,
) -> Result<Operation, InvalidWire> {
    let resources = list_from_wire("resources", resources)?;
    Ok(Operation::Reserve { resources, source: list_from_wire("source", source)? })
}

fn unreserve(resources: Vec<v1::Resource>) -> Result<Operation, InvalidWire> {
    Ok(Operation::Unreserve { resources: list_from_wire("resources", resources)? })
}

fn create(volumes: Vec<v1::Resource>) -> Result<Operation, InvalidWire> {
    Ok(Operation::Create { volumes: list_from_wire("volumes", volumes)? })
}

fn destroy(volumes: Vec<v1::Resource>) -> Result<Operation, InvalidWire> {
    Ok(Operation::Destroy { volumes: list_from_wire("volumes", volumes)? })
}

fn grow(volume: v1::Resource, addition: v1::Resource) -> Result<Operation, InvalidWire> {
    let (volume, addition) =
        (resource_field("volume", volume)?, resource_field("addition", addition)?);
    Ok(Operation::Grow { volume: volume.into(), addition: addition.into() })
}

fn shrink(volume: v1::Resource, subtract: value::Scalar) -> Result<Operation, InvalidWire> {
    let value = subtract.value;
    let subtract =
        Scalar::from_f64(value).ok_or(InvalidWire::Amount { field: "subtract", value })?;
    Ok(Operation::Shrink { volume: resource_field("volume", volume)?.into(), subtract })
}

fn resource_field(field: &'static str, wire: v1::Resource) -> Result<Resource, InvalidWire> {
    resource_from_wire(wire).map_err(|source| InvalidWire::Resource { field, source })
}
