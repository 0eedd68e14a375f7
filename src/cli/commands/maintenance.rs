//! `holdfast maintenance schedule|set|status|start|stop`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, time};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the scheduled maintenance windows
    #[command(after_help = "Example: holdfast maintenance schedule")]
    Schedule(ListFlags),
    /// Replace the whole schedule
    #[command(after_help = "Example: holdfast maintenance set -f schedule.json")]
    Set(Set),
    /// List draining and down machines, with the frameworks' inverse offer responses
    #[command(after_help = "Example: holdfast maintenance status --watch")]
    Status(ListFlags),
    /// Take scheduled machines down; their tasks are lost, their reservations remain
    #[command(after_help = "Example: holdfast maintenance start web1.example.org")]
    Start(Machines),
    /// Bring machines back up and remove them from the schedule
    #[command(after_help = "Example: holdfast maintenance stop web1.example.org")]
    Stop(Machines),
}

/// Flags of `maintenance set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Schedule in Mesos' JSON: {"windows": [{"machine_ids": …, "unavailability": …}]}
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `maintenance start` and `maintenance stop`.
#[derive(Debug, Args)]
pub(crate) struct Machines {
    /// Machines as the schedule names them: HOSTNAME, IP, or HOSTNAME@IP
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Resolves a name to a machine id. The schedule is searched first, because a hostname may look
/// like an IP address.
fn machine(known: &[Value], text: &str) -> Value {
    let is_ip = |text: &str| text.parse::<std::net::Ipv4Addr>().is_ok();
    if let Some(machine) = known.iter().find(|machine| name(machine) == text) {
        return machine.clone();
    }
    match text.split_once('@') {
        Some((hostname, ip)) => json!({"hostname": hostname, "ip": ip}),
        None if is_ip(text) => json!({"ip": text}),
        None => json!({"hostname": text}),
    }
}

/// Every machine of the schedule.
async fn scheduled(client: &mut Client) -> Result<Vec<Value>, Failure> {
    let schedule = client.get("/maintenance/schedule").await?;
    let windows = schedule["windows"].as_array().cloned().unwrap_or_default();
    let machines = |window: &Value| window["machine_ids"].as_array().cloned().unwrap_or_default();
    Ok(windows.iter().flat_map(machines).collect())
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (call, mutation) = match command {
        Command::Schedule(view) => {
            let fetch = async |client: &mut Client| {
                Ok(windows(&client.get("/maintenance/schedule").await?))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Status(view) => {
            let fetch =
                async |client: &mut Client| Ok(machines(&client.get("/maintenance/status").await?));
            return view.show(client, output, fetch).await;
        }
        Command::Set(set) => (update(&set)?, set.mutation),
        Command::Start(args) => {
            if !(args.yes || args.mutation.is_dry_run()) {
                confirm(&format!("Take {} machines down?", args.machines.len()))?;
            }
            let known = scheduled(client).await?;
            let machines = args.machines.iter().map(|text| machine(&known, text));
            let body = json!({"machines": machines.collect::<Vec<_>>()});
            (json!({"type": "START_MAINTENANCE", "start_maintenance": body}), args.mutation)
        }
        Command::Stop(args) => {
            let known = scheduled(client).await?;
            let machines = args.machines.iter().map(|text| machine(&known, text));
            let body = json!({"machines": machines.collect::<Vec<_>>()});
            (json!({"type": "STOP_MAINTENANCE", "stop_maintenance": body}), args.mutation)
        }
    };
    mutation.send(client, output, "/api/v1", &call, None).await
}

fn update(set: &Set) -> Result<Value, Failure> {
    let fail = |reason: String| Failure::Usage(format!("{}: {reason}", set.file.display()));
    let schedule = crate::document::read(&set.file).map_err(fail)?;
    proto::json::check_names::<proto::mesos::v1::maintenance::Schedule>(&schedule)
        .map_err(|unknown| fail(edge::input::json::describe(&unknown)))?;
    let body = json!({"schedule": schedule});
    Ok(json!({"type": "UPDATE_MAINTENANCE_SCHEDULE", "update_maintenance_schedule": body}))
}

pub(super) fn name(machine: &Value) -> String {
    let part = |key: &str| machine[key].as_str().filter(|text| !text.is_empty());
    match (part("hostname"), part("ip")) {
        (Some(hostname), Some(ip)) => format!("{hostname}@{ip}"),
        (Some(one), None) | (None, Some(one)) => one.to_owned(),
        (None, None) => String::new(),
    }
}

pub(super) fn windows(schedule: &Value) -> Listing {
    let windows = schedule["windows"].as_array().map_or(&[][..], Vec::as_slice);
    let mut rows = Vec::new();
    for window in windows {
        let machines = window["machine_ids"].as_array().into_iter().flatten();
        let unavailability = &window["unavailability"];
        rows.push(vec![
            machines.map(name).collect::<Vec<_>>().join(", "),
            unavailability["start"]["nanoseconds"]
                .as_i64()
                .map(time::date_of_nanos)
                .unwrap_or_default(),
            unavailability["duration"]["nanoseconds"]
                .as_i64()
                .map(time::duration)
                .unwrap_or_default(),
        ]);
    }
    let headers = vec!["MACHINES", "START", "DURATION"];
    Listing { headers, default_columns: 3, rows, json: json!(windows) }
}

fn machines(status: &Value) -> Listing {
    let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
    let mut rows = Vec::new();
    for draining in list("draining_machines") {
        let statuses = draining["statuses"].as_array().into_iter().flatten();
        let responses = statuses.map(|status| {
            let framework = status["framework_id"]["value"].as_str().unwrap_or_default();
            format!("{framework} {}", status["status"].as_str().unwrap_or_default())
        });
        let responses = responses.collect::<Vec<_>>().join(", ");
        rows.push(vec![name(&draining["id"]), "draining".to_owned(), responses]);
    }
    for down in list("down_machines") {
        rows.push(vec![name(&down), "down".to_owned(), String::new()]);
    }
    let headers = vec!["MACHINE", "STATE", "FRAMEWORKS"];
    Listing { headers, default_columns: 3, rows, json: status.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_machines() {
        assert_eq!(machine(&[], "web1"), json!({"hostname": "web1"}));
        assert_eq!(machine(&[], "10.0.0.1"), json!({"ip": "10.0.0.1"}));
        let ip_like_host = json!({"hostname": "10.0.0.1"});
        assert_eq!(machine(std::slice::from_ref(&ip_like_host), "10.0.0.1"), ip_like_host);
        let both = machine(&[], "web1@10.0.0.1");
        assert_eq!(name(&both), "web1@10.0.0.1");
        let status = json!({"draining_machines": [{"id": both, "statuses": [
            {"framework_id": {"value": "c-0001"}, "status": "ACCEPT"}]}],
            "down_machines": [{"ip": "10.0.0.2"}]});
        let rows = machines(&status).rows;
        assert_eq!(rows[0], ["web1@10.0.0.1", "draining", "c-0001 ACCEPT"]);
        assert_eq!(rows[1], ["10.0.0.2", "down", ""]);
    }
}
