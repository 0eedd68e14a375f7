//! Converts events to wire messages, filtered by the caller's permissions.

use std::iter;

use proto::convert;
use proto::mesos::v1;
use proto::mesos::v1::master::Event as Message;
use proto::mesos::v1::master::call::{SafeguardVolumes, safeguard_volumes::Change};
use proto::mesos::v1::master::event::{
    AgentAdded, AgentRemoved, AgentUpdated, FrameworkAdded, FrameworkRemoved, FrameworkUpdated,
    OperationUpdated, QuotaUpdated, ReservationExpiring, ResourcesUpdated, Subscribed, TaskAdded,
    TaskUpdated, Type, VolumeCopyUpdated, VolumeLoss, VolumeUid,
};
use resources::format::wire::Format;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{AgentId, OperationId};

use super::cache::{EventSet, FeedEvent};
use crate::api::render::unversioned::framework::FrameworkState;
use crate::api::render::unversioned::stored_info;
use crate::api::render::v1_messages;
use crate::api::render::v1_messages::{agents, frameworks, operations, tasks};
use crate::auth::Viewer;
use crate::history::{Event, EventCursor, Outcome};
use crate::state::Task;
use crate::state::operations::{OperationRecord, OperationState};
use crate::state::reservations::ownership::leases::LeaseWarning;
use crate::state::reservations::safeguards::{SafeguardAction, SafeguardChange};
use crate::state::reservations::volumes::{CopyChange, CopyState, Loss, LossCause};

/// The heartbeat interval announced to clients.
pub(crate) const HEARTBEAT_SECONDS: u8 = 15;

fn event_of(kind: Type) -> Message {
    Message { r#type: Some(kind.into()), ..Message::default() }
}

/// Builds the SUBSCRIBED event, without the state.
pub(crate) fn subscribed(from: EventCursor, event_set: EventSet) -> Message {
    let heartbeat_interval_seconds = Some(f64::from(HEARTBEAT_SECONDS));
    let subscribed = Subscribed { get_state: None, heartbeat_interval_seconds };
    with_cursor(
        Message { subscribed: Some(subscribed), ..event_of(Type::Subscribed) },
        from,
        event_set,
    )
}

/// Builds a heartbeat that carries the stream's current cursor.
pub(crate) fn heartbeat(upto: EventCursor, event_set: EventSet) -> Message {
    with_cursor(event_of(Type::Heartbeat), upto, event_set)
}

fn with_cursor(message: Message, cursor: EventCursor, event_set: EventSet) -> Message {
    match event_set {
        EventSet::Mesos => message,
        EventSet::Full => Message { place: Some(cursor.to_string()), ..message },
    }
}

/// Converts an event, or returns `None` if this subscriber must not receive it.
pub(crate) fn event(
    entry: &FeedEvent,
    viewer: &Viewer<'_>,
    event_set: EventSet,
) -> Option<Message> {
    let record = &entry.record;
    match (mesos_event(entry, viewer), event_set) {
        (message, EventSet::Mesos) => message,
        (message, EventSet::Full) => Some(Message {
            time: Some(v1_messages::time(record.at)),
            uids: Vec::from_iter(record.uids.iter().map(|((role, id), uid)| VolumeUid {
                role: role.to_string(),
                id: id.to_string(),
                uid: uid.to_string(),
            })),
            ..with_cursor(
                message.or_else(|| extension_event(entry, viewer))?,
                record.cursor,
                event_set,
            )
        }),
    }
}

/// Converts the events that Mesos defines.
fn mesos_event(entry: &FeedEvent, viewer: &Viewer<'_>) -> Option<Message> {
    Some(match &entry.record.event {
        Event::TaskAdded(task, owner) => {
            let task = Some(task).filter(|task| can_view_task(viewer, owner, task))?;
            let task_added = Some(TaskAdded { task: tasks::task(task) });
            Message { task_added, ..event_of(Type::TaskAdded) }
        }
        Event::TaskUpdated(task, owner) => {
            let task = Some(task).filter(|task| can_view_task(viewer, owner, task))?;
            let task_updated = Some(TaskUpdated {
                framework_id: v1_messages::framework_id(&task.framework_id),
                status: status(task),
                state: task.state.number(),
            });
            Message { task_updated, ..event_of(Type::TaskUpdated) }
        }
        Event::AgentAdded(agent) => {
            let agent = agents::from_state(agent, viewer).message();
            Message { agent_added: Some(AgentAdded { agent }), ..event_of(Type::AgentAdded) }
        }
        Event::AgentRemoved(id, _) => {
            let agent_removed = Some(AgentRemoved { agent_id: v1_messages::agent_id(id) });
            Message { agent_removed, ..event_of(Type::AgentRemoved) }
        }
        Event::FrameworkAdded(framework) => {
            let framework = Some(framework).filter(|it| viewer.can_view_framework(&it.info))?;
            let framework =
                frameworks::from_state(framework, &entry.allocated, FrameworkState::Live);
            let framework_added = Some(FrameworkAdded { framework });
            Message { framework_added, ..event_of(Type::FrameworkAdded) }
        }
        Event::FrameworkUpdated(framework) => {
            let framework = Some(framework).filter(|it| viewer.can_view_framework(&it.info))?;
            let allocated = viewer.visible(&entry.allocated);
            let framework = frameworks::from_state(framework, &allocated, FrameworkState::Live);
            let framework_updated = Some(FrameworkUpdated { framework });
            Message { framework_updated, ..event_of(Type::FrameworkUpdated) }
        }
        Event::FrameworkRemoved(framework) => {
            let framework = Some(framework).filter(|it| viewer.can_view_framework(&it.info))?;
            let framework_info = frameworks::info(framework);
            let framework_removed = Some(FrameworkRemoved { framework_info });
            Message { framework_removed, ..event_of(Type::FrameworkRemoved) }
        }
        Event::AgentUpdated(_)
        | Event::OperationUpdated(..)
        | Event::ResourcesConverted(..)
        | Event::ResourceLost(..)
        | Event::ResourceAdopted(..)
        | Event::LeaseExpiring(_)
        | Event::SafeguardChanged(_)
        | Event::CopyChanged(_)
        | Event::LossRecorded(_)
        | Event::LossCleared(_)
        | Event::QuotaUpdated(..) => return None,
    })
}

/// Converts Holdfast's own events.
fn extension_event(entry: &FeedEvent, viewer: &Viewer<'_>) -> Option<Message> {
    match &entry.record.event {
        Event::AgentUpdated(agent) => {
            let agent = agents::from_state(agent, viewer).message();
            let agent_updated = Some(AgentUpdated { agent });
            Some(Message { agent_updated, ..event_of(Type::AgentUpdated) })
        }
        Event::OperationUpdated(_, state) => {
            let record = visible_operation(entry, viewer)?;
            let operation = operations::operation(&as_of(record, *state));
            let operation_updated = Some(OperationUpdated { operation });
            Some(Message { operation_updated, ..event_of(Type::OperationUpdated) })
        }
        Event::ResourcesConverted(id, outcome) => {
            let record = visible_operation(entry, viewer)?;
            let (consumed, produced) = (record.operation.consumed(), record.operation.converted());
            let (removed, added) = match outcome {
                Outcome::Applied => (consumed, produced),
                Outcome::RolledBack => (produced, consumed),
            };
            let updated =
                resources_updated(&record.agent_id, Some(id), removed.iter(), added.iter());
            Some(if is_volume_operation(&record.operation) {
                Message { volume_updated: Some(updated), ..event_of(Type::VolumeUpdated) }
            } else {
                Message { reservation_updated: Some(updated), ..event_of(Type::ReservationUpdated) }
            })
        }
        Event::ResourceLost(agent_id, resource) | Event::ResourceAdopted(agent_id, resource) => {
            let resource = Some(&**resource).filter(|resource| viewer.can_view(resource))?;
            let updated = if matches!(entry.record.event, Event::ResourceLost(..)) {
                resources_updated(agent_id, None, iter::once(resource), iter::empty())
            } else {
                resources_updated(agent_id, None, iter::empty(), iter::once(resource))
            };
            Some(if resource.is_persistent_volume() {
                Message { volume_updated: Some(updated), ..event_of(Type::VolumeUpdated) }
            } else {
                Message { reservation_updated: Some(updated), ..event_of(Type::ReservationUpdated) }
            })
        }
        Event::SafeguardChanged(safeguard) => safeguarded(safeguard, viewer),
        Event::CopyChanged(copy) => copy_updated(copy, viewer),
        Event::LossRecorded(loss) => {
            let volume_loss_recorded = Some(volume_loss(loss, viewer)?);
            Some(Message { volume_loss_recorded, ..event_of(Type::VolumeLossRecorded) })
        }
        Event::LossCleared(loss) => {
            let volume_loss_cleared = Some(volume_loss(loss, viewer)?);
            Some(Message { volume_loss_cleared, ..event_of(Type::VolumeLossCleared) })
        }
        Event::LeaseExpiring(warning) => expiring(warning, viewer),
        Event::QuotaUpdated(role, quota) => {
            viewer.can_view_quota(role.as_str()).then_some(())?;
            let quota = quota.iter().map(|quota| (role, &**quota));
            let config = convert::quota::status(quota).configs.pop();
            let quota_updated = Some(QuotaUpdated { role: role.to_string(), config });
            Some(Message { quota_updated, ..event_of(Type::QuotaUpdated) })
        }
        Event::TaskAdded(..)
        | Event::TaskUpdated(..)
        | Event::AgentAdded(_)
        | Event::AgentRemoved(..)
        | Event::FrameworkAdded(_)
        | Event::FrameworkUpdated(_)
        | Event::FrameworkRemoved(_) => None,
    }
}

fn safeguarded(safeguard: &SafeguardChange, viewer: &Viewer<'_>) -> Option<Message> {
    safeguard.volumes.iter().all(|volume| viewer.can_view(volume)).then_some(())?;
    let (change, grace) = match safeguard.action {
        SafeguardAction::Protect => (Change::Protect, None),
        SafeguardAction::Unprotect => (Change::Unprotect, None),
        SafeguardAction::Trash { grace } => (Change::Trash, Some(grace)),
        SafeguardAction::Restore => (Change::Restore, None),
    };
    let volumes_safeguarded = Some(SafeguardVolumes {
        agent_id: v1_messages::agent_id(&safeguard.agent_id),
        volumes: convert::resource::list_to_wire(&safeguard.volumes, Format::Endpoint),
        change: change.into(),
        grace_period: grace.map(v1_messages::duration),
    });
    Some(Message { volumes_safeguarded, ..event_of(Type::VolumesSafeguarded) })
}

fn copy_updated(copy: &CopyChange, viewer: &Viewer<'_>) -> Option<Message> {
    let volume_copy_updated = Some(VolumeCopyUpdated {
        agent_id: v1_messages::agent_id(&copy.agent_id),
        volume: visible_volume(&copy.volume, viewer)?,
        state: copy_state(copy).to_owned(),
        awaits_import: copy.awaits_import,
    });
    Some(Message { volume_copy_updated, ..event_of(Type::VolumeCopyUpdated) })
}

fn visible_volume(volume: &Resource, viewer: &Viewer<'_>) -> Option<v1::Resource> {
    let visible = viewer.can_view(volume).then_some(volume);
    convert::resource::list_to_wire(visible, Format::Endpoint).pop()
}

fn volume_loss(loss: &Loss, viewer: &Viewer<'_>) -> Option<VolumeLoss> {
    Some(VolumeLoss {
        agent_id: v1_messages::agent_id(&loss.agent_id),
        volume: visible_volume(&loss.volume, viewer)?,
        cause: loss_cause(loss.cause).to_owned(),
    })
}

pub(super) fn copy_state(copy: &CopyChange) -> &'static str {
    copy.state.map_or("destroyed", CopyState::name)
}

/// Returns the `cause` in events and in a volume's record.
pub(crate) const fn loss_cause(cause: LossCause) -> &'static str {
    match cause {
        LossCause::AgentGone => "agent_gone",
        LossCause::Destroyed => "destroyed",
        LossCause::Forgotten => "forgotten",
        LossCause::Unreported => "unreported",
    }
}

fn expiring(warning: &LeaseWarning, viewer: &Viewer<'_>) -> Option<Message> {
    warning.stack.iter().all(|level| viewer.can_view_role(level.role.as_str())).then_some(())?;
    let reservation_expiring = Some(ReservationExpiring {
        agent_id: v1_messages::agent_id(&warning.agent_id),
        reservation_id: warning.reservation_id().to_string(),
        role: warning.stack.last()?.role.to_string(),
        expires_in: v1_messages::duration(warning.left),
    });
    Some(Message { reservation_expiring, ..event_of(Type::ReservationExpiring) })
}

fn resources_updated<'r>(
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

fn can_view_task(viewer: &Viewer<'_>, owner: &FrameworkInfo, task: &Task) -> bool {
    viewer.can_view_framework(owner)
        && (viewer.can_view_all_tasks()
            || viewer.can_view_task(owner, stored_info::task(task).user()))
}

/// Returns a task's latest status, or one derived from its state if it has none.
fn status(task: &Task) -> v1::TaskStatus {
    let status = task.owned_status().unwrap_or_else(|| task.current_status(task.launched_at));
    convert::status::to_wire(&status)
}

fn visible_operation<'t>(entry: &'t FeedEvent, viewer: &Viewer<'_>) -> Option<&'t OperationRecord> {
    entry.operation.as_deref().filter(|record| viewer.can_view_operation(&record.operation))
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

const fn is_volume_operation(operation: &Operation) -> bool {
    match operation {
        Operation::Create { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => true,
        Operation::Reserve { .. } | Operation::Unreserve { .. } | Operation::Launch(_) => false,
    }
}
