//! The list of services, and the details of one: its instances, and why they are not running.

use serde_json::Value;

use super::{PATH, entries, service_of};
use crate::cli::client::Client;
use crate::cli::commands::task::logs::{Stream, last_lines};
use crate::cli::listing::Listing;
use crate::cli::output::{Output, Screen, abbreviate, escape, human, table, text};
use crate::exit::{DETAIL_INDENT, Failure};

/// Lines shown from each output stream of a failed task.
const LOG_LINES: u64 = 10;
/// Number of instances whose problems are explained. `-o json` has the reasons of all.
const EXPLAINED_MAX: usize = 5;

pub(super) fn list(response: &Value) -> Listing {
    let cells = |service: &Value| {
        vec![
            text(&service["name"]),
            text(&service["state"]),
            ready_count(service),
            text(&service["role"]),
            reason(service),
            text(&service["revision"]),
            text(&service["definition"]["image"]),
            text(&service["principal"]),
        ]
    };
    Listing {
        headers: vec!["NAME", "STATE", "READY", "ROLE", "REASON", "REVISION", "IMAGE", "PRINCIPAL"],
        default_columns: 5,
        rows: entries(&response["services"]).iter().map(cells).collect(),
        json: response["services"].clone(),
    }
}

/// Returns `2/3` if two of three instances are ready.
pub(super) fn ready_count(service: &Value) -> String {
    format!("{}/{}", service["ready"], service["desired"])
}

/// Returns the reason for the state of a service or instance, or an empty string.
pub(super) fn reason(object: &Value) -> String {
    human::translate(&text(&object["reason"]))
}

/// Fetches a service, by its name or that of an instance, and renders it.
pub(super) async fn inspect(
    client: &mut Client,
    output: Output,
    name: &str,
) -> Result<String, Failure> {
    let mut service = client.find(&format!("{PATH}/{name}")).await?;
    if let (None, Some(owner)) = (&service, service_of(name)) {
        service = client.find(&format!("{PATH}/{owner}")).await?;
        let is_named = |instance: &Value| instance["name"] == name;
        service = service.filter(|service| entries(&service["instances"]).iter().any(is_named));
    }
    let mut service = service.ok_or_else(|| {
        Failure::Refused(format!("no service matches '{name}'; see: holdfast service list"))
    })?;
    add_logs(client, &mut service).await;
    if output.is_data() {
        return output.data(&service);
    }
    let definition = &service["definition"];
    let volume = |it: &Value| format!("{} {}", text(&it["name"]), text(&it["size"]));
    let kept = |it: &Value| format!("{} on {}", text(&it["id"]), agent(it));
    let fields = [
        ("name", text(&service["name"])),
        ("state", format!("{}, {} ready", text(&service["state"]), ready_count(&service))),
        ("reason", reason(&service)),
        ("role", text(&service["role"])),
        ("revision", text(&service["revision"])),
        ("image", text(&definition["image"])),
        ("resources", pairs(&definition["resources"], " ", ", ")),
        ("volumes", join(&definition["volumes"], volume)),
        ("kept volumes", join(&service["kept_volumes"], kept)),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields: Vec<_> = fields.map(|(name, value)| [name.to_owned(), value]).collect();
    let mut shown = table::render_fields(&fields, Screen::of_output());
    shown = format!("{shown}\n{}", instances(&service, output)?);
    let problems = problems(&service);
    if !problems.is_empty() {
        shown = format!("{shown}\n{}\n", problems.join("\n"));
    }
    Ok(shown)
}

/// Renders the table of a service's instances.
pub(super) fn instances(service: &Value, output: Output) -> Result<String, Failure> {
    let yes_no = |flag: &Value| if *flag == true { "yes" } else { "no" }.to_owned();
    let cells = |instance: &Value| {
        vec![
            text(&instance["name"]),
            text(&instance["state"]),
            yes_no(&instance["healthy"]),
            agent(instance),
            text(&instance["host"]),
            pairs(&instance["ports"], "=", ","),
            yes_no(&instance["up_to_date"]),
            text(&instance["failures"]),
            text(&instance["task_id"]),
        ]
    };
    let headers =
        ["INSTANCE", "STATE", "HEALTHY", "AGENT", "HOST", "PORTS", "UPDATED", "FAILURES", "TASK"];
    let rows = entries(&service["instances"]).iter().map(cells).collect();
    let listing = Listing { headers: headers.into(), default_columns: 6, rows, json: Value::Null };
    listing.text(output, Screen::of_output())
}

fn agent(object: &Value) -> String {
    let id = text(&object["agent_id"]);
    abbreviate::short(&id).unwrap_or(&id).to_owned()
}

fn join(list: &Value, format: impl Fn(&Value) -> String) -> String {
    entries(list).iter().map(format).collect::<Vec<_>>().join(", ")
}

fn pairs(object: &Value, within: &str, between: &str) -> String {
    let pair = |(name, value): (&String, &Value)| format!("{name}{within}{}", text(value));
    object.as_object().into_iter().flatten().map(pair).collect::<Vec<_>>().join(between)
}

/// Returns whether the instance's last task failed, and no later one has become healthy.
fn is_failing(instance: &Value) -> bool {
    instance["healthy"] != true && instance["failures"] != 0 && instance["last_exit"].is_object()
}

fn has_problem(instance: &Value) -> bool {
    instance["reason"].is_string() || is_failing(instance)
}

/// Adds `last_exit.log`, or else `last_exit.log_error`, to the first failing instances. The masters
/// do not have the logs, so they are read from the agents.
pub(super) async fn add_logs(client: &mut Client, service: &mut Value) {
    let instances = service.get_mut("instances").and_then(Value::as_array_mut);
    let failing = instances.into_iter().flatten().filter(|instance| is_failing(instance));
    for instance in failing.take(EXPLAINED_MAX) {
        let exit = &mut instance["last_exit"];
        match log(client, &text(&exit["task_id"])).await {
            Ok(lines) => exit["log"] = lines.into(),
            Err(failure) => exit["log_error"] = failure.text().into(),
        }
    }
}

async fn log(client: &mut Client, task_id: &str) -> Result<Vec<String>, Failure> {
    let mut lines = last_lines(client, task_id, Stream::Stdout, LOG_LINES).await?;
    lines.extend(last_lines(client, task_id, Stream::Stderr, LOG_LINES).await?);
    Ok(lines)
}

/// Explains the instances that are not as they should be, failing ones first, as escaped lines.
pub(super) fn problems(service: &Value) -> Vec<String> {
    let instances = entries(&service["instances"]).iter();
    let mut instances: Vec<&Value> = instances.filter(|it| has_problem(it)).collect();
    instances.sort_by_key(|instance| !is_failing(instance));
    let mut lines = Vec::new();
    for instance in instances.iter().take(EXPLAINED_MAX) {
        let reason = Some(reason(instance)).filter(|reason| !reason.is_empty());
        let reason = reason.unwrap_or_else(|| text(&instance["state"]));
        lines.push(format!("{}: {reason}", text(&instance["name"])));
        if is_failing(instance) {
            let details = last_exit(&instance["last_exit"], &reason);
            lines.extend(details.iter().map(|line| format!("{DETAIL_INDENT}{line}")));
        }
    }
    if instances.len() > EXPLAINED_MAX {
        lines.push(format!("and {} more instances; see -o json", instances.len() - EXPLAINED_MAX));
    }
    lines.into_iter().map(escape::line).collect()
}

/// Describes the end of a task. Its message is left out if `reason` already contains it.
fn last_exit(exit: &Value, reason: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let message = text(&exit["message"]);
    if message.is_empty() || !reason.contains(&message) {
        lines.push(format!("last exit: {} {message}", text(&exit["state"])));
    }
    if let Some(error) = exit["log_error"].as_str() {
        lines.push(format!("cannot read its log: {error}"));
    }
    lines.extend(entries(&exit["log"]).iter().map(|line| format!("| {}", text(line))));
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failing_instances_are_explained_first_and_with_their_log() {
        let exit = json!({"state": "TASK_FAILED", "message": "status 3", "log": ["a\x1b[2J"]});
        let service = json!({"instances": [
            {"name": "s-0", "healthy": true, "failures": 1, "last_exit": exit},
            {"name": "s-1", "healthy": false, "failures": 0, "reason": "needs cpus:9"},
            {"name": "s-2", "healthy": false, "failures": 2, "state": "backoff", "last_exit": exit},
        ]});
        let expected = [
            "s-2: backoff",
            "  last exit: TASK_FAILED status 3",
            r"  | a\u001b[2J",
            "s-1: needs cpus 9",
        ];
        assert_eq!(problems(&service), expected);
    }
}
