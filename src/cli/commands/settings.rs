//! `holdfast settings set|unset|list`.

use std::time::Duration;

use clap::{ArgGroup, Subcommand};
use edge::settings::CHECKPOINTED;
use futures::future::join_all;
use schema::{ChangeSettings, MasterSettings, SharedSettings, build, routes};
use serde_json::json;

use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, show_dry_run, verdict};
use crate::cli::output::{Output, print, print_data, row};
use crate::exit::Failure;
use crate::flags::overlay::parse_flags;
use crate::flags::shared::Kind;

/// The longest wait for a master to store the settings.
const STORE_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set flags for all masters or agents, from their next start
    #[command(after_help = "Example: holdfast settings set --agent-flag gc-delay=2days")]
    #[command(group = any_flag())]
    Set {
        /// Flag for all masters, also later ones; may be repeated
        #[arg(long, value_name = "NAME[=VALUE]")]
        master_flag: Vec<String>,
        /// Flag for all agents, also later ones; may be repeated
        #[arg(long, value_name = "NAME[=VALUE]")]
        agent_flag: Vec<String>,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// Return flags to their defaults, from the next start
    #[command(after_help = "Example: holdfast settings unset --agent-flag gc-delay")]
    #[command(group = any_flag())]
    Unset {
        /// Flag of the masters; may be repeated
        #[arg(long, value_name = "NAME")]
        master_flag: Vec<String>,
        /// Flag of the agents; may be repeated
        #[arg(long, value_name = "NAME")]
        agent_flag: Vec<String>,
        #[command(flatten)]
        mutation: Mutation,
    },
    /// List the shared flags, including those from `holdfast init`
    #[command(after_help = "Example: holdfast settings list")]
    List(ListFlags),
}

fn any_flag() -> ArgGroup {
    ArgGroup::new("flags").args(["master_flag", "agent_flag"]).required(true).multiple(true)
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (master, agent, mutation) = match command {
        Command::List(view) => {
            let fetch = async |client: &mut Client| {
                Ok(list(&client.get(routes::list_shared_settings()).await?.value))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Set { master_flag, agent_flag, mutation } => {
            let flags = parse_flags(&master_flag, &agent_flag).map_err(Failure::Usage)?;
            (flags.master, flags.agent, mutation)
        }
        Command::Unset { master_flag, agent_flag, mutation } => {
            let unset = |names: Vec<String>| names.into_iter().map(|it| (it, None)).collect();
            (unset(master_flag), unset(agent_flag), mutation)
        }
    };
    let body = build!(ChangeSettings { master, agent });
    // A caller who may not view the flags cannot tell.
    let before = client.get(routes::list_shared_settings()).await;
    let changed = match before {
        Err(failure @ Failure::NoLeader(_)) => return Err(failure),
        before => !before.is_ok_and(|it| is_in_effect(&body, &it)),
    };
    let response = mutation.submit(client, routes::change_shared_settings(&body)).await?;
    if mutation.is_dry_run() {
        let plan = decode(response)?;
        if !output.is_data() {
            return show_dry_run(&plan, output);
        }
        let mut data = plan.json();
        data["changed"] = json!(changed);
        return print_data(output, &data).and_then(|()| verdict(&plan));
    }
    // The change is made, even if the caller may not read its effect.
    let next = next_steps(client).await;
    let next =
        next.unwrap_or_else(|_| vec!["Restart the hosts that `holdfast doctor` names".into()]);
    if output.is_data() {
        return print_data(output, &json!({"changed": changed, "next": next}));
    }
    let result = if changed { "settings stored" } else { "no shared setting has changed" };
    if next.is_empty() {
        return print(&format!("{result}; no running host needs a restart\n"));
    }
    print(&format!("{result}\n\nNext:\n  {}\n", next.join("\n  ")))
}

/// Returns whether the cluster has these values already, be it from `init`.
fn is_in_effect(change: &ChangeSettings, shared: &SharedSettings) -> bool {
    let master = (Kind::Master, &change.master, &shared.master);
    [master, (Kind::Agent, &change.agent, &shared.agent)].into_iter().all(|(kind, new, old)| {
        new.iter().all(|(name, value)| {
            let name = kind.process().canonical(name);
            old.iter().find(|it| it.name == name).and_then(|it| it.value.as_ref()) == value.as_ref()
        })
    })
}

/// Waits until a restart of each master would apply the settings, and lists the restarts.
async fn next_steps(client: &mut Client) -> Result<Vec<String>, Failure> {
    let shared = client.get(routes::list_shared_settings()).await?.value;
    let members = client.get(routes::list_servers()).await?.value;
    let addresses = Vec::from_iter(members.iter().filter_map(|it| it.advertise.as_deref()));
    let answers = join_all(addresses.iter().map(|it| stored(client, it, shared.version))).await;
    let (mut steps, mut masters) = (Vec::new(), Vec::new());
    for (address, answer) in addresses.into_iter().zip(answers) {
        match answer {
            Some(own) => masters.extend(own.pending.map(|_| address)),
            None => steps.push(format!("Run `holdfast doctor`: {address} has not confirmed them")),
        }
    }
    if !masters.is_empty() {
        steps.push(format!("Restart these masters, one at a time: {}", masters.join(", ")));
    }
    let mut flags = shared.pending_agents.values().flat_map(|it| &it.flags);
    if let Some(name) = flags.find(|it| CHECKPOINTED.contains(&it.as_str())) {
        steps
            .push(format!("Try one agent first: its reconfiguration-policy may refuse new {name}"));
    }
    if !shared.pending_agents.is_empty() {
        steps.push("Restart the agents that `holdfast doctor` names; tasks keep running".into());
    }
    Ok(steps)
}

async fn stored(client: &Client, address: &str, version: u64) -> Option<MasterSettings> {
    let poll = async {
        loop {
            let body = client.read_at(address, &routes::get_settings().path).await.ok()?;
            let own: MasterSettings = serde_json::from_slice(&body).ok()?;
            if own.stored_version? >= version {
                return Some(own);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(STORE_WAIT, poll).await.ok()?
}

fn list(shared: &SharedSettings) -> Listing {
    let masters = shared.master.iter().map(|it| ("master", it));
    let all = masters.chain(shared.agent.iter().map(|it| ("agent", it)));
    let all = all.map(|(kind, it)| (kind, it, if it.from_init { "init" } else { "settings" }));
    let items = all.clone().map(|(kind, it, source)| {
        json!({"for": kind, "name": it.name, "value": it.value, "source": source})
    });
    let rows = all.map(|(kind, it, source)| {
        row![kind, it.name, it.value.as_deref().unwrap_or("(default)"), source]
    });
    Listing::new("FOR, NAME, VALUE, SOURCE", rows, items.collect())
}
