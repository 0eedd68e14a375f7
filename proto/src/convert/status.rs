//! Converts task statuses to and from `mesos.v1.TaskStatus`. Fields that Holdfast does not use stay
//! encoded.

use std::time::Duration;

use prost::Message as _;
use resources::task::{StatusReason, StatusSource, TaskState, TaskStatus};
use resources::types::id::{AgentId, ExecutorId, InvalidId, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use crate::convert::InvalidWire;
use crate::mesos::v1;

/// Converts a status from an agent or executor.
///
/// # Errors
/// Fails if an id, the state, the source or the UUID is invalid.
pub fn from_wire(wire: v1::TaskStatus) -> Result<TaskStatus, InvalidWire> {
    let task_id = id("task_id", TaskId::parse(wire.task_id.value.as_str()))?;
    let state = state_from_wire("state", wire.state)?;
    let source = wire.source.unwrap_or(v1::task_status::Source::Master.into());
    let source = StatusSource::of_number(source)
        .ok_or(InvalidWire::Enumerator { field: "source", found: source })?;
    let agent_id = wire.agent_id.as_ref().map(|id| AgentId::parse(id.value.as_str()));
    let executor_id = wire.executor_id.as_ref().map(|id| ExecutorId::parse(id.value.as_str()));
    Ok(TaskStatus {
        task_id,
        state,
        agent_id: agent_id.transpose().map_err(InvalidWire::AgentId)?,
        executor_id: id("executor_id", executor_id.transpose())?,
        source,
        // Drop reasons that this version does not know.
        reason: wire.reason.and_then(StatusReason::of_number),
        message: wire.message.clone(),
        uuid: wire.uuid.as_deref().map(uuid_from_wire).transpose()?,
        at: time_from_seconds(wire.timestamp.unwrap_or_default()),
        unreachable_at: wire
            .unreachable_time
            .as_ref()
            .map(|time| Timestamp::from_nanos(u64::try_from(time.nanoseconds).unwrap_or_default())),
        healthy: wire.healthy,
        data: RawMessage::from(wire.data.as_deref().unwrap_or_default().to_vec()),
        wire: encode_other_fields(wire),
    })
}

/// Converts a status to its message.
#[must_use]
pub fn to_wire(status: &TaskStatus) -> v1::TaskStatus {
    let rest = v1::TaskStatus::decode(status.wire.as_bytes()).unwrap_or_default();
    let data = status.data.as_bytes();
    v1::TaskStatus {
        task_id: v1::TaskId { value: status.task_id.to_string() },
        state: status.state.number(),
        data: (!data.is_empty()).then(|| data.to_vec().into()),
        message: status.message.clone(),
        agent_id: status.agent_id.as_ref().map(|id| v1::AgentId { value: id.to_string() }),
        timestamp: Some(seconds(status.at)),
        executor_id: status.executor_id.as_ref().map(|id| v1::ExecutorId { value: id.to_string() }),
        healthy: status.healthy,
        source: Some(status.source.number()),
        reason: status.reason.map(StatusReason::number),
        uuid: status.uuid.map(|uuid| uuid.0.to_vec().into()),
        unreachable_time: status.unreachable_at.map(time_info),
        ..rest
    }
}

/// Converts a task state number.
///
/// # Errors
/// Fails if the number is unknown.
pub fn state_from_wire(field: &'static str, found: i32) -> Result<TaskState, InvalidWire> {
    TaskState::of_number(found).ok_or(InvalidWire::Enumerator { field, found })
}

/// Converts the UUID of a status update.
///
/// # Errors
/// Fails unless it has 16 bytes.
pub fn uuid_from_wire(bytes: &[u8]) -> Result<UpdateId, InvalidWire> {
    let uuid = <[u8; 16]>::try_from(bytes);
    uuid.map(UpdateId).map_err(|_| InvalidWire::Uuid { bytes: bytes.len() })
}

/// A time as seconds since 1970.
pub(super) fn seconds(at: Timestamp) -> f64 {
    Duration::from_nanos(at.as_nanos()).as_secs_f64()
}

pub(super) fn time_info(at: Timestamp) -> v1::TimeInfo {
    v1::TimeInfo { nanoseconds: i64::try_from(at.as_nanos()).unwrap_or(i64::MAX) }
}

/// Converts seconds since the Unix epoch. An invalid value becomes the epoch.
fn time_from_seconds(seconds: f64) -> Timestamp {
    Timestamp::default() + Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// Encodes the fields that the domain type lacks.
fn encode_other_fields(wire: v1::TaskStatus) -> RawMessage {
    let rest = v1::TaskStatus {
        labels: wire.labels,
        container_status: wire.container_status,
        check_status: wire.check_status,
        limitation: wire.limitation,
        ..Default::default()
    };
    if rest == v1::TaskStatus::default() {
        RawMessage::default()
    } else {
        rest.encode_to_vec().into()
    }
}

fn id<T>(field: &'static str, parsed: Result<T, InvalidId>) -> Result<T, InvalidWire> {
    parsed.map_err(|source| InvalidWire::Id { field, source })
}
