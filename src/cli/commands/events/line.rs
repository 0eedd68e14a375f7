//! Formats an event as one line: cursor, time, type, object and details.

use std::time::Duration;

use serde_json::Value;

use crate::cli::output::{human, text, time};
use crate::cli::resource;

/// Formats an event, without a trailing newline.
pub(super) fn format(event: &Value) -> String {
    let kind = event["type"].as_str().unwrap_or("UNKNOWN");
    let (object, details) = describe(kind, &event[kind.to_lowercase()]);
    let cursor = text(&event["place"]);
    let nanos = event["time"]["nanoseconds"].as_u64().unwrap_or_default();
    let time = time::clock(nanos / 1_000_000_000);
    format!("{cursor:<10} {time} {kind:<20} {object}  {details}").trim_end().to_owned()
}

/// Returns the event's object and details.
fn describe(kind: &str, body: &Value) -> (String, String) {
    match kind {
        "TASK_ADDED" => {
            let task = &body["task"];
            let agent = text(&task["agent_id"]["value"]);
            let framework = text(&task["framework_id"]["value"]);
            (text(&task["task_id"]["value"]), format!("of {framework} on {agent}"))
        }
        "TASK_UPDATED" => {
            let status = &body["status"];
            let message = human::translate(&text(&status["message"]));
            let details = format!("{} {message}", text(&body["state"]));
            (text(&status["task_id"]["value"]), details)
        }
        "AGENT_ADDED" | "AGENT_UPDATED" => {
            let agent = &body["agent"];
            let state = match (agent["active"].as_bool(), agent["deactivated"].as_bool()) {
                (Some(true), _) => "active",
                (_, Some(true)) => "deactivated",
                _ => "away",
            };
            let hostname = text(&agent["agent_info"]["hostname"]);
            (text(&agent["agent_info"]["id"]["value"]), format!("{state} {hostname}"))
        }
        "AGENT_REMOVED" => (text(&body["agent_id"]["value"]), String::new()),
        "FRAMEWORK_ADDED" | "FRAMEWORK_UPDATED" => {
            let framework = &body["framework"];
            let is_connected = framework["connected"] == true;
            let state = if is_connected { "connected" } else { "disconnected" };
            let name = text(&framework["framework_info"]["name"]);
            (text(&framework["framework_info"]["id"]["value"]), format!("{state} {name}"))
        }
        "FRAMEWORK_REMOVED" => {
            let info = &body["framework_info"];
            (text(&info["id"]["value"]), text(&info["name"]))
        }
        "OPERATION_UPDATED" => {
            let operation = &body["operation"];
            let (info, status) = (&operation["info"], &operation["latest_status"]);
            let agent = text(&operation["agent_id"]["value"]);
            let state = text(&status["state"]);
            let state = state.trim_start_matches("OPERATION_");
            let details = format!("{} {state} on {agent}", text(&info["type"]));
            (text(&status["operation_id"]["value"]), details)
        }
        "RESERVATION_UPDATED" | "VOLUME_UPDATED" => {
            let parts = signed("-", &body["removed"]).chain(signed("+", &body["added"]));
            (text(&body["agent_id"]["value"]), parts.collect::<Vec<_>>().join(" "))
        }
        "VOLUMES_SAFEGUARDED" => {
            let volumes: String = signed(" ", &body["volumes"]).collect();
            (text(&body["agent_id"]["value"]), text(&body["change"]) + &volumes)
        }
        "RESERVATION_EXPIRING" => {
            let remaining = body["expires_in"]["nanoseconds"].as_u64().unwrap_or_default();
            let (remaining, agent) =
                (Duration::from_nanos(remaining), text(&body["agent_id"]["value"]));
            (text(&body["reservation_id"]), format!("in {remaining:?} on {agent}"))
        }
        "QUOTA_UPDATED" => {
            let quota = if body["config"].is_object() { "set" } else { "removed" };
            (text(&body["role"]), quota.to_owned())
        }
        _ => (String::new(), body.to_string()),
    }
}

fn signed<'a>(sign: &'a str, resources: &'a Value) -> impl Iterator<Item = String> + 'a {
    let resources = resources.as_array().into_iter().flatten();
    resources.map(move |json| format!("{sign}{}", resource::describe(json)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lines() {
        let cpus = |role: Value| {
            json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0},
            "role": role})
        };
        let time = json!({"nanoseconds": 61_000_000_000_u64});
        let status = json!({"task_id": {"value": "t"}});
        let updated = json!({"state": "TASK_RUNNING", "status": status});
        let removed = json!({"agent_id": {"value": "S0"}, "removed": [cpus(json!("*"))]});
        for (event, expected) in [
            (
                json!({"type": "TASK_UPDATED", "place": "57-3", "time": time,
                    "task_updated": updated}),
                "57-3       00:01:01 TASK_UPDATED         t  TASK_RUNNING",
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
            assert_eq!(format(&event), expected);
        }
    }
}
