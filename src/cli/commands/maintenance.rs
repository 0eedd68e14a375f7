//! `holdfast maintenance schedule|set|status|start|stop`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::mesos::v1::{self, master::call::Type};
use schema::mesos::{MachineId, MaintenanceStatus, Raw, Schedule, Window};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::client::call::{forward, mesos_call};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, cell, join, row, time};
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
fn machine(known: &[Raw<MachineId>], text: &str) -> v1::MachineId {
    let (hostname, ip) = match (known.iter().find(|it| name(it) == text), text.split_once('@')) {
        (Some(known), _) => (known.hostname.as_deref(), known.ip.as_deref()),
        (None, Some((hostname, ip))) => (Some(hostname), Some(ip)),
        (None, None) if text.parse::<std::net::Ipv4Addr>().is_ok() => (None, Some(text)),
        (None, None) => (Some(text), None),
    };
    v1::MachineId { hostname: hostname.map(str::to_owned), ip: ip.map(str::to_owned) }
}

async fn resolve(client: &mut Client, names: &[String]) -> Result<Vec<v1::MachineId>, Failure> {
    let Schedule { windows } = client.get_path(Schedule::PATH).await?;
    let known: Vec<_> = windows.into_iter().flat_map(|it| it.value.machine_ids).collect();
    let found = names.iter().map(|name| machine(&known, name)).map(|it| (it.hostname, it.ip));
    let first = client.recall("machines", Ok(Vec::from_iter(found))).await?;
    Ok(first.into_iter().map(|(hostname, ip)| v1::MachineId { hostname, ip }).collect())
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (call, mutation, done) = match command {
        Command::Schedule(view) => {
            let fetch = async |client: &mut Client| {
                Ok(windows(&client.get_path::<Schedule>(Schedule::PATH).await?.windows))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Status(view) => {
            let fetch = async |client: &mut Client| {
                Ok(machines(&client.get_path(MaintenanceStatus::PATH).await?))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Set(set) => (
            forward(Type::UpdateMaintenanceSchedule, &read(&set)?),
            set.mutation,
            "maintenance schedule set".to_owned(),
        ),
        Command::Start(Machines { machines, yes, mutation }) => {
            mutation.confirm(yes, &format!("Take {} machines down?", machines.len()))?;
            let done = format!("maintenance started on {}", machines.join(", "));
            let machines = resolve(client, &machines).await?;
            (mesos_call!(start_maintenance, StartMaintenance { machines }), mutation, done)
        }
        Command::Stop(Machines { machines, mutation, .. }) => {
            let done = format!("maintenance stopped on {}", machines.join(", "));
            let machines = resolve(client, &machines).await?;
            (mesos_call!(stop_maintenance, StopMaintenance { machines }), mutation, done)
        }
    };
    mutation.send(client, output, call, None, &done).await
}

fn read(set: &Set) -> Result<Value, Failure> {
    let fail = |reason: String| Failure::Usage(format!("{}: {reason}", set.file.display()));
    let schedule = crate::document::read(&set.file).map_err(fail)?;
    proto::json::check_names::<v1::maintenance::Schedule>(&schedule)
        .map_err(|unknown| fail(edge::input::json::describe(&unknown)))?;
    Ok(json!({"schedule": schedule}))
}

pub(super) fn name(machine: &MachineId) -> String {
    join(machine.hostname.iter().chain(&machine.ip).filter(|it| !it.is_empty()).cloned(), "@")
}

pub(super) fn windows(windows: &[Raw<Window>]) -> Listing {
    let rows = windows.iter().map(|window| {
        let when = &window.unavailability;
        let start = when.start.as_ref().map(|it| time::date_of_nanos(it.nanoseconds));
        let length = when.duration.as_ref().map(|it| time::duration(it.nanoseconds));
        vec![join(window.machine_ids.iter().map(|it| name(it)), ", "), cell(&start), cell(&length)]
    });
    Listing::new("MACHINES, START, DURATION", rows, json!(windows))
}

fn machines(status: &Raw<MaintenanceStatus>) -> Listing {
    let draining = status.draining_machines.iter().map(|machine| {
        let responses = machine.statuses.iter().map(|it| {
            format!("{} {}", it.framework_id.as_ref().map_or("", |id| &id.value), it.status)
        });
        row![name(&machine.id), "draining", join(responses, ", ")]
    });
    let down = status.down_machines.iter().map(|machine| row![name(machine), "down", ""]);
    Listing::new("MACHINE, STATE, FRAMEWORKS", draining.chain(down), json!(status))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn names_of_machines() {
        let known = [parsed(json!({"hostname": "10.0.0.9"}))];
        for (text, expected) in [
            ("web1", ["web1", ""]),
            ("10.0.0.1", ["", "10.0.0.1"]),
            ("10.0.0.9", ["10.0.0.9", ""]),
            ("web1@10.0.0.1", ["web1", "10.0.0.1"]),
        ] {
            let machine = machine(&known, text);
            assert_eq!([machine.hostname(), machine.ip()], expected);
        }
        let both = json!({"hostname": "web1", "ip": "10.0.0.1"});
        let status = json!({"draining_machines": [{"id": both, "statuses": [
            {"framework_id": {"value": "c-0001"}, "status": "ACCEPT"}]}],
            "down_machines": [{"ip": "10.0.0.2"}]});
        let rows = machines(&parsed(status)).rows;
        assert_eq!(rows[0], ["web1@10.0.0.1", "draining", "c-0001 ACCEPT"]);
        assert_eq!(rows[1], ["10.0.0.2", "down", ""]);
    }
}
