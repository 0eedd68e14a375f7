//! `holdfast purge role|framework|label|list|inspect|cancel`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use client::Reply;
use resources::resource::Label;
use resources::types::role::Role;
use schema::{LabelSelector, PurgeItem, PurgeRequest, PurgeState, PurgeStatus, routes};
use serde_json::Value;

use super::framework;
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, cell, human, print, print_line, row};
use crate::cli::{mutation, resource};
use crate::exit::Failure;
use crate::progress::Progress;

const COLUMNS: &str = "PURGE, OF, STATE, DESTROYED, UNRESERVED, KEPT, AGENTS LEFT | PRINCIPAL";
/// Polling interval while waiting for a purge.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Destroy a role's unprotected volumes and release its dynamic reservations
    #[command(after_help = "Example: holdfast purge role ads --dry-run")]
    Role {
        /// The role; its child roles are not affected
        #[arg(value_parser = resource::role)]
        role: Role,
        #[command(flatten)]
        start: Start,
    },
    /// Destroy the unprotected volumes that a framework created and release what only it reserved
    #[command(after_help = "Example: holdfast purge framework cassandra --wait")]
    Framework {
        /// Framework id, id suffix or name; the framework may already be removed
        framework: String,
        #[command(flatten)]
        start: Start,
    },
    /// Release the reservations that have all of these labels and destroy their unprotected volumes
    #[command(after_help = "Example: holdfast purge label env=test --yes")]
    Label {
        /// Labels to match; a key without a value matches any value
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = resource::label)]
        labels: Vec<Label>,
        #[command(flatten)]
        start: Start,
    },
    /// List running and recently completed purges
    #[command(after_help = "Example: holdfast purge list")]
    List(ListFlags),
    /// Show the remaining work of a purge and what blocks it
    #[command(after_help = "Example: holdfast purge inspect 1")]
    Inspect {
        /// Purge number
        number: u64,
    },
    /// Cancel a purge; operations already issued still run
    #[command(after_help = "Example: holdfast purge cancel 1")]
    Cancel {
        /// Purge number
        number: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Flags of the commands that begin a purge.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Role { role, start } => {
            start.run(client, output, &PurgeRequest::Role(role.to_string())).await
        }
        Command::Framework { framework, start } => {
            let found = framework_id(client, &framework).await;
            let id = client.recall("framework", found).await?;
            start.run(client, output, &PurgeRequest::FrameworkId(id)).await
        }
        Command::Label { labels, start } => {
            let labels = labels.into_iter().map(|Label { key, value }| LabelSelector {
                key: key.to_string(),
                value: value.map(|it| it.to_string()),
            });
            start.run(client, output, &PurgeRequest::Labels(labels.collect())).await
        }
        Command::List(view) => {
            view.show_list(client, output, routes::list_purges(), COLUMNS, cells).await
        }
        Command::Inspect { number } => show(&client.get(routes::get_purge(number)).await?, output),
        Command::Cancel { number, mutation } => {
            show(&mutation.execute(client, routes::cancel_purge(number)).await?, output)
        }
    }
}

impl Start {
    async fn run(
        &self,
        client: &mut Client,
        output: Output,
        scope: &PurgeRequest,
    ) -> Result<(), Failure> {
        if self.mutation.is_dry_run() || !self.yes {
            let plan = client.preview(routes::start_purge(scope)).await?;
            objects(&plan.objects, plan.json())?.print(output)?;
            if self.mutation.is_dry_run() {
                return if output.is_data() {
                    Ok(())
                } else {
                    print("dry run: nothing was changed\n")
                };
            }
            mutation::confirm("Purge these objects? Volume data is deleted permanently.")?;
            if client.preview(routes::start_purge(scope)).await?.json() != plan.json() {
                let text = "nothing was purged: the list has changed since it was shown";
                return Err(Failure::Conflict(text.to_owned()));
            }
        }
        let number = self.mutation.execute(client, routes::start_purge(scope)).await?.purge_id;
        let timeout = self.mutation.wait_timeout();
        let purge = follow(client, number, timeout.unwrap_or_default()).await?;
        show(&purge, output)?;
        match timeout.map(|_| purge.state) {
            Some(PurgeState::Running) => Err(Failure::Unknown(format!(
                "purge {number} is still running; see: holdfast purge inspect {number}"
            ))),
            Some(PurgeState::Cancelled) => {
                Err(Failure::Refused(format!("purge {number} was cancelled")))
            }
            _ => Ok(()),
        }
    }
}

/// Polls a purge until it ends or `time` has passed, and returns its last state.
async fn follow(
    client: &mut Client,
    number: u64,
    time: Duration,
) -> Result<Reply<PurgeStatus>, Failure> {
    let begin = Instant::now();
    let _progress = Progress::start(format!("waiting for purge {number}"));
    loop {
        let purge = client.get(routes::get_purge(number)).await?;
        if purge.state != PurgeState::Running || begin.elapsed() >= time {
            return Ok(purge);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Resolves a framework id. Reservations and volumes are searched first, because they keep the id
/// of a framework that the masters no longer list.
async fn framework_id(client: &mut Client, name: &str) -> Result<String, Failure> {
    let filter = [("framework_id", name), ("limit", "1")];
    let reservations = client.get(routes::list_reservations().query(filter)).await?;
    let volumes = client.get(routes::list_volumes().query(filter)).await?;
    // An empty filter matches the objects that have no framework.
    if name.is_empty() || reservations.is_empty() && volumes.is_empty() {
        return framework::id(client, name).await;
    }
    Ok(name.to_owned())
}

fn show(purge: &Reply<PurgeStatus>, output: Output) -> Result<(), Failure> {
    Listing::new(COLUMNS, [cells(purge)], purge.json()).print(output)?;
    if output.is_data() {
        return Ok(());
    }
    if purge.objects.is_empty() {
        let waits = |id| print_line(&format!("removal ordered; waiting for agent {id}"));
        return purge.agents.iter().try_for_each(waits);
    }
    print("\n")?;
    objects(&purge.objects, Value::Null)?.print(output)
}

fn cells(it: &PurgeStatus) -> Vec<String> {
    let (agents, principal) = (it.agents.len(), cell(&it.principal));
    row![it.purge_id, it.scope, it.state, it.destroyed, it.unreserved, it.kept, agents, principal]
}

/// Lists the action that a purge takes, or would take, for each object.
fn objects(objects: &[PurgeItem], json: Value) -> Result<Listing, Failure> {
    let mut rows = Vec::new();
    for object in objects {
        let resource = resource::read(&object.resource)?;
        let description = match resource.volume_id() {
            Some(id) => format!("volume {id}, {} MiB", resource.value),
            None => human::amount(&resource.name, &resource.value.to_string()),
        };
        let (role, note) = (cell(&resource.reservation_role()), human::list(&object.reason));
        let full = human::describe(&resource);
        rows.push(row![object.agent_id, role, description, object.action, note, full]);
    }
    Ok(Listing::new("AGENT, ROLE, WHAT, ACTION, NOTE | RESOURCE", rows, json))
}
