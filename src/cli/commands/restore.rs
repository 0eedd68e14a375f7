//! `holdfast restore status|keep|finish`: the steps after `snapshot restore` or `recover`.

use clap::{Args, Subcommand};
use client::Reply;
use schema::{CandidateCopy, HeldAgentState, RestoreDecision, RestoreStatus, routes};

use crate::cli::client::Client;
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, print, print_data, print_line};
use crate::cli::resolve;
use crate::exit::{DETAIL_INDENT, Failure};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the agents, volumes and deletions that wait
    #[command(after_help = "Example: holdfast restore status")]
    Status,
    /// Choose the current copy of a volume; the other copies go to the trash
    #[command(after_help = "Example: holdfast restore keep db/db-0-data --agent S1")]
    Keep {
        /// Role and id of the copy, as `restore status` shows them
        #[arg(value_name = "ROLE/ID")]
        volume: String,
        /// Agent that has the copy (id, id suffix or hostname)
        #[arg(long)]
        agent: String,
        #[command(flatten)]
        flags: Flags,
    },
    /// Confirm that all agents are back: resume deletions, and allow instances new volumes
    #[command(after_help = "Example: holdfast restore finish")]
    Finish {
        /// Go on without absent agents, and keep all volumes outside services that share an id
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: Flags,
    },
}

/// Flags of both decisions.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    mutation: Mutation,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (body, question, Flags { mutation, yes }) = match command {
        Command::Status => return show(output, &client.get(routes::get_restore()).await?),
        Command::Keep { volume, agent, flags } => {
            let usage = || Failure::Usage(format!("expected ROLE/ID, found '{volume}'"));
            let (role, id) = volume.rsplit_once('/').ok_or_else(usage)?;
            let agent_id = resolve::agent::resolve(client, &agent).await?;
            let body = RestoreDecision::Keep { agent_id, role: role.into(), volume_id: id.into() };
            (body, "The other copies of this volume go to the trash. Continue?", flags)
        }
        Command::Finish { force, flags } => {
            let question =
                "Deletions resume, and instances without a volume start empty. Continue?";
            (RestoreDecision::Finish { force }, question, flags)
        }
    };
    if !(yes || mutation.is_dry_run()) {
        if !output.is_data() {
            show(output, &client.get(routes::get_restore()).await?)?;
        }
        confirm(question)?;
    }
    let status = mutation.execute(client, routes::decide_restore(&body)).await?;
    if mutation.is_dry_run() && !output.is_data() {
        print("dry run: nothing was changed; the call would leave this:\n")?;
    }
    show(output, &status)
}

/// Returns the tasks that reconciling an agent stops. Older masters, and a caller who may not
/// manage the masters, get none; the agent's discrepancy still has their number.
pub(super) async fn stops(client: &mut Client, agent_id: &str) -> Vec<String> {
    let agents = client.get(routes::get_restore()).await.into_iter().flat_map(|it| it.value.agents);
    agents.filter(|it| it.agent_id == agent_id).flat_map(|it| it.stops).collect()
}

fn show(output: Output, status: &Reply<RestoreStatus>) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, &status.json());
    }
    let mut lines = Vec::new();
    let is_awaited = status.agents.iter().any(|it| it.state == HeldAgentState::Awaited);
    if is_awaited && status.agents.iter().any(|it| !it.stops.is_empty()) {
        lines.push(
            "reconcile only once all agents are back: no stopped instance restarts before"
                .to_owned(),
        );
    }
    for agent in &status.agents {
        let id = &agent.agent_id;
        lines.push(if agent.state == HeldAgentState::Awaited {
            format!("agent {id} has not connected: bring it back, or mark it gone")
        } else {
            format!("agent {id} differs: holdfast agent reconcile {id}")
        });
        lines.extend(agent.stops.iter().map(|it| format!("{DETAIL_INDENT}reconciling stops {it}")));
    }
    for conflict in &status.conflicts {
        lines.push("choose the current copy:".to_owned());
        for CandidateCopy { role, volume_id, agent_id, has_instance, in_trash } in &conflict.copies
        {
            let note = match (has_instance, in_trash) {
                (true, false) => "  # has the instance's CPUs and memory",
                (true, true) => "  # has the instance's CPUs and memory, but was not in use",
                (false, true) => "  # was not in use",
                (false, false) => "",
            };
            let command = format!("holdfast restore keep {role}/{volume_id} --agent {agent_id}");
            lines.push(format!("{DETAIL_INDENT}{command}{note}"));
        }
    }
    for it in &status.deletions {
        lines.push(format!("held on {}: {}", it.agent_id, it.description));
    }
    lines.push(String::from(if status.open {
        "once all agents are back, also those newer than the backup: holdfast restore finish"
    } else {
        "no restore is in progress"
    }));
    lines.iter().try_for_each(|line| print_line(line))
}
