//! `holdfast explain reservation|volume|offer`: shows the first failing check on each agent.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{agent, framework, reservation, volume};
use crate::cli::client::Client;
use crate::cli::client::error::detail;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, text};
use crate::cli::resource;
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show which agents could make a reservation, and why the others cannot
    #[command(after_help = "Example: holdfast explain reservation --role ads --resources cpus:8")]
    Reservation(Reservation),
    /// Show which agents could create a volume, and why the others cannot
    #[command(after_help = "Example: holdfast explain volume --role ads --id v1 --size 512 \
                            --path data")]
    Volume(Volume),
    /// Show which agents could be offered to a framework, and why the others cannot
    #[command(after_help = "Example: holdfast explain offer 0001")]
    Offer(Offer),
}

/// Flags of `explain reservation`.
#[derive(Debug, Args)]
pub(crate) struct Reservation {
    #[command(flatten)]
    wanted: reservation::ReservationSpec,
    #[command(flatten)]
    place: Scope,
}

/// Flags of `explain volume`.
#[derive(Debug, Args)]
pub(crate) struct Volume {
    #[command(flatten)]
    wanted: volume::VolumeSpec,
    #[command(flatten)]
    place: Scope,
}

/// Flags of `explain offer`.
#[derive(Debug, Args)]
pub(crate) struct Offer {
    /// Framework id, id suffix or name
    framework: String,
    /// Check only this role of the framework
    #[arg(long)]
    role: Option<String>,
    #[command(flatten)]
    place: Scope,
}

/// The agent filter and list flags.
#[derive(Debug, Args)]
struct Scope {
    /// Check only this agent (id, id suffix or hostname)
    #[arg(long)]
    agent: Option<String>,
    #[command(flatten)]
    view: ListFlags,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    command: Command,
) -> Result<(), Failure> {
    let (mut request, scope) = match command {
        Command::Reservation(Reservation { wanted, place: scope }) => {
            let resources = resource::to_json(&wanted.reserved(principal)?)?;
            let reserve = json!({"type": "RESERVE", "reserve": {"resources": resources}});
            (json!({"operations": [reserve]}), scope)
        }
        Command::Volume(Volume { wanted, place: scope }) => {
            let agents = agent::all_detailed(client).await?;
            // The disk may be reserved on any agent.
            (json!({"operations": wanted.operations(&agents, principal)?}), scope)
        }
        Command::Offer(Offer { framework: name, role, place: scope }) => {
            let frameworks = framework::all(client).await?;
            let id = &framework::find(&frameworks, &name)?["id"];
            let mut request = json!({"framework_id": {"value": id}});
            if let Some(role) = role {
                request["role"] = json!(role);
            }
            (request, scope)
        }
    };
    if let Some(name) = &scope.agent {
        let agents = agent::all_detailed(client).await?;
        request["agent_id"] = json!({"value": agent::id(agent::find(&agents, name)?)?});
    }
    let subject =
        if request["framework_id"].is_null() { Subject::Operations } else { Subject::Offers };
    let call = json!({"type": "EXPLAIN", "explain": request});
    let fetch = async |client: &mut Client| {
        let response = client.read_call(&call).await?;
        Ok(list(&response["explain"]["findings"], subject))
    };
    scope.view.show(client, output, fetch).await
}

/// The subject of an explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    Operations,
    /// Offers to a framework, in each of its roles.
    Offers,
}

/// Columns and the keys of a finding that fill them. Only offers have the first.
static COLUMNS: [(&str, &str); 9] = [
    ("ROLE", "role"),
    ("STATE", "agent_state"),
    ("WANTED", "wanted"),
    ("AVAILABLE", "available"),
    ("BLOCKED BY", "blocked_by"),
    ("RESERVED", "reserved"),
    ("HOST", "hostname"),
    ("WHY", "message"),
    ("NEXT", "hint"),
];

fn list(findings: &Value, subject: Subject) -> Listing {
    let columns = match subject {
        Subject::Operations => &COLUMNS[1..],
        Subject::Offers => &COLUMNS[..],
    };
    let rows = findings.as_array().into_iter().flatten().map(|finding| {
        let agent = match &finding["agent_id"]["value"] {
            Value::Null => "all".to_owned(),
            id => text(id),
        };
        let check = finding["check"].as_str().unwrap_or("none");
        let others = columns.iter().map(|(_, key)| detail(&finding[*key]).unwrap_or_default());
        [agent, check.to_owned()].into_iter().chain(others).collect::<Vec<String>>()
    });
    let headers = ["AGENT", "FAILS"].into_iter().chain(columns.iter().map(|(header, _)| *header));
    let json = if findings.is_null() { json!([]) } else { findings.clone() };
    let default_columns = columns.len() - 1;
    Listing { headers: headers.collect(), default_columns, rows: rows.collect(), json }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_as_rows() {
        let findings = json!([
            {"role": "ads", "check": "FRAMEWORK", "message": "m", "hint": "h"},
            {"agent_id": {"value": "c-S0"}, "hostname": "h0", "available": ["cpus:1", "mem:2"]},
        ]);
        let listing = list(&findings, Subject::Offers);
        assert_eq!(listing.headers.len(), listing.rows[0].len());
        assert_eq!(listing.rows[0][..3], ["all", "FRAMEWORK", "ads"]);
        assert_eq!(listing.rows[1][..2], ["c-S0", "none"]);
        assert_eq!(listing.rows[1][5], "cpus 1, mem 2 MB");
        let listing = list(&findings, Subject::Operations);
        assert_eq!(listing.headers.len(), listing.rows[0].len());
        assert_eq!(listing.rows[1][4], "cpus 1, mem 2 MB");
        assert_eq!(list(&Value::Null, Subject::Offers).json, json!([]));
    }
}
