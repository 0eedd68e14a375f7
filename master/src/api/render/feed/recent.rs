//! Short summaries of the latest events, for clients that poll instead of subscribing.

use resources::set::Resources;
use schema::EventSummary;

use super::cache::{EventSet, FeedEvent};
use super::encode;
use crate::auth::Viewer;
use crate::history::Event;
use crate::leader::{EventRecord, Handle};
use crate::state::operations::name;

/// Returns the latest events that the caller may view, oldest first.
pub(crate) fn latest(handle: &Handle, viewer: &Viewer<'_>, count: usize) -> Vec<EventSummary> {
    // Read twice as many: an operation also emits a resource event, which is dropped below.
    let records = handle.recent_events(count * 2).into_iter();
    let entry = records.map(|EventRecord { record, operation }| FeedEvent {
        record,
        operation,
        allocated: Resources::new(),
    });
    let visible = entry.filter(|entry| encode::event(entry, viewer, EventSet::Full).is_some());
    let mut summaries: Vec<EventSummary> = visible.filter_map(|entry| summarize(&entry)).collect();
    summaries.split_off(summaries.len().saturating_sub(count))
}

fn summarize(entry: &FeedEvent) -> Option<EventSummary> {
    let (kind, about, detail) = match &entry.record.event {
        Event::TaskAdded(task, _) => {
            ("TASK_ADDED", task.task_id.to_string(), format!("on {}", task.agent_id))
        }
        Event::TaskUpdated(task, _) => {
            ("TASK_UPDATED", task.task_id.to_string(), task.state.as_str().to_owned())
        }
        Event::AgentAdded(agent) => {
            ("AGENT_ADDED", agent.id.to_string(), agent.info.hostname.to_string())
        }
        Event::AgentUpdated(agent) => {
            ("AGENT_UPDATED", agent.id.to_string(), agent.info.hostname.to_string())
        }
        Event::AgentRemoved(id, _) => ("AGENT_REMOVED", id.to_string(), String::new()),
        Event::FrameworkAdded(framework) => {
            ("FRAMEWORK_ADDED", framework.id.to_string(), framework.info.name.to_string())
        }
        Event::FrameworkUpdated(framework) => {
            ("FRAMEWORK_UPDATED", framework.id.to_string(), framework.info.name.to_string())
        }
        Event::FrameworkRemoved(framework) => {
            ("FRAMEWORK_REMOVED", framework.id.to_string(), framework.info.name.to_string())
        }
        Event::OperationUpdated(id, state) => {
            let record = entry.operation.as_deref()?;
            let detail = format!("{} {state} on {}", name(&record.operation), record.agent_id);
            ("OPERATION_UPDATED", id.to_string(), detail)
        }
        Event::ResourcesConverted(..) => return None,
        Event::ResourceLost(agent_id, resource) | Event::ResourceAdopted(agent_id, resource) => {
            let is_volume = resource.is_persistent_volume();
            let kind = if is_volume { "VOLUME_UPDATED" } else { "RESERVATION_UPDATED" };
            let is_lost = matches!(entry.record.event, Event::ResourceLost(..));
            (kind, agent_id.to_string(), format!("{}{resource}", if is_lost { '-' } else { '+' }))
        }
        Event::SafeguardChanged(safeguard) => {
            ("VOLUMES_SAFEGUARDED", safeguard.agent_id.to_string(), safeguard.to_string())
        }
        Event::CopyChanged(copy) => {
            let detail = format!("{} {}", encode::copy_state(copy), copy.volume);
            ("VOLUME_COPY_UPDATED", copy.agent_id.to_string(), detail)
        }
        Event::LossRecorded(loss) => {
            ("VOLUME_LOSS_RECORDED", loss.agent_id.to_string(), loss.volume.to_string())
        }
        Event::LossCleared(loss) => {
            ("VOLUME_LOSS_CLEARED", loss.agent_id.to_string(), loss.volume.to_string())
        }
        Event::LeaseExpiring(warning) => {
            let detail = format!("in {:?} on {}", warning.left, warning.agent_id);
            ("RESERVATION_EXPIRING", warning.reservation_id().to_string(), detail)
        }
        Event::QuotaUpdated(role, quota) => {
            let detail = if quota.is_some() { "set" } else { "removed" };
            ("QUOTA_UPDATED", role.to_string(), detail.to_owned())
        }
    };
    let time = entry.record.at.as_nanos() / 1_000_000_000;
    Some(EventSummary {
        place: entry.record.cursor.to_string(),
        time,
        kind: kind.to_owned(),
        about,
        detail,
    })
}
