//! `holdfast status`: every master, whether they agree, and a summary of the agents.

use serde_json::{Value, json};

use super::agent;
use crate::cli::client::Client;
use crate::cli::listing::Listing;
use crate::cli::output::{Output, Screen, print};
use crate::cli::resource;
use crate::cli::watch::Watch;
use crate::exit::Failure;

/// A master's address, and its status or the error of the query.
type ServerStatus = (String, Result<Value, String>);

/// Runs the command.
pub(crate) async fn run(client: &mut Client, output: Output, watch: &Watch) -> Result<(), Failure> {
    let fetch = async |client: &mut Client| {
        let servers = all(client).await;
        let agents = if is_leaderless(&servers) {
            Err(Failure::NoLeader("no master knows a leader".to_owned()))
        } else {
            agent::all(client).await
        };
        match agents {
            Ok(agents) => text(output, &servers, Some(counts(&agents)?)),
            // Print the masters before the error, since their state explains it.
            Err(failure) => print(&text(output, &servers, None)?).and(Err(failure)),
        }
    };
    watch.show(client, fetch).await
}

/// Whether some masters answer, and none of them knows a leader.
fn is_leaderless(servers: &[ServerStatus]) -> bool {
    responses(servers).next().is_some()
        && responses(servers).all(|server| server["leader"].is_null())
}

fn responses(servers: &[ServerStatus]) -> impl Iterator<Item = &Value> {
    servers.iter().filter_map(|(_, status)| status.as_ref().ok())
}

fn text(
    output: Output,
    servers: &[ServerStatus],
    counts: Option<Value>,
) -> Result<String, Failure> {
    if output.is_data() {
        return output.data(&json!({"servers": json(servers), "agents": counts}));
    }
    let masters = list(servers).text(output, Screen::of_output())?;
    let Some(counts) = counts else { return Ok(masters) };
    Ok(format!(
        "{masters}\n{} agents ({} active), {} roles with reservations, {} volumes\n",
        counts["total"], counts["active"], counts["roles"], counts["volumes"]
    ))
}

const HEADERS: [&str; 6] = ["ID", "ROLE", "ADDRESS", "TERM", "APPLIED", "DIGEST"];

/// The masters alone: `holdfast server status`.
pub(crate) fn list(servers: &[ServerStatus]) -> Listing {
    let (headers, json) = (HEADERS.to_vec(), json(servers));
    Listing { headers, default_columns: HEADERS.len(), rows: rows(servers), json }
}

/// Queries the configured masters and the members that they report.
pub(crate) async fn all(client: &mut Client) -> Vec<ServerStatus> {
    let mut servers = Vec::new();
    for index in 0.. {
        let Some(address) = client.masters().get(index).cloned() else { break };
        // A master may be configured under a name other than its advertised address.
        if responses(&servers).any(|server| server["advertise"] == *address) {
            continue;
        }
        let status = client.get_at(&address, "/api/v1/server").await;
        if let Ok(server) = &status {
            client.add_members(&server["members"]);
            client.add_members(&json!([server["leader"]]));
        }
        servers.push((address, status));
    }
    servers
}

fn json(servers: &[ServerStatus]) -> Value {
    let servers = servers.iter().map(|(address, status)| match status {
        Ok(server) => json!({"address": address, "server": server}),
        Err(error) => json!({"address": address, "error": error}),
    });
    servers.collect()
}

fn rows(servers: &[ServerStatus]) -> Vec<Vec<String>> {
    servers.iter().map(|(address, status)| row(address, status)).collect()
}

fn row(address: &str, status: &Result<Value, String>) -> Vec<String> {
    match status {
        Ok(server) => {
            let digest = server["digest"]["sha256"].as_str().unwrap_or_default();
            vec![
                server["id"].to_string(),
                server["role"].as_str().unwrap_or_default().to_owned(),
                address.to_owned(),
                server["term"].to_string(),
                server["applied"].to_string(),
                if server["quarantine"].is_object() {
                    "(diverged, rebuilding)".to_owned()
                } else {
                    digest.chars().take(12).collect()
                },
            ]
        }
        Err(error) => {
            let role = format!("({error})");
            vec![
                String::new(),
                role,
                address.to_owned(),
                String::new(),
                String::new(),
                String::new(),
            ]
        }
    }
}

fn counts(agents: &[Value]) -> Result<Value, Failure> {
    let mut roles = std::collections::BTreeSet::new();
    let mut volumes = 0;
    for agent in agents {
        for reserved in resource::reserved(agent)? {
            volumes += usize::from(reserved.volume_id.is_some());
            roles.insert(reserved.role);
        }
    }
    let active = agents.iter().filter(|agent| agent["state"] == "active").count();
    Ok(json!({"total": agents.len(), "active": active, "roles": roles.len(), "volumes": volumes}))
}
