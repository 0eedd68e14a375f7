//! Decodes the checkpoint files of a Mesos agent. Each is a sequence of records: a 32-bit
//! little-endian length, then a protobuf message with the field numbers of the v1 API.

use thiserror::Error;

use resources::cluster::attribute::Attribute;
use resources::resource::Resource;
use resources::types::id::AgentId;

use super::{InvalidWire, attribute, resource};
use crate::fields::{Fields, Raw};
use crate::json::{BinaryError, decode_binary};
use crate::mesos::v1;

/// The number of `resources` in Mesos' internal message `ResourceState`.
const STATE_RESOURCES: u32 = 2;
/// Maximum number of resources in one file.
const RESOURCES_MAX: usize = 100_000;

/// A damaged checkpoint file.
#[derive(Debug, Error)]
pub enum InvalidCheckpoint {
    /// The file ends inside the record that starts at this offset.
    #[error("the record at byte {0} is truncated")]
    Truncated(usize),
    /// A file for one record has data from this offset on.
    #[error("unexpected data at byte {0}")]
    Trailing(usize),
    /// The file exceeds the limit.
    #[error("it has more than {RESOURCES_MAX} resources")]
    TooMany,
    /// A record is not the expected message.
    #[error("{0}")]
    Malformed(#[from] BinaryError),
    /// A message has an invalid value.
    #[error("{0}")]
    Invalid(#[from] InvalidWire),
}

/// The content of `slave.info`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlaveInfo {
    /// The id that Mesos assigned.
    pub id: AgentId,
    /// The agent's host name.
    pub hostname: String,
    /// The agent's attributes.
    pub attributes: Vec<Attribute>,
    /// The declared and detected resources.
    pub resources: Vec<Resource>,
}

/// Decodes `slave.info`.
///
/// # Errors
/// Fails if the file is damaged.
pub fn slave_info(file: &[u8]) -> Result<SlaveInfo, InvalidCheckpoint> {
    let info: v1::AgentInfo = decode_binary(only_record(file)?)?;
    let id = AgentId::parse(info.id.ok_or(InvalidWire::Absent("id"))?.value);
    Ok(SlaveInfo {
        id: id.map_err(|source| InvalidWire::Id { field: "id", source })?,
        hostname: info.hostname,
        attributes: attribute::list_from_wire(info.attributes)?,
        resources: resource::list_from_wire("resources", info.resources)?,
    })
}

/// Decodes `resources.info`, which has one record for each reserved resource or volume.
///
/// # Errors
/// Fails if the file is damaged. A truncation between two records cannot be detected.
pub fn resources_info(file: &[u8]) -> Result<Vec<Resource>, InvalidCheckpoint> {
    let (mut resources, mut offset) = (Vec::new(), 0);
    while offset < file.len() {
        let (message, end) = record(file, offset)?;
        push_resource(&mut resources, message)?;
        offset = end;
    }
    Ok(resources)
}

/// Decodes the resources in `resources_and_operations.state`.
///
/// # Errors
/// Fails if the file is damaged.
pub fn resource_state(file: &[u8]) -> Result<Vec<Resource>, InvalidCheckpoint> {
    let mut resources = Vec::new();
    for field in Fields(only_record(file)?) {
        if let (STATE_RESOURCES, Raw::Delimited(message)) = field.map_err(BinaryError::from)? {
            push_resource(&mut resources, message)?;
        }
    }
    Ok(resources)
}

fn push_resource(resources: &mut Vec<Resource>, message: &[u8]) -> Result<(), InvalidCheckpoint> {
    let index = resources.len();
    if index == RESOURCES_MAX {
        return Err(InvalidCheckpoint::TooMany);
    }
    let invalid = |source| InvalidWire::Element { field: "resources", index, source };
    resources.push(resource::from_wire(decode_binary(message)?).map_err(invalid)?);
    Ok(())
}

/// Returns the message at `offset`, and the offset of the next record.
fn record(file: &[u8], offset: usize) -> Result<(&[u8], usize), InvalidCheckpoint> {
    let split = file[offset..]
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
    let (message, rest) = split.ok_or(InvalidCheckpoint::Truncated(offset))?;
    Ok((message, file.len() - rest.len()))
}

fn only_record(file: &[u8]) -> Result<&[u8], InvalidCheckpoint> {
    let (message, end) = record(file, 0)?;
    if end == file.len() { Ok(message) } else { Err(InvalidCheckpoint::Trailing(end)) }
}
