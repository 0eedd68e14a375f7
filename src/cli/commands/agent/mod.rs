//! `holdfast agent list|inspect`.
//!
//! - `disks.rs`: adopt and release-disk
//! - `drain.rs`: starts, follows and cancels drains
//! - `lifecycle.rs`: deactivate, reactivate, gone and set-principal
//! - `reconcile.rs`: resolves differences between an agent's disk and the masters' state

mod disks;
mod drain;
mod lifecycle;
mod reconcile;

use std::collections::BTreeMap;

use clap::Subcommand;
use edge::version::Release;
use proto::convert::render::Summary;
use schema::mesos::{Raw, Slave};
use schema::routes::{self, Endpoint};
use schema::{Agent, AgentActivation, AgentPresence, GoneAgent, WithAbsence};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::client::call::{agent_id, mesos_call};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, Screen, cell, human, print, print_data, row, table, time};
use crate::cli::resolve::agent::{address, all, entry, find};
use crate::cli::resource;
use crate::cli::selection::{Fields, Labels};
use crate::exit::Failure;

use self::reconcile::Reconcile;

/// Subcommands that make `holdfast agent` an operator command rather than the agent process.
pub(crate) const SUBCOMMANDS: [&str; 11] = [
    "list",
    "inspect",
    "wait",
    "drain",
    "deactivate",
    "reactivate",
    "gone",
    "reconcile",
    "set-principal",
    "adopt",
    "release-disk",
];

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
        /// Agent (id, id suffix or hostname)
        agent: String,
    },
    /// Wait until an agent is connected, as after a restart
    #[command(after_help = "Example: holdfast agent wait S0 --ready")]
    Wait(super::wait::agent::Wait),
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
    /// Take back an agent that was marked gone, with its volumes
    #[command(after_help = "Example: holdfast agent adopt S0")]
    Adopt(disks::Adopt),
    /// Let this host's agent use a disk that was emptied or was another agent's
    #[command(after_help = "Example: holdfast agent release-disk /mnt/data")]
    ReleaseDisk {
        /// The root of the disk, as in the agent's --resources
        root: std::path::PathBuf,
    },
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
            let gone = routes::list_agents().flag(schema::filters::GONE, true).returning();
            let gone = fields.filter(client, gone, &Labels::default()).await?;
            let cells = |it: &GoneAgent| {
                let since = time::date(it.absent_since);
                row![it.id, it.hostname, it.address, since, it.held.len(), it.checkpoint_id]
            };
            let columns = "ID, HOST, ADDRESS, SINCE, HELD | CHECKPOINT";
            view.show_list(client, output, gone, columns, cells).await
        }
        Command::List { gone: false, fields, view } => {
            let agents = fields.filter(client, routes::list_agents(), &Labels::default()).await?;
            view.show(client, output, async |client| list(client, agents.clone()).await).await
        }
        Command::Inspect { agent } => inspect(client, &agent, output).await,
        Command::Wait(flags) => Box::pin(flags.run(client, output)).await,
        Command::Reconcile(reconcile) => {
            let slaves = all(client).await?;
            reconcile.run(client, output, &find(&slaves, &reconcile.agent)?.id).await
        }
        Command::SetPrincipal(command) => lifecycle::set_principal(client, output, command).await,
        Command::Drain(drain) => drain.run(client, output).await,
        Command::Deactivate(change) => {
            let Agent { id, activation, .. } = entry(client, &change.agent).await?;
            let call = mesos_call!(deactivate_agent, DeactivateAgent { agent_id: agent_id(&id) });
            let changed = activation == AgentActivation::Active;
            change.execute(client, output, call, &id, ("deactivated", changed)).await
        }
        Command::Reactivate(change) => {
            let id = entry(client, &change.agent).await?.id;
            let call = mesos_call!(reactivate_agent, ReactivateAgent { agent_id: agent_id(&id) });
            change.execute(client, output, call, &id, ("active", true)).await
        }
        Command::Adopt(adopt) => adopt.run(client, output).await,
        Command::ReleaseDisk { root } => disks::release(&root, output),
        Command::Gone(gone) => gone.run(client, output).await,
    }
}

/// Returns the listed entries of the registry, each with its entry in `/slaves`. Only that has the
/// released keys of `-o json`, and totals that include the roles which the caller may not view.
pub(super) async fn with_resources(
    client: &mut Client,
    list: Endpoint<Vec<Agent>>,
) -> Result<(Vec<WithAbsence<Agent>>, Vec<Raw<Slave>>), Failure> {
    let slaves = all(client).await?.into_iter();
    let mut slaves: BTreeMap<_, _> = slaves.map(|it| (it.id.clone(), it)).collect();
    let merge = |(entry, json): (WithAbsence<Agent>, Value)| -> Result<_, Failure> {
        let mut slave = slaves.remove(&entry.id).map_or_else(|| as_slave(&entry), Ok)?;
        for key in ["presence", "unreachable_in", "absent_since", "activation", "drain", "status"] {
            slave.json[key] = json[key].clone();
        }
        for key in ["absence", "release"] {
            slave.json[key] = json[key].clone();
        }
        slave.json["state"] = json!(state(&entry));
        Ok((entry, slave))
    };
    let entries = client.list(list.returning::<Vec<WithAbsence<Agent>>>()).await?.entries();
    entries.into_iter().map(merge).collect()
}

/// Builds the entry that `/slaves` lacks for an agent that has unregistered, as in maintenance.
fn as_slave(entry: &Agent) -> Result<Raw<Slave>, Failure> {
    let total = entry.total.iter().map(resource::read).collect::<Result<Vec<_>, _>>()?;
    let mut reserved: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (parsed, sent) in total.iter().zip(&entry.total) {
        if let Some(role) = parsed.reservation_role() {
            reserved.entry(role.as_str()).or_default().push(sent);
        }
    }
    let unreserved = Summary::of(total.iter().filter(|it| !it.is_reserved()));
    let json = json!({
        "id": entry.id, "hostname": entry.hostname, "pid": format!("slave(1)@{}", entry.address),
        "active": false, "resource_version": entry.resource_version,
        "resources": Summary::of(&total), "unreserved_resources": unreserved,
        "reserved_resources_full": reserved,
    });
    Ok(serde_json::from_value(json).expect("each key has the type of its field"))
}

/// Summarizes an agent's sync status, activation and presence.
fn state(entry: &Agent) -> String {
    let presence = match entry.presence {
        AgentPresence::Unreachable => Some("unreachable"),
        AgentPresence::Unregistered => Some("unregistered"),
        AgentPresence::Here if entry.connected => None,
        _ => Some("away"),
    };
    let is_active = entry.activation == AgentActivation::Active;
    let activation = (!is_active).then(|| entry.activation.as_str().to_lowercase());
    let status = entry.status.to_lowercase();
    let sync_status = ["diverged", "regressed"].into_iter().find(|word| status.starts_with(word));
    let words: Vec<&str> =
        [sync_status, activation.as_deref(), presence].into_iter().flatten().collect();
    if words.is_empty() { "active".to_owned() } else { words.join(", ") }
}

async fn list(client: &mut Client, agents: Endpoint<Vec<Agent>>) -> Result<Listing, Failure> {
    let read = async |client: &mut Client| with_resources(client, agents.clone()).await;
    let (found, is_stale) = Box::pin(client.read_or_stale(read)).await;
    let (mut entries, mut slaves) = found?;
    // Only a leader has sessions, so a stale state follows the recorded presence.
    for (entry, slave) in entries.iter_mut().zip(&mut slaves).filter(|_| is_stale) {
        entry.base.connected = true;
        slave.json["state"] = json!(state(entry));
    }
    let rows = entries.iter().zip(&slaves).map(|(entry, it)| {
        let volumes = resource::count_volumes(&entry.total);
        let absence = cell(&entry.absence.as_ref().map(|it| it.describe(time::now())));
        let [total, unreserved] = [&it.resources, &it.unreserved_resources].map(resource::summary);
        let version = cell(&it.resource_version);
        row![
            it.id,
            state(entry),
            address(it),
            total,
            volumes,
            absence,
            unreserved,
            version,
            it.hostname,
            release(it).unwrap_or_default()
        ]
    });
    let columns =
        "ID, STATE, ADDRESS, RESOURCES, VOLUMES, ABSENCE | UNRESERVED, VERSION, HOST, RELEASE";
    let mut listing = Listing::new(columns, rows, json!(slaves));
    // The releases take room only during an upgrade.
    if slaves.iter().filter_map(release).any(|it| Release::of(it) != Some(Release::own())) {
        let first_hidden = listing.default_columns;
        listing.headers[first_hidden..].rotate_right(1);
        listing.rows.iter_mut().for_each(|row| row[first_hidden..].rotate_right(1));
        listing.default_columns += 1;
    }
    Ok(listing.stale_if(is_stale))
}

fn release(agent: &Raw<Slave>) -> Option<&str> {
    agent.json["release"].as_str()
}

async fn inspect(client: &mut Client, name: &str, output: Output) -> Result<(), Failure> {
    let (_, slaves) = with_resources(client, routes::list_agents()).await?;
    let agent = find(&slaves, name)?;
    let entry = client.get(routes::get_agent(&agent.id).returning::<WithAbsence<Agent>>()).await?;
    if output.is_data() {
        let (mut data, mut entry) = (agent.json.clone(), entry.json());
        for key in ["status", "discrepancy", "unavailable", "principal"] {
            data[key] = entry[key].take();
        }
        return print_data(output, &data);
    }
    let drain = entry.drain.as_ref().map(|drain| {
        let grace = drain.max_grace_secs.map_or("per task policy".into(), |it| format!("{it} s"));
        format!("grace {grace}{}", if drain.mark_gone { ", then gone" } else { "" })
    });
    let since = entry.absence.as_ref().map(|it| it.since).or(entry.absent_since);
    let fields = [
        ("id", Some(agent.id.clone())),
        ("state", Some(state(&entry))),
        ("absence", entry.absence.as_ref().map(|it| it.describe(time::now()))),
        ("principal", entry.principal.clone()),
        ("unreachable", entry.unreachable_in.map(|s| format!("in {s:.0} s, unless it comes back"))),
        ("absent since", since.map(time::date)),
        ("drain", drain),
        ("address", Some(address(agent).to_owned())),
        ("host", Some(agent.hostname.clone())),
        ("release", release(agent).map(str::to_owned)),
        ("total", Some(resource::summary(&agent.resources))),
        ("unreserved", Some(resource::summary(&agent.unreserved_resources))),
    ];
    let mut fields: Vec<_> =
        fields.into_iter().filter_map(|(name, value)| Some([name.to_owned(), value?])).collect();
    for held in resource::reserved(agent)? {
        let name = format!("reserved for {}", cell(&held.reservation_role()));
        fields.push([name, human::describe(&held.to_unreserved())]);
    }
    for volume in entry.unavailable.iter().map(resource::describe) {
        let text = format!("{volume}; see the agent's own /state for why");
        fields.push(["unavailable".to_owned(), text]);
    }
    print(&table::render_fields(&fields, Screen::of_output()))?;
    entry.discrepancy.iter().try_for_each(|it| print(&reconcile::text(it, &[])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn state_summaries() {
        let summary = |presence: &str, connected: bool, activation: &str| {
            state(&parsed(json!({
                "presence": presence, "connected": connected, "activation": activation,
                "id": "", "checkpoint_id": "", "hostname": "", "address": "", "version": "",
                "status": "", "tasks": 0, "resource_version": 0, "confirmed_seq": 0,
                "last_seq": 0, "pending": 0, "unavailable": [], "total": []})))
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
        ]
        .map(parsed);
        let found = |name| find(&agents, name).map(|agent| agent.id.clone());
        assert_eq!(found("c1-S1").unwrap(), "c1-S1");
        assert_eq!(found("S1").unwrap(), "c1-S1");
        assert_eq!(found("a").unwrap(), "c1-S1");
        assert!(matches!(found("b"), Err(Failure::Usage(_))));
        assert!(matches!(found("1"), Err(Failure::Refused(_))));
    }
}
