//! `holdfast agent list|inspect`.
//!
//! - `drain.rs`: starts, follows and cancels drains
//! - `lifecycle.rs`: deactivate, reactivate, gone and set-principal
//! - `reconcile.rs`: resolves differences between an agent's disk and the masters' state

mod drain;
mod lifecycle;
mod reconcile;

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, Screen, print_data, table, text, time};
use crate::cli::resource;
use crate::cli::selection::Fields;
use crate::exit::Failure;

use self::reconcile::Reconcile;
pub(crate) use crate::cli::resolve::agent::{PATH, all, find, id};

/// Subcommands that make `holdfast agent` an operator command rather than the agent process.
pub(crate) const SUBCOMMANDS: [&str; 8] =
    ["list", "inspect", "drain", "deactivate", "reactivate", "gone", "reconcile", "set-principal"];

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the agents
    #[command(after_help = "Example: holdfast agent list --field presence=UNREACHABLE")]
    List {
        /// List agents that were marked gone instead
        #[arg(long)]
        gone: bool,
        #[command(flatten)]
        fields: Fields,
        #[command(flatten)]
        view: ListFlags,
    },
    /// Show one agent with its resources
    #[command(after_help = "Example: holdfast agent inspect S0")]
    Inspect {
        /// Agent id, id suffix (such as S0) or hostname
        agent: String,
    },
    /// Deactivate an agent and kill its tasks; its reservations and volumes remain
    #[command(after_help = "Example: holdfast agent drain S0 --wait")]
    Drain(drain::Drain),
    /// Stop offering an agent's resources; its tasks keep running
    #[command(after_help = "Example: holdfast agent deactivate S0")]
    Deactivate(lifecycle::Change),
    /// Resume offers for a deactivated or drained agent
    #[command(after_help = "Example: holdfast agent reactivate S0")]
    Reactivate(lifecycle::Change),
    /// Permanently remove an agent, with its tasks, reservations and volumes
    #[command(after_help = "Example: holdfast agent gone S0 --dry-run")]
    Gone(lifecycle::Gone),
    #[command(after_help = "Example: holdfast agent reconcile S0 --keep")]
    Reconcile(Reconcile),
    /// Bind an agent to another principal, the only one that may register it from then on
    #[command(after_help = "Example: holdfast agent set-principal S0 rack-2")]
    SetPrincipal(lifecycle::SetPrincipal),
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List { gone: true, fields, view } => {
            let path = fields.path(client, "/api/v1/agents?gone=true").await?;
            let fetch = async |client: &mut Client| Ok(list_gone(client.list(&path).await?));
            view.show(client, output, fetch).await
        }
        Command::List { gone: false, fields, view } => {
            let path = fields.path(client, PATH).await?;
            let fetch = async |client: &mut Client| list(&list_detailed(client, &path).await?);
            view.show(client, output, fetch).await
        }
        Command::Inspect { agent } => {
            let agents = all_detailed(client).await?;
            inspect(client, find(&agents, &agent)?, output).await
        }
        Command::Reconcile(reconcile) => {
            let slaves = all(client).await?;
            let agent = id(find(&slaves, reconcile.agent())?)?;
            reconcile.run(client, output, agent).await
        }
        Command::SetPrincipal(command) => lifecycle::set_principal(client, output, command).await,
        Command::Drain(drain) => drain.run(client, output).await,
        Command::Deactivate(change) => lifecycle::deactivate(client, output, change).await,
        Command::Reactivate(change) => lifecycle::reactivate(client, output, change).await,
        Command::Gone(gone) => lifecycle::gone(client, output, gone).await,
    }
}

/// Returns the registry entries of all agents, connected or not.
async fn registry_entries(client: &mut Client) -> Result<Vec<Value>, Failure> {
    client.list(PATH).await
}

/// Returns all agents in the registry, with their resources.
pub(super) async fn all_detailed(client: &mut Client) -> Result<Vec<Value>, Failure> {
    list_detailed(client, PATH).await
}

/// Returns the agents listed at `path`, each merged with its `/slaves` entry.
async fn list_detailed(client: &mut Client, path: &str) -> Result<Vec<Value>, Failure> {
    let known = all(client).await?.into_iter().map(|agent| (text(&agent["id"]), agent));
    let mut known: BTreeMap<String, Value> = known.collect();
    let mut agents = Vec::new();
    for entry in client.list(path).await? {
        let mut agent = known.remove(&text(&entry["id"])).unwrap_or_else(|| {
            let pid = format!("slave(1)@{}", text(&entry["address"]));
            json!({"id": entry["id"], "hostname": entry["hostname"], "pid": pid})
        });
        for key in REGISTRY_FIELDS {
            agent[key] = entry[key].clone();
        }
        agent["state"] = json!(state(&entry));
        agents.push(agent);
    }
    Ok(agents)
}

/// Registry fields that are copied into an agent's `/slaves` entry.
const REGISTRY_FIELDS: [&str; 6] =
    ["presence", "unreachable_in", "absent_since", "activation", "drain", "status"];

/// Summarizes an agent's sync status, activation and presence.
fn state(entry: &Value) -> String {
    let presence = match entry["presence"].as_str() {
        Some("UNREACHABLE") => Some("unreachable"),
        Some("UNREGISTERED") => Some("unregistered"),
        Some("HERE") if entry["connected"] == true => None,
        _ => Some("away"),
    };
    let activation = match entry["activation"].as_str() {
        Some(activation) if activation != "ACTIVE" => Some(activation.to_lowercase()),
        _ => None,
    };
    let status = text(&entry["status"]).to_lowercase();
    let sync_status = ["diverged", "regressed"].into_iter().find(|word| status.starts_with(word));
    let words: Vec<&str> =
        [sync_status, activation.as_deref(), presence].into_iter().flatten().collect();
    if words.is_empty() { "active".to_owned() } else { words.join(", ") }
}

/// Returns the agent's address.
pub(crate) fn address(agent: &Value) -> &str {
    agent["pid"].as_str().and_then(|pid| pid.rsplit_once('@')).map_or("", |(_, address)| address)
}

fn list(agents: &[Value]) -> Result<Listing, Failure> {
    let mut rows = Vec::new();
    for agent in agents {
        let version = agent["resource_version"].as_u64();
        let reserved = resource::reserved(agent)?;
        let volumes = reserved.iter().filter(|held| held.volume_id.is_some()).count();
        rows.push(vec![
            id(agent)?.to_owned(),
            agent["state"].as_str().unwrap_or_default().to_owned(),
            address(agent).to_owned(),
            resource::summary(&agent["resources"]),
            volumes.to_string(),
            resource::summary(&agent["unreserved_resources"]),
            version.map(|version| version.to_string()).unwrap_or_default(),
            agent["hostname"].as_str().unwrap_or_default().to_owned(),
        ]);
    }
    let headers =
        ["ID", "STATE", "ADDRESS", "RESOURCES", "VOLUMES", "UNRESERVED", "VERSION", "HOST"];
    Ok(Listing { headers: headers.to_vec(), default_columns: 5, rows, json: json!(agents) })
}

async fn inspect(client: &mut Client, agent: &Value, output: Output) -> Result<(), Failure> {
    let id = id(agent)?;
    let entry = client.get(&format!("/api/v1/agents/{id}")).await?;
    if output.is_data() {
        let mut agent = agent.clone();
        for key in ["status", "discrepancy", "unavailable", "principal"] {
            agent[key] = entry[key].clone();
        }
        return print_data(output, &agent);
    }
    let mut fields = vec![
        ["id".to_owned(), id.to_owned()],
        ["state".to_owned(), agent["state"].as_str().unwrap_or_default().to_owned()],
    ];
    fields.extend(entry["principal"].as_str().map(|it| ["principal".to_owned(), it.to_owned()]));
    fields.extend(absence(agent));
    fields.extend([
        ["address".to_owned(), address(agent).to_owned()],
        ["host".to_owned(), agent["hostname"].as_str().unwrap_or_default().to_owned()],
        ["total".to_owned(), resource::summary(&agent["resources"])],
        ["unreserved".to_owned(), resource::summary(&agent["unreserved_resources"])],
    ]);
    for reserved in resource::reserved(agent)? {
        fields.push([format!("reserved for {}", reserved.role), reserved.text]);
    }
    for json in entry["unavailable"].as_array().into_iter().flatten() {
        let text = format!("{}; see the agent's own /state for why", resource::read(json)?.human());
        fields.push(["unavailable".to_owned(), text]);
    }
    let fields = table::render_fields(&fields, Screen::of_output());
    match &entry["discrepancy"] {
        Value::Null => crate::cli::print(&fields),
        discrepancy => crate::cli::print(&format!("{fields}{}", reconcile::text(discrepancy)?)),
    }
}

/// Returns the `inspect` rows for the unreachable timeout, absence and drain settings.
fn absence(agent: &Value) -> Vec<[String; 2]> {
    let mut fields = Vec::new();
    if let Some(seconds) = agent["unreachable_in"].as_f64() {
        fields.push(["unreachable".to_owned(), format!("in {seconds:.0} s, unless it comes back")]);
    }
    if agent["absent_since"].is_number() {
        fields.push(["absent since".to_owned(), time::date(&agent["absent_since"])]);
    }
    let drain = &agent["drain"];
    if drain.is_object() {
        let grace = drain["max_grace_secs"].as_f64();
        let grace = grace.map_or("per task policy".to_owned(), |secs| format!("{secs} s"));
        let then = if drain["mark_gone"] == true { ", then gone" } else { "" };
        fields.push(["drain".to_owned(), format!("grace {grace}{then}")]);
    }
    fields
}

fn list_gone(gone: Vec<Value>) -> Listing {
    let rows = gone.iter().map(|agent| {
        let reserved = agent["held"].as_array().map_or(0, Vec::len);
        vec![
            text(&agent["id"]),
            text(&agent["hostname"]),
            text(&agent["address"]),
            time::date(&agent["absent_since"]),
            reserved.to_string(),
            text(&agent["checkpoint_id"]),
        ]
    });
    let headers = ["ID", "HOST", "ADDRESS", "SINCE", "HELD", "CHECKPOINT"];
    let rows = rows.collect();
    Listing { headers: headers.to_vec(), default_columns: 5, rows, json: Value::Array(gone) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_summaries() {
        let summary = |presence: &str, connected: bool, activation: &str| {
            let connected = json!(connected);
            state(&json!({
                "presence": presence, "connected": connected, "activation": activation}))
        };
        assert_eq!(summary("HERE", true, "ACTIVE"), "active");
        assert_eq!(summary("HERE", false, "ACTIVE"), "away");
        assert_eq!(summary("AWAY", false, "DRAINING"), "draining, away");
        assert_eq!(summary("UNREACHABLE", false, "ACTIVE"), "unreachable");
        assert_eq!(summary("UNREGISTERED", false, "DRAINED"), "drained, unregistered");
        assert_eq!(summary("HERE", true, "DEACTIVATED"), "deactivated");
    }

    #[test]
    fn names_of_agents() {
        let agents = [
            json!({"id": "c1-S1", "hostname": "a"}),
            json!({"id": "c1-S11", "hostname": "b"}),
            json!({"id": "c1-S2", "hostname": "b"}),
        ];
        let found =
            |name| find(&agents, name).map(|agent| agent["id"].as_str().unwrap().to_owned());
        assert_eq!(found("c1-S1").unwrap(), "c1-S1");
        assert_eq!(found("S1").unwrap(), "c1-S1");
        assert_eq!(found("a").unwrap(), "c1-S1");
        assert!(matches!(found("b"), Err(Failure::Usage(_))));
        assert!(matches!(found("1"), Err(Failure::Refused(_))));
    }
}
