//! `holdfast purge role|framework|label|list|inspect|cancel`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use resources::resource::Label;
use resources::types::role::Role;
use serde_json::{Value, json};

use super::framework;
use crate::cli::client::{Client, call};
use crate::cli::listing::{Listing, View};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, print, print_data, print_line, text};
use crate::cli::{mutation, resource};
use crate::exit::Failure;
use crate::progress::Progress;

const PATH: &str = "/api/v1/purges";
/// Time between two looks at a purge that is waited for.
const PAUSE: Duration = Duration::from_millis(200);

/// The commands of this noun.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Destroy all volumes of a role, and give back its dynamic reservations
    #[command(after_help = "Example: holdfast purge role ads --dry-run")]
    Role {
        /// The role; those below it are left alone
        #[arg(value_parser = resource::role)]
        role: Role,
        #[command(flatten)]
        start: Start,
    },
    /// Destroy the volumes that a framework created, and give back what it alone reserved
    #[command(after_help = "Example: holdfast purge framework cassandra --wait")]
    Framework {
        /// Its id, the end of it, or its name; it may have been removed
        framework: String,
        #[command(flatten)]
        start: Start,
    },
    /// Give back the reservations that have all of these labels, and destroy their volumes
    #[command(after_help = "Example: holdfast purge label env=test --yes")]
    Label {
        /// A key alone stands for any value
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = resource::label)]
        labels: Vec<Label>,
        #[command(flatten)]
        start: Start,
    },
    /// List purges that run or have ended lately
    #[command(after_help = "Example: holdfast purge list")]
    List(View),
    /// Show what a purge has still to do, and what that waits for
    #[command(after_help = "Example: holdfast purge inspect 1")]
    Inspect {
        /// Its number
        number: u64,
    },
    /// Stop a purge: what it has not ordered away yet stays
    #[command(after_help = "Example: holdfast purge cancel 1")]
    Cancel {
        /// Its number
        number: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Flags of the commands that begin a purge.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs one.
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
            let look = async |client: &mut Client| Ok(list(client.get(PATH).await?));
            view.show(client, output, look).await
        }
        Command::Inspect { number } => {
            show(&client.get(&format!("{PATH}/{number}")).await?, output)
        }
        Command::Cancel { number, mutation } => {
            let path = format!("{PATH}/{number}/cancel");
            let answer = client.execute(&mutation.call(&path, &json!({}))).await?;
            show(&answer.body.unwrap_or_default(), output)
        }
    }
}

impl Start {
    async fn run(&self, client: &mut Client, output: Output, scope: &Value) -> Result<(), Failure> {
        if self.mutation.is_dry_run() || !self.yes {
            let trial = mutation::trial(PATH, scope);
            let plan = client.execute(&trial).await?.body.unwrap_or_default();
            objects(&plan)?.print(output)?;
            if self.mutation.is_dry_run() {
                return if output.is_data() { Ok(()) } else { print("nothing was done\n") };
            }
            mutation::confirm("Purge all this? The data of the volumes is deleted for good.")?;
            if client.execute(&trial).await?.body != Some(plan) {
                let text = "nothing was done: the list has changed since it was shown";
                return Err(Failure::Conflict(text.to_owned()));
            }
        }
        let begun = client.execute(&self.mutation.call(PATH, scope)).await?;
        let number = &begun.body.unwrap_or_default()["purge_id"];
        let patience = self.mutation.patience();
        let purge = follow(client, number, patience.unwrap_or_default()).await?;
        show(&purge, output)?;
        match purge["state"].as_str().filter(|_| patience.is_some()) {
            Some("RUNNING") => Err(Failure::Unknown(format!(
                "purge {number} goes on by itself; see: holdfast purge inspect {number}"
            ))),
            Some("CANCELLED") => Err(Failure::Refused(format!("purge {number} was cancelled"))),
            _ => Ok(()),
        }
    }
}

/// The purge once it has ended, or as it stands after this time.
async fn follow(client: &mut Client, number: &Value, time: Duration) -> Result<Value, Failure> {
    let begin = Instant::now();
    let _progress = Progress::begin(format!("purge {number} runs"));
    loop {
        let purge = client.get(&format!("{PATH}/{number}")).await?;
        if purge["state"] != "RUNNING" || begin.elapsed() >= time {
            return Ok(purge);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// What a framework made names it for longer than the masters list it.
async fn framework_id(client: &mut Client, name: &str) -> Result<String, Failure> {
    for path in ["/api/v1/reservations", "/api/v1/volumes"] {
        let made = client.get(&call::query(path, [("framework_id", name), ("limit", "1")])).await?;
        if made[0]["framework_id"] == name {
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
    let left = objects(purge)?;
    if left.rows.is_empty() {
        let mut agents = purge["agents"].as_array().into_iter().flatten();
        return agents
            .try_for_each(|id| print_line(&format!("ordered, and waiting for {}", text(id))));
    }
    print("\n")?;
    left.print(output)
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
    Listing { headers, narrow: 7, rows, json: purges }
}

/// What a purge does with each thing, or would do.
fn objects(purge: &Value) -> Result<Listing, Failure> {
    let mut rows = Vec::new();
    for object in purge["objects"].as_array().into_iter().flatten() {
        let resource = resource::read(&object["resource"])?;
        let what = match resource.volume_id() {
            Some(id) => format!("volume {id}, {} MB", resource.value),
            None => format!("{}:{}", resource.name, resource.value),
        };
        let role = resource.reservation_role().map(ToString::to_string).unwrap_or_default();
        let [agent, action, reason] = ["agent_id", "action", "reason"].map(|it| text(&object[it]));
        rows.push(vec![agent, role, what, action, reason, resource.to_string()]);
    }
    let headers = vec!["AGENT", "ROLE", "WHAT", "ACTION", "NOTE", "RESOURCE"];
    Ok(Listing { headers, narrow: 5, rows, json: purge.clone() })
}
