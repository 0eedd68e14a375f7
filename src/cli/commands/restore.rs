//! `holdfast restore status|keep|finish|claim`: the steps after `snapshot restore` or `recover`.

use clap::{Args, Subcommand};
use client::Reply;
use schema::{
    Action, CandidateCopy, ClaimAgents, CopyCondition, CopyEvidence, HeldAgentState,
    RestoreDecision, RestoreStatus, routes,
};

use crate::cli::client::Client;
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, print, print_data, print_line, time};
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
    /// Make these masters the cluster, after `doctor` has named others that had agents
    #[command(after_help = "Example: holdfast restore claim")]
    Claim {
        #[command(flatten)]
        flags: Flags,
    },
}

/// Flags of all decisions.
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
        Command::Status => {
            return show(output, &client.get(routes::get_restore()).await?);
        }
        Command::Claim { flags } => return claim(client, output, flags).await,
        Command::Keep { volume, agent, flags } => {
            let usage = || Failure::Usage(format!("expected ROLE/ID, found '{volume}'"));
            let (role, id) = volume.rsplit_once('/').ok_or_else(usage)?;
            let agent_id = resolve::agent::resolve(client, &agent).await?;
            let body = RestoreDecision::Keep { agent_id, role: role.into(), volume_id: id.into() };
            (
                body,
                "The other copies go to the trash, and an instance on one stops. Continue?",
                flags,
            )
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
    } else if !output.is_data() {
        match &body {
            RestoreDecision::Keep { agent_id, role, volume_id } => {
                let agent = shorten(agent_id);
                print_line(&format!("kept the copy of {role}/{volume_id} on agent {agent}"))?;
            }
            RestoreDecision::Finish { .. } if !status.open => {
                return print("the restore is finished\n");
            }
            RestoreDecision::Finish { .. } => {}
        }
    }
    show(output, &status)
}

async fn claim(client: &mut Client, output: Output, flags: Flags) -> Result<(), Failure> {
    let Flags { mutation, yes } = flags;
    if !(yes || mutation.is_dry_run()) {
        confirm("The agents come here, and the other masters' changes are lost. Continue?")?;
    }
    let status = mutation.execute(client, routes::claim_agents(&ClaimAgents::default())).await?;
    if output.is_data() {
        print_data(output, &status.json())
    } else if mutation.is_dry_run() {
        print_line("dry run: nothing was changed")
    } else {
        print_line("these masters are the cluster; agents return once the others no longer lead")
    }
}

/// Returns the tasks that reconciling an agent stops. Older masters, and a caller who may not
/// manage the masters, get none; the agent's discrepancy still has their number.
pub(super) async fn stops(client: &mut Client, agent_id: &str) -> Vec<String> {
    let agents = client.get(routes::get_restore()).await.into_iter().flat_map(|it| it.value.agents);
    agents.filter(|it| it.agent_id == agent_id).flat_map(|it| it.stops).collect()
}

fn show(output: Output, report: &Reply<RestoreStatus>) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, &report.json());
    }
    let (status, mut lines) = (&report.value, Vec::new());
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
    lines.extend(copy_lines(report));
    for it in &status.deletions {
        lines.push(format!("held on {}: {}", it.agent_id, it.description));
    }
    // The choices are listed above, with their evidence.
    let steps = report.steps.iter().filter(|it| !matches!(it.action, Action::KeepCopy { .. }));
    lines.extend(
        steps.enumerate().map(|(n, it)| format!("{} {it}", if n == 0 { "next," } else { "or" })),
    );
    if !status.open {
        lines.push("no restore is in progress".to_owned());
    } else if !report.steps.iter().any(|it| matches!(it.action, Action::FinishRestore { .. })) {
        let last = "once all agents are back, also those newer than the backup";
        lines.push(format!("{last}: holdfast restore finish"));
    }
    lines.iter().try_for_each(|line| print_line(line))
}

fn copy_lines(report: &RestoreStatus) -> Vec<String> {
    let line = |head: String, it: &CopyEvidence| {
        format!("{DETAIL_INDENT}{head}  # {}", it.describe(|seconds| time::date(seconds as f64)))
    };
    let choice = |it: &CopyEvidence| {
        let CandidateCopy { role, volume_id: volume, agent_id: agent, .. } = it.copy.clone();
        line(Action::KeepCopy { agent, role, volume }.step("").command.unwrap_or_default(), it)
    };
    let mut lines = Vec::new();
    for volume in &report.volumes {
        if let Some(doubt) = volume.doubt {
            lines.push(format!("choose the current copy (likeliest first): {}", doubt.reason()));
            lines.extend(volume.copies.iter().map(choice));
            // Without a second copy in the list, nothing else shows what the choice loses.
            if let [_] = volume.copies[..] {
                let risks = volume.steps.iter().filter(|it| it.gives_up_data);
                lines.extend(risks.map(|it| format!("{DETAIL_INDENT}gives up data: {}", it.text)));
            }
        } else {
            lines.push(
                "by their stamps, the first copy is current and the rest are outdated:".into(),
            );
            lines.extend(volume.copies.iter().map(|it| line(it.name(), it)));
        }
    }
    // Masters of release 0.3.0 send no evidence.
    for conflict in report.conflicts.iter().filter(|_| report.volumes.is_empty()) {
        lines.push("choose the current copy:".to_owned());
        let copies = conflict.copies.iter().cloned();
        lines.extend(copies.map(|it| choice(&CopyEvidence::new(it, CopyCondition::StampMissing))));
    }
    lines
}

#[cfg(test)]
mod tests {
    use schema::{CopyDoubt, VolumeCopies, build};

    use super::*;

    #[test]
    fn the_choice_of_a_single_copy_says_whether_it_gives_up_data() {
        for gives_up_data in [false, true] {
            let [agent, role, volume] = ["S0", "db", "v1"].map(str::to_owned);
            let copy = CandidateCopy {
                agent_id: agent.clone(),
                role: role.clone(),
                volume_id: volume.clone(),
                in_trash: false,
                has_instance: false,
            };
            let step = Action::KeepCopy { agent, role, volume }.step("keep the old copy");
            let volumes = vec![VolumeCopies::new(
                Some(CopyDoubt::Unreported),
                vec![CopyEvidence::new(copy, CopyCondition::Intact)],
                step.giving_up_data(gives_up_data).into(),
            )];
            let lines = copy_lines(&build!(RestoreStatus { volumes }));
            let risk = lines.get(2).map(|it| it.trim_start());
            assert_eq!(risk, gives_up_data.then_some("gives up data: keep the old copy"));
        }
    }
}
