//! `holdfast purge role|framework|label|list|inspect|cancel`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use resources::resource::Label;
use resources::types::role::Role;
use serde_json::{Value, json};

use super::framework;
use crate::cli::client::{Client, call};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, human, print, print_data, print_line, text};
use crate::cli::{mutation, resource};
use crate::exit::Failure;
use crate::progress::Progress;

const PATH: &str = "/api/v1/purges";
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
        Command::Role { role, start } => start.run(client, output, &json!({"role": role})).await,
        Command::Framework { framework, start } => {
            let id = framework_id(client, &framework).await?;
            start.run(client, output, &json!({"framework_id": id})).await
        }
        Command::Label { labels, start } => {
            start.run(client, output, &json!({"labels": labels})).await
        }
        Command::List(view) => {
            let fetch = async |client: &mut Client| Ok(list(client.get(PATH).await?));
            view.show(client, output, fetch).await
        }
        Command::Inspect { number } => {
            show(&client.get(&format!("{PATH}/{number}")).await?, output)
        }
        Command::Cancel { number, mutation } => {
            let path = format!("{PATH}/{number}/cancel");
            let response = client.execute(&mutation.call(&path, &json!({}))).await?;
            show(&response.body.unwrap_or_default(), output)
        }
    }
}

impl Start {
    async fn run(&self, client: &mut Client, output: Output, scope: &Value) -> Result<(), Failure> {
        if self.mutation.is_dry_run() || !self.yes {
            let dry_run = mutation::dry_run_call(PATH, scope);
            let plan = client.execute(&dry_run).await?.body.unwrap_or_default();
            objects(&plan)?.print(output)?;
            if self.mutation.is_dry_run() {
                return if output.is_data() {
                    Ok(())
                } else {
                    print("dry run: nothing was changed\n")
                };
            }
            mutation::confirm("Purge these objects? Volume data is deleted permanently.")?;
            if client.execute(&dry_run).await?.body != Some(plan) {
                let text = "nothing was purged: the list has changed since it was shown";
                return Err(Failure::Conflict(text.to_owned()));
            }
        }
        let started = client.execute(&self.mutation.call(PATH, scope)).await?;
        let number = &started.body.unwrap_or_default()["purge_id"];
        let timeout = self.mutation.wait_timeout();
        let purge = follow(client, number, timeout.unwrap_or_default()).await?;
        show(&purge, output)?;
        match purge["state"].as_str().filter(|_| timeout.is_some()) {
            Some("RUNNING") => Err(Failure::Unknown(format!(
                "purge {number} is still running; see: holdfast purge inspect {number}"
            ))),
            Some("CANCELLED") => Err(Failure::Refused(format!("purge {number} was cancelled"))),
            _ => Ok(()),
        }
    }
}

/// Polls a purge until it ends or `time` has passed, and returns its last state.
async fn follow(client: &mut Client, number: &Value, time: Duration) -> Result<Value, Failure> {
    let begin = Instant::now();
    let _progress = Progress::start(format!("waiting for purge {number}"));
    loop {
        let purge = client.get(&format!("{PATH}/{number}")).await?;
        if purge["state"] != "RUNNING" || begin.elapsed() >= time {
            return Ok(purge);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Resolves a framework id. Reservations and volumes are searched first, because they keep the id
/// of a framework that the masters no longer list.
async fn framework_id(client: &mut Client, name: &str) -> Result<String, Failure> {
    for path in ["/api/v1/reservations", "/api/v1/volumes"] {
        let entries =
            client.get(&call::query(path, [("framework_id", name), ("limit", "1")])).await?;
        if entries[0]["framework_id"] == name {
            return Ok(name.to_owned());
        }
    }
    Ok(text(&framework::find(&framework::all(client).await?, name)?["id"]))
}

fn show(purge: &Value, output: Output) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, purge);
    }
    list(json!([purge])).print(output)?;
    let remaining = objects(purge)?;
    if remaining.rows.is_empty() {
        let mut agents = purge["agents"].as_array().into_iter().flatten();
        return agents.try_for_each(|id| {
            print_line(&format!("removal ordered; waiting for agent {}", text(id)))
        });
    }
    print("\n")?;
    remaining.print(output)
}

fn list(purges: Value) -> Listing {
    let cells = |purge: &Value| {
        let fields = ["purge_id", "scope", "state", "destroyed", "unreserved", "kept"];
        let mut cells = fields.map(|name| text(&purge[name])).to_vec();
        cells.push(purge["agents"].as_array().map_or(0, Vec::len).to_string());
        cells.push(text(&purge["principal"]));
        cells
    };
    let rows = purges.as_array().into_iter().flatten().map(cells).collect();
    let headers =
        vec!["PURGE", "OF", "STATE", "DESTROYED", "UNRESERVED", "KEPT", "AGENTS LEFT", "PRINCIPAL"];
    Listing { headers, default_columns: 7, rows, json: purges }
}

/// Lists the action that a purge takes, or would take, for each object.
fn objects(purge: &Value) -> Result<Listing, Failure> {
    let mut rows = Vec::new();
    for object in purge["objects"].as_array().into_iter().flatten() {
        let resource = resource::read(&object["resource"])?;
        let description = match resource.volume_id() {
            Some(id) => format!("volume {id}, {} MB", resource.value),
            None => human::amount(&resource.name, &resource.value.to_string()),
        };
        let role = resource.reservation_role().map(ToString::to_string).unwrap_or_default();
        let [agent, action, reason] = ["agent_id", "action", "reason"].map(|it| text(&object[it]));
        let reason = human::translate(&reason);
        rows.push(vec![agent, role, description, action, reason, resource.human().to_string()]);
    }
    let headers = vec!["AGENT", "ROLE", "WHAT", "ACTION", "NOTE", "RESOURCE"];
    Ok(Listing { headers, default_columns: 5, rows, json: purge.clone() })
}
