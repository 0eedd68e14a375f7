//! The list of services, and the details of one: its instances, and why they are not running.

use std::collections::BTreeMap;

use ::client::Reply;
use schema::{InstanceExit, InstanceStatus, ServiceStatus, routes};
use serde_json::{Value, json};

use super::{activity, service_of};
use crate::cli::client::{Client, error};
use crate::cli::commands::backup;
use crate::cli::commands::task::logs::{Stream, last_lines};
use crate::cli::listing::Listing;
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::time;
use crate::cli::output::{Output, Screen, cell, escape, human, join, row, table, text, yes_no};
use crate::exit::{DETAIL_INDENT, Failure};

/// Lines shown from each output stream of a failed task.
const LOG_LINES: u64 = 10;
/// Number of instances whose problems are explained. `-o json` has the reasons of all.
const EXPLAINED_MAX: usize = 5;

/// The last lines of failed tasks, by task id.
type Logs = BTreeMap<String, Result<Vec<String>, Failure>>;

pub(super) async fn list(client: &mut Client) -> Result<Listing, Failure> {
    let read = async |client: &mut Client| client.get(routes::list_services()).await;
    let (all, is_stale) = client.read_or_stale(read).await;
    let all = all?;
    let rows = all.services.iter().map(|it| {
        let (image, principal) = (cell(&it.definition.image), cell(&it.principal));
        let reason = human::list(&it.reason);
        row![
            it.name,
            it.shown_state(),
            ready_count(it),
            it.role,
            reason,
            it.revision,
            image,
            principal
        ]
    });
    let columns = "NAME, STATE, READY, ROLE, REASON | REVISION, IMAGE, PRINCIPAL";
    Ok(Listing::new(columns, rows, all.json()["services"].take()).stale_if(is_stale))
}

/// Returns `2/3` if two of three instances are ready.
pub(super) fn ready_count(service: &ServiceStatus) -> String {
    format!("{}/{}", service.ready, service.desired)
}

/// Fetches a service by its name or that of an instance.
pub(super) async fn find(client: &mut Client, name: &str) -> Result<Reply<ServiceStatus>, Failure> {
    let mut service = client.find(routes::get_service(name)).await?;
    if let (None, Some(owner)) = (&service, service_of(name)) {
        service = client.find(routes::get_service(owner)).await?;
        service = service.filter(|service| service.instances.iter().any(|it| it.name == name));
    }
    service.ok_or_else(|| {
        Failure::Refused(format!("no service matches '{name}'; see: holdfast service list"))
    })
}

/// Renders a service with its instances.
pub(super) async fn inspect(
    client: &mut Client,
    output: Output,
    name: &str,
) -> Result<String, Failure> {
    let read = async |client: &mut Client| {
        let service = find(client, name).await?;
        let usage = client.api().service_usage(Some(&service.name)).await;
        let usage = usage.map_err(|it| error::of_call(it, client.masters()))?;
        let logs = logs(client, &service).await;
        let backups = match service.definition.backup {
            Some(_) => backup::statuses(client, &service.name).await?,
            None => Vec::new(),
        };
        Ok((service, usage, logs, backups))
    };
    let (found, is_stale) = Box::pin(client.read_or_stale(read)).await;
    let ((service, usage, logs, backups), mark) = (found?, if is_stale { " (stale)" } else { "" });
    if output.is_data() {
        let mut json = with_logs(&service, service.json(), &logs);
        for (index, instance) in service.instances.iter().enumerate() {
            json["instances"][index]["usage"] =
                json!(usage.iter().find(|it| it.name == instance.name));
            if let Some(status) = backups.iter().find(|it| it.instance == instance.name) {
                json["instances"][index]["backups"] = json!(status);
            }
        }
        if is_stale {
            json["stale"] = json!(true);
        }
        return output.data(&json);
    }
    let definition = &service.definition;
    let resources = json!(definition.resources);
    let resources = resources.as_object().into_iter().flatten();
    let volumes = definition.volumes.iter().map(|it| format!("{} {}", it.name, it.size));
    let kept =
        service.kept_volumes.iter().map(|it| format!("{} on {}", it.id, shorten(&it.agent_id)));
    let fields = [
        ("name", service.name.clone()),
        ("state", format!("{}, {} ready{mark}", service.shown_state(), ready_count(&service))),
        ("reason", human::list(&service.reason)),
        ("role", service.role.clone()),
        ("dns names", dns_names(&service)),
        ("primary", service.shown_primary().unwrap_or_default()),
        ("revision", service.revision.to_string()),
        ("image", cell(&definition.image)),
        ("resources", join(resources.map(|(name, it)| format!("{name} {}", text(it))), ", ")),
        ("volumes", join(volumes, ", ")),
        ("kept volumes", join(kept, ", ")),
        ("proven backup", doctor::proven_backup(&backups, time::now()).unwrap_or_default()),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields: Vec<_> = fields.map(|(name, value)| [name.to_owned(), value]).collect();
    let mut shown = table::render_fields(&fields, Screen::of_output());
    shown = format!("{shown}\n{}", instances(&service, output)?);
    if let Some(table) = activity::usage_table(&usage) {
        shown = format!("{shown}\n{}", table.text(output, Screen::of_output())?);
    }
    let mut problems = problems(&service, &logs);
    problems.extend(service.instances.iter().filter_map(restart_in_place).take(EXPLAINED_MAX));
    let faults = backups.iter().flat_map(|it| doctor::examine_backups(it, &[], time::now()));
    problems.extend(faults.take(EXPLAINED_MAX).map(|it| escape::line(&it.message).to_string()));
    if !problems.is_empty() {
        shown = format!("{shown}\n{}\n", problems.join("\n"));
    }
    Ok(shown)
}

/// Describes the crash of a task that still runs, because its agent has restarted it.
fn restart_in_place(instance: &InstanceStatus) -> Option<String> {
    let exit =
        instance.last_exit.as_ref().filter(|it| Some(&it.task_id) == instance.task_id.as_ref())?;
    let (name, message) = (&instance.name, escape::line(human::translate(&exit.message)));
    Some(format!("{name}: crashed while its agent had no leader, and was restarted: {message}"))
}

/// Lists the DNS names of a service and of its first and last placed instance.
fn dns_names(service: &ServiceStatus) -> String {
    let mut names = service.instances.iter().filter_map(|it| it.dns_name.clone());
    let range = join([names.next(), names.next_back()].into_iter().flatten(), " to ");
    join(service.dns_name.iter().cloned().chain([range]).filter(|it| !it.is_empty()), ", ")
}

/// Renders the table of a service's instances.
pub(super) fn instances(service: &ServiceStatus, output: Output) -> Result<String, Failure> {
    let rows = service.instances.iter().map(|it| {
        let [agent, host, task] = [&it.agent_id, &it.host, &it.task_id].map(cell);
        let [healthy, updated] = [it.healthy, it.up_to_date].map(yes_no);
        let ports = join(it.ports.iter().map(|(name, port)| format!("{name}={port}")), ",");
        row![
            it.name,
            it.shown_state(),
            healthy,
            shorten(&agent),
            host,
            ports,
            updated,
            it.failures,
            task
        ]
    });
    let columns = "INSTANCE, STATE, HEALTHY, AGENT, HOST, PORTS | UPDATED, FAILURES, TASK";
    Listing::new(columns, rows, Value::Null).text(output, Screen::of_output())
}

/// Returns the end of the instance's last task, if it failed and no later one has become healthy.
fn failure(instance: &InstanceStatus) -> Option<&InstanceExit> {
    instance.last_exit.as_ref().filter(|_| !instance.healthy && instance.failures != 0)
}

/// Reads the logs of the first failing instances from their agents; the masters do not have them.
pub(super) async fn logs(client: &mut Client, service: &ServiceStatus) -> Logs {
    let mut logs = Logs::new();
    for exit in service.instances.iter().filter_map(failure).take(EXPLAINED_MAX) {
        logs.insert(exit.task_id.clone(), log(client, &exit.task_id).await);
    }
    logs
}

/// Adds `last_exit.log`, or else `last_exit.log_error`, to the service's JSON.
fn with_logs(service: &ServiceStatus, mut json: Value, logs: &Logs) -> Value {
    for (index, instance) in service.instances.iter().enumerate() {
        let exit = &mut json["instances"][index]["last_exit"];
        match failure(instance).and_then(|it| logs.get(&it.task_id)) {
            Some(Ok(lines)) => exit["log"] = json!(lines),
            Some(Err(failure)) => exit["log_error"] = json!(failure.text()),
            None => {}
        }
    }
    json
}

async fn log(client: &mut Client, task_id: &str) -> Result<Vec<String>, Failure> {
    let mut lines = last_lines(client, task_id, Stream::Stdout, LOG_LINES).await?;
    lines.extend(last_lines(client, task_id, Stream::Stderr, LOG_LINES).await?);
    Ok(lines)
}

/// Explains the instances that are not as they should be, failing ones first, as escaped lines.
pub(super) fn problems(service: &ServiceStatus, logs: &Logs) -> Vec<String> {
    let mut instances: Vec<_> = service.instances.iter().collect();
    instances.retain(|it| it.reason.is_some() || failure(it).is_some());
    instances.sort_by_key(|it| failure(it).is_none());
    let mut lines = Vec::new();
    for instance in instances.iter().take(EXPLAINED_MAX) {
        let reason =
            human::translate(instance.reason.as_deref().unwrap_or(instance.state.as_str()));
        lines.push(format!("{}: {reason}", instance.name));
        if let Some(exit) = failure(instance) {
            let details = last_exit(exit, &reason, logs);
            lines.extend(details.iter().map(|line| format!("{DETAIL_INDENT}{line}")));
        }
    }
    if instances.len() > EXPLAINED_MAX {
        lines.push(format!("and {} more instances; see -o json", instances.len() - EXPLAINED_MAX));
    }
    lines.into_iter().map(escape::line).collect()
}

/// Describes the end of a task. Its message is left out if `reason` already contains it.
fn last_exit(exit: &InstanceExit, reason: &str, logs: &Logs) -> Vec<String> {
    let mut lines = Vec::new();
    let message = human::translate(&exit.message);
    if message.is_empty() || !reason.contains(&message) {
        lines.push(format!("last exit: {} {message}", human::state(&exit.state)));
    }
    match logs.get(&exit.task_id) {
        Some(Ok(log)) => lines.extend(log.iter().map(|line| format!("| {line}"))),
        // A dropped task has never started, so it has no log.
        Some(Err(failure)) if exit.state != "TASK_DROPPED" => {
            lines.push(format!("cannot read its log: {}", failure.text()));
        }
        Some(Err(_)) | None => {}
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::tests::service;
    use super::*;

    #[test]
    fn failing_instances_are_explained_first_and_with_their_log() {
        let instances = json!([{"healthy": true, "failures": 1},
            {"failures": 0, "reason": "needs cpus:9"}, {"failures": 2}]);
        let service = service("degraded", 1, instances);
        let logs = Logs::from([("s-2.2".to_owned(), Ok(vec!["a\x1b[2J".to_owned()]))]);
        let expected = [
            "s-2: backoff",
            "  last exit: failed status 3",
            r"  | a\u001b[2J",
            "s-1: needs cpus 9",
        ];
        assert_eq!(problems(&service, &logs), expected);
    }
}
