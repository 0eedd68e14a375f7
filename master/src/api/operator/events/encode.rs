//! Converts events to wire messages, filtered by the caller's permissions.

use std::iter;

use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::master::Event as Message;
use proto::mesos::v1::master::call::{SafeguardVolumes, safeguard_volumes::Change};
use proto::mesos::v1::master::event::{
    AgentAdded, AgentRemoved, AgentUpdated, FrameworkAdded, FrameworkRemoved, FrameworkUpdated,
    OperationUpdated, QuotaUpdated, ReservationExpiring, ResourcesUpdated, Subscribed, TaskAdded,
    TaskUpdated, Type,
};
use resources::format::wire::Format;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, OperationId};

use super::cache::{Told, Vocabulary};
use crate::api::render::unversioned::framework::Standing;
use crate::api::render::unversioned::stored_info;
use crate::api::render::v1_messages;
use crate::api::render::v1_messages::{agents, frameworks, operations, tasks};
use crate::auth::Viewer;
use crate::history::{Event, Outcome, Place};
use crate::state::Task;
use crate::state::operations::{OperationRecord, OperationState};
use crate::state::reservations::ownership::leases::Warning;
use crate::state::reservations::safeguards::{Care, Safeguarded};

/// The heartbeat interval announced to clients.
pub(super) const HEARTBEAT_SECONDS: u8 = 15;

fn of(kind: Type) -> Message {
    Message { r#type: Some(kind.into()), ..Message::default() }
}

/// Builds the SUBSCRIBED event, without the state.
pub(super) fn subscribed(from: Place, vocabulary: Vocabulary) -> Message {
    let heartbeat_interval_seconds = Some(f64::from(HEARTBEAT_SECONDS));
    let subscribed = Subscribed { get_state: None, heartbeat_interval_seconds };
    placed(Message { subscribed: Some(subscribed), ..of(Type::Subscribed) }, from, vocabulary)
}

/// Builds a heartbeat that carries the stream's current cursor.
pub(super) fn heartbeat(upto: Place, vocabulary: Vocabulary) -> Message {
    placed(of(Type::Heartbeat), upto, vocabulary)
}

fn placed(message: Message, place: Place, vocabulary: Vocabulary) -> Message {
    match vocabulary {
        Vocabulary::Mesos => message,
        Vocabulary::Full => Message { place: Some(place.to_string()), ..message },
    }
}

/// Converts an event, or returns `None` if this subscriber must not receive it.
pub(super) fn event(told: &Told, viewer: &Viewer<'_>, vocabulary: Vocabulary) -> Option<Message> {
    let record = &told.record;
    match (mesos(told, viewer), vocabulary) {
        (message, Vocabulary::Mesos) => message,
        (message, Vocabulary::Full) => Some(Message {
            time: Some(v1_messages::time(record.at)),
            ..placed(message.or_else(|| ours(told, viewer))?, record.place, vocabulary)
        }),
    }
}

/// Converts the events that Mesos defines.
fn mesos(told: &Told, viewer: &Viewer<'_>) -> Option<Message> {
    Some(match &told.record.event {
        Event::TaskAdded(task, owner) => {
            let task = Some(task).filter(|task| sees_task(viewer, owner, task))?;
            let task_added = Some(TaskAdded { task: tasks::task(task) });
            Message { task_added, ..of(Type::TaskAdded) }
        }
        Event::TaskUpdated(task, owner) => {
            let task = Some(task).filter(|task| sees_task(viewer, owner, task))?;
            let task_updated = Some(TaskUpdated {
                framework_id: v1_messages::framework_id(&task.framework_id),
                status: status(task),
                state: task.state.number(),
            });
            Message { task_updated, ..of(Type::TaskUpdated) }
        }
        Event::AgentAdded(agent) => {
            let agent = agents::by_itself(agent, viewer).message();
            Message { agent_added: Some(AgentAdded { agent }), ..of(Type::AgentAdded) }
        }
        Event::AgentRemoved(id) => {
            let agent_removed = Some(AgentRemoved { agent_id: v1_messages::agent_id(id) });
            Message { agent_removed, ..of(Type::AgentRemoved) }
        }
        Event::FrameworkAdded(framework) => {
            let framework = Some(framework).filter(|it| viewer.sees_framework(&it.info))?;
            let framework = frameworks::by_itself(framework, &told.allocated, Standing::Live);
            let framework_added = Some(FrameworkAdded { framework });
            Message { framework_added, ..of(Type::FrameworkAdded) }
        }
        Event::FrameworkUpdated(framework) => {
            let framework = Some(framework).filter(|it| viewer.sees_framework(&it.info))?;
            let allocated = viewer.visible(&told.allocated);
            let framework = frameworks::by_itself(framework, &allocated, Standing::Live);
            let framework_updated = Some(FrameworkUpdated { framework });
            Message { framework_updated, ..of(Type::FrameworkUpdated) }
        }
        Event::FrameworkRemoved(framework) => {
            let framework = Some(framework).filter(|it| viewer.sees_framework(&it.info))?;
            let framework_info = frameworks::info(framework);
            let framework_removed = Some(FrameworkRemoved { framework_info });
            Message { framework_removed, ..of(Type::FrameworkRemoved) }
        }
        Event::AgentUpdated(_)
        | Event::OperationUpdated(..)
        | Event::Converted(..)
        | Event::Lost(..)
        | Event::Expiring(_)
        | Event::Safeguarded(_)
        | Event::QuotaUpdated(..) => return None,
    })
}

/// Converts Holdfast's own events.
fn ours(told: &Told, viewer: &Viewer<'_>) -> Option<Message> {
    match &told.record.event {
        Event::AgentUpdated(agent) => {
            let agent = agents::by_itself(agent, viewer).message();
            let agent_updated = Some(AgentUpdated { agent });
            Some(Message { agent_updated, ..of(Type::AgentUpdated) })
        }
        Event::OperationUpdated(_, state) => {
            let record = visible(told, viewer)?;
            let operation = operations::operation(&as_of(record, *state));
            let operation_updated = Some(OperationUpdated { operation });
            Some(Message { operation_updated, ..of(Type::OperationUpdated) })
        }
        Event::Converted(id, outcome) => {
            let record = visible(told, viewer)?;
            let (taken, made) = (record.operation.consumed(), record.operation.converted());
            let (removed, added) = match outcome {
                Outcome::Done => (taken, made),
                Outcome::Undone => (made, taken),
            };
            let updated = updated(&record.agent_id, Some(id), removed.iter(), added.iter());
            Some(match is_of_volumes(&record.operation) {
                true => Message { volume_updated: Some(updated), ..of(Type::VolumeUpdated) },
                false => {
                    Message { reservation_updated: Some(updated), ..of(Type::ReservationUpdated) }
                }
            })
        }
        Event::Lost(agent_id, resource) => {
            let resource = Some(&**resource).filter(|resource| viewer.sees(resource))?;
            let updated = updated(agent_id, None, iter::once(resource), iter::empty());
            Some(match resource.is_persistent_volume() {
                true => Message { volume_updated: Some(updated), ..of(Type::VolumeUpdated) },
                false => {
                    Message { reservation_updated: Some(updated), ..of(Type::ReservationUpdated) }
                }
            })
        }
        Event::Safeguarded(what) => safeguarded(what, viewer),
        Event::Expiring(warning) => expiring(warning, viewer),
        Event::QuotaUpdated(role, quota) => {
            viewer.sees_quota(role.as_str()).then_some(())?;
            let quota = quota.iter().map(|quota| (role, &**quota));
            let config = convert::quota::status(quota).configs.pop();
            let quota_updated = Some(QuotaUpdated { role: role.to_string(), config });
            Some(Message { quota_updated, ..of(Type::QuotaUpdated) })
        }
        Event::TaskAdded(..)
        | Event::TaskUpdated(..)
        | Event::AgentAdded(_)
        | Event::AgentRemoved(_)
        | Event::FrameworkAdded(_)
        | Event::FrameworkUpdated(_)
        | Event::FrameworkRemoved(_) => None,
    }
}

fn safeguarded(what: &Safeguarded, viewer: &Viewer<'_>) -> Option<Message> {
    what.volumes.iter().all(|volume| viewer.sees(volume)).then_some(())?;
    let (change, grace) = match what.care {
        Care::Protect => (Change::Protect, None),
        Care::Unprotect => (Change::Unprotect, None),
        Care::Trash { grace } => (Change::Trash, Some(grace)),
        Care::Restore => (Change::Restore, None),
    };
    let volumes_safeguarded = Some(SafeguardVolumes {
        agent_id: v1_messages::agent_id(&what.agent_id),
        volumes: convert::resource::list_to_wire(&what.volumes, Format::Endpoint),
        change: change.into(),
        grace_period: grace.map(v1_messages::duration),
    });
    Some(Message { volumes_safeguarded, ..of(Type::VolumesSafeguarded) })
}

fn expiring(warning: &Warning, viewer: &Viewer<'_>) -> Option<Message> {
    warning.stack.iter().all(|level| viewer.sees_role(level.role.as_str())).then_some(())?;
    let reservation_expiring = Some(ReservationExpiring {
        agent_id: v1_messages::agent_id(&warning.agent_id),
        reservation_id: warning.reservation_id().to_string(),
        role: warning.stack.last()?.role.to_string(),
        expires_in: v1_messages::duration(warning.left),
    });
    Some(Message { reservation_expiring, ..of(Type::ReservationExpiring) })
}

fn updated<'r>(
    agent_id: &AgentId,
    operation_id: Option<&OperationId>,
    removed: impl Iterator<Item = &'r Resource>,
    added: impl Iterator<Item = &'r Resource>,
) -> ResourcesUpdated {
    ResourcesUpdated {
        agent_id: v1_messages::agent_id(agent_id),
        operation_id: operation_id.map(|id| v1::OperationId { value: id.to_string() }),
        removed: convert::resource::list_to_wire(removed, Format::Endpoint),
        added: convert::resource::list_to_wire(added, Format::Endpoint),
    }
}

fn sees_task(viewer: &Viewer<'_>, owner: &FrameworkInfo, task: &Task) -> bool {
    viewer.sees_framework(owner)
        && (viewer.sees_every_task() || viewer.sees_task(owner, stored_info::task(task).user()))
}

/// Returns a task's latest status, or one derived from its state if it has none.
fn status(task: &Task) -> v1::TaskStatus {
    let status = task.whole_status().unwrap_or_else(|| task.current_status(task.launched_at));
    convert::status::to_wire(&status)
}

fn visible<'t>(told: &'t Told, viewer: &Viewer<'_>) -> Option<&'t OperationRecord> {
    told.operation.as_deref().filter(|record| viewer.sees_operation(&record.operation))
}

/// Returns the operation as it was in `state`. The record may have advanced since the event.
fn as_of(record: &OperationRecord, state: OperationState) -> OperationRecord {
    match state {
        OperationState::Pending => {
            OperationRecord { state, settled_at: None, message: None, ..record.clone() }
        }
        OperationState::Finished | OperationState::Failed | OperationState::GoneByOperator => {
            OperationRecord { state, ..record.clone() }
        }
    }
}

const fn is_of_volumes(operation: &Operation) -> bool {
    match operation {
        Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => true,
        Operation::Reserve { .. } | Operation::Unreserve { .. } | Operation::Launch(_) => false,
    }
}
