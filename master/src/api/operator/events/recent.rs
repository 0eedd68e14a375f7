//! Short summaries of the latest events, for clients that poll instead of subscribing.

use resources::set::Resources;
use serde::Serialize;

use super::cache::{Told, Vocabulary};
use super::encode;
use crate::api::App;
use crate::auth::Viewer;
use crate::history::Event;
use crate::leader::Happening;
use crate::state::operations::name;

/// A one-line summary of an event.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Brief {
    place: String,
    /// Wall time in seconds.
    time: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    /// The id of the affected object.
    about: String,
    detail: String,
}

/// Returns the latest events that the caller may view, oldest first.
pub(crate) fn last(app: &App, viewer: &Viewer<'_>, count: usize) -> Vec<Brief> {
    // Read twice as many: an operation also emits a resource event, which is dropped below.
    let happenings = app.handle.happened_last(count * 2).into_iter();
    let told = happenings.map(|Happening { record, operation }| Told {
        record,
        operation,
        allocated: Resources::new(),
    });
    let seen = told.filter(|told| encode::event(told, viewer, Vocabulary::Full).is_some());
    let mut briefs: Vec<Brief> = seen.filter_map(|told| brief(&told)).collect();
    briefs.split_off(briefs.len().saturating_sub(count))
}

fn brief(told: &Told) -> Option<Brief> {
    let (kind, about, detail) = match &told.record.event {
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
        Event::AgentRemoved(id) => ("AGENT_REMOVED", id.to_string(), String::new()),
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
            let record = told.operation.as_deref()?;
            let detail = format!("{} {state} on {}", name(&record.operation), record.agent_id);
            ("OPERATION_UPDATED", id.to_string(), detail)
        }
        Event::Converted(..) => return None,
        Event::Lost(agent_id, resource) => {
            let is_volume = resource.is_persistent_volume();
            let kind = if is_volume { "VOLUME_UPDATED" } else { "RESERVATION_UPDATED" };
            (kind, agent_id.to_string(), format!("-{resource}"))
        }
        Event::Safeguarded(what) => {
            ("VOLUMES_SAFEGUARDED", what.agent_id.to_string(), what.to_string())
        }
        Event::Expiring(warning) => {
            let detail = format!("in {:?} on {}", warning.left, warning.agent_id);
            ("RESERVATION_EXPIRING", warning.reservation_id().to_string(), detail)
        }
        Event::QuotaUpdated(role, quota) => {
            let detail = if quota.is_some() { "set" } else { "removed" };
            ("QUOTA_UPDATED", role.to_string(), detail.to_owned())
        }
    };
    let time = told.record.at.as_nanos() / 1_000_000_000;
    Some(Brief { place: told.record.place.to_string(), time, kind, about, detail })
}
