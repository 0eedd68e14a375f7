//! `holdfast explain reservation|volume|offer`: shows the first failing check on each agent.

use clap::{Args, Subcommand};
use client::Reply;
use schema::{Explain, ExplainResponse, Finding, Operation, OperatorCall, routes};
use serde_json::{Value, json};

use super::{agent, framework, reservation, volume};
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, cell, human, row};
use crate::cli::{resolve, resource};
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
    let mut request = Explain::default();
    let scope = match command {
        Command::Reservation(Reservation { wanted, place }) => {
            let resources: Vec<_> =
                wanted.reserved(principal)?.iter().map(resource::to_schema).collect();
            request.operations.push(Operation::reserve(resources));
            place
        }
        Command::Volume(Volume { wanted, place }) => {
            // The disk may be reserved on any agent.
            let (_, agents) = agent::with_resources(client, routes::list_agents()).await?;
            request.operations = wanted.plan(&agents, principal)?.operations();
            place
        }
        Command::Offer(Offer { framework: name, role, place }) => {
            request.framework_id = Some(framework::id(client, &name).await?.as_str().into());
            request.role = role;
            place
        }
    };
    if let Some(name) = &scope.agent {
        request.agent_id = Some(resolve::agent::entry(client, name).await?.id.as_str().into());
    }
    let fetch = async |client: &mut Client| {
        let response = ask(client, request.clone()).await?;
        let json = response.json()["explain"]["findings"].take();
        Ok(list(&response.explain.findings, json, request.framework_id.is_some()))
    };
    scope.view.show(client, output, fetch).await
}

pub(super) async fn ask(
    client: &mut Client,
    explain: Explain,
) -> Result<Reply<ExplainResponse>, Failure> {
    client.get(routes::operator_call(&OperatorCall::Explain { explain }).returning()).await
}

/// Joins a list, and cuts it to the width of a cell. `-o json` has all of it.
fn abridged(texts: &[String]) -> String {
    const CHARS_MAX: usize = 100;
    let text = human::list(texts);
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}… (see -o json)", &text[..end]),
        None => text,
    }
}

/// Lists findings. Only those about offers have a role.
fn list(findings: &[Finding], json: Value, has_roles: bool) -> Listing {
    let rows = findings.iter().map(|it| {
        let agent = it.agent_id.as_ref().map_or("all", |id| &id.value);
        let mut row = row![agent, it.check.as_deref().unwrap_or("none")];
        row.extend(has_roles.then(|| cell(&it.role)));
        let lists = [&it.agent_state, &it.wanted, &it.available, &it.blocked_by, &it.reserved];
        row.extend(lists.map(|it| abridged(it)));
        row.extend([&it.hostname, &it.message, &it.hint].map(human::list));
        row
    });
    let columns = if has_roles {
        "AGENT, FAILS, ROLE, STATE, WANTED, AVAILABLE, BLOCKED BY, RESERVED | HOST, WHY, NEXT"
    } else {
        "AGENT, FAILS, STATE, WANTED, AVAILABLE, BLOCKED BY, RESERVED | HOST, WHY, NEXT"
    };
    Listing::new(columns, rows, if json.is_null() { json!([]) } else { json })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn findings_as_rows() {
        let findings: Vec<Finding> = parsed(json!([
            {"role": "ads", "check": "FRAMEWORK", "message": "m", "hint": "h"},
            {"agent_id": {"value": "c-S0"}, "hostname": "h0", "available": ["cpus:1", "mem:2"]},
        ]));
        let listing = list(&findings, Value::Null, true);
        assert_eq!(listing.headers.len(), listing.rows[0].len());
        assert_eq!(listing.rows[0][..3], ["all", "FRAMEWORK", "ads"]);
        assert_eq!(listing.rows[1][..2], ["c-S0", "none"]);
        assert_eq!(listing.rows[1][5], "cpus 1, mem 2 MiB");
        let listing = list(&findings, Value::Null, false);
        assert_eq!(listing.headers.len(), listing.rows[0].len());
        assert_eq!(listing.rows[1][4], "cpus 1, mem 2 MiB");
        assert_eq!(list(&[], Value::Null, true).json, json!([]));
        assert_eq!(abridged(&["é".repeat(101)]), "é".repeat(100) + "… (see -o json)");
    }
}
