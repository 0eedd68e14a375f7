//! Formats an event as one line: cursor, time, type, object and details.

use std::time::Duration;

use proto::mesos::v1::master::{Event, event::Type};
use proto::mesos::v1::{FrameworkInfo, Resource};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::cli::output::{cell, human, join, time};

/// The fields of every event, including one of a type that this build does not know.
#[derive(Debug, Deserialize)]
pub(super) struct Envelope {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) place: Option<String>,
    time: Option<schema::DurationInfo>,
    #[serde(flatten)]
    bodies: Map<String, Value>,
}

/// Formats the event in `record`, without a trailing newline. An unknown one shows as JSON.
pub(super) fn format(Envelope { kind, place, time, bodies }: &Envelope, record: &[u8]) -> String {
    let known = proto::json::decode(record).ok().and_then(describe);
    let (object, details) =
        known.unwrap_or_else(|| (String::new(), cell(&bodies.get(&kind.to_lowercase()))));
    let time =
        time::clock(time.as_ref().map_or(0, |it| it.nanoseconds.unsigned_abs()) / 1_000_000_000);
    let cursor = cell(place);
    // A fingerprint adds ten characters.
    let width = if cursor.len() > 10 { 20 } else { 10 };
    format!("{cursor:<width$} {time} {kind:<20} {object}  {details}").trim_end().to_owned()
}

/// Returns the event's object and details.
fn describe(event: Event) -> Option<(String, String)> {
    Some(match event.r#type() {
        Type::TaskAdded => {
            let it = event.task_added?.task;
            (it.task_id.value, format!("of {} on {}", it.framework_id.value, it.agent_id.value))
        }
        Type::TaskUpdated => {
            let it = event.task_updated?;
            let (state, message) =
                (human::state(it.state().as_str_name()), human::list(&it.status.message));
            (it.status.task_id.value, format!("{state} {message}"))
        }
        Type::AgentAdded | Type::AgentUpdated => {
            let it = event
                .agent_added
                .map(|it| it.agent)
                .or_else(|| Some(event.agent_updated?.agent))?;
            let inactive = if it.deactivated() { "deactivated" } else { "away" };
            let state = if it.active { "active" } else { inactive };
            (it.agent_info.id?.value, format!("{state} {}", it.agent_info.hostname))
        }
        Type::AgentRemoved => (event.agent_removed?.agent_id.value, String::new()),
        Type::FrameworkAdded | Type::FrameworkUpdated => {
            let added = event.framework_added.map(|it| it.framework);
            let it = added.or_else(|| Some(event.framework_updated?.framework))?;
            let state = if it.connected { "connected" } else { "disconnected" };
            (it.framework_info.id?.value, format!("{state} {}", it.framework_info.name))
        }
        Type::FrameworkRemoved => {
            let FrameworkInfo { id, name, .. } = event.framework_removed?.framework_info;
            (id?.value, name)
        }
        Type::OperationUpdated => {
            let it = event.operation_updated?.operation;
            let state = human::state(it.latest_status.state().as_str_name());
            let (kind, agent) = (it.info.r#type().as_str_name(), it.agent_id.unwrap_or_default());
            let id = it.latest_status.operation_id.unwrap_or_default();
            (id.value, format!("{kind} {state} on {}", agent.value))
        }
        Type::ReservationUpdated | Type::VolumeUpdated => {
            let it = event.reservation_updated.or(event.volume_updated)?;
            (
                it.agent_id.value,
                [signed("-", it.removed)?, signed("+", it.added)?].concat().join(" "),
            )
        }
        Type::VolumesSafeguarded => {
            let it = event.volumes_safeguarded?;
            let change = it.change().as_str_name();
            (it.agent_id.value, format!("{change} {}", join(signed("", it.volumes)?, " ")))
        }
        Type::VolumeCopyUpdated => {
            let it = event.volume_copy_updated?;
            (it.agent_id.value, format!("{} {}", it.state, signed("", vec![it.volume])?.concat()))
        }
        Type::VolumeLossRecorded | Type::VolumeLossCleared => {
            let it = event.volume_loss_recorded.or(event.volume_loss_cleared)?;
            (it.agent_id.value, format!("{} {}", it.cause, signed("", vec![it.volume])?.concat()))
        }
        Type::ReservationExpiring => {
            let it = event.reservation_expiring?;
            let remaining = Duration::from_nanos(it.expires_in.nanoseconds.try_into().ok()?);
            (it.reservation_id, format!("in {remaining:?} on {}", it.agent_id.value))
        }
        Type::QuotaUpdated => {
            let it = event.quota_updated?;
            (it.role, if it.config.is_some() { "set" } else { "removed" }.to_owned())
        }
        Type::Unknown | Type::Subscribed | Type::Heartbeat => return None,
    })
}

fn signed(sign: &str, resources: Vec<Resource>) -> Option<Vec<String>> {
    let resources = resources.into_iter().map(proto::convert::resource::from_wire);
    resources.map(|it| Some(format!("{sign}{}", human::describe(&it.ok()?)))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn lines() {
        let cpus = |role: Value| {
            json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0},
            "role": role})
        };
        let time = json!({"nanoseconds": 61_000_000_000_u64});
        let status = json!({"task_id": {"value": "t"}, "state": "TASK_RUNNING"});
        let updated =
            json!({"state": "TASK_RUNNING", "status": status, "framework_id": {"value": "f"}});
        let removed = json!({"agent_id": {"value": "S0"}, "removed": [cpus(json!("*"))]});
        for (event, expected) in [
            (
                json!({"type": "TASK_UPDATED", "place": "57-3", "time": time,
                    "task_updated": updated}),
                "57-3       00:01:01 TASK_UPDATED         t  running",
            ),
            (
                json!({"type": "RESERVATION_UPDATED", "place": "8-2",
                    "reservation_updated": removed}),
                "8-2        00:00:00 RESERVATION_UPDATED  S0  -cpus 1",
            ),
            (
                json!({"type": "NEW", "new": {"a": 1}}),
                "           00:00:00 NEW                    {\"a\":1}",
            ),
        ] {
            assert_eq!(format(&parsed(event.clone()), event.to_string().as_bytes()), expected);
        }
    }
}
