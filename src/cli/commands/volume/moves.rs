//! `holdfast volume move`, `holdfast service move` and `holdfast move list|inspect|cancel`, and the
//! moves of `holdfast agent drain --move-volumes`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::client::call::{Key, MutatingCall, query};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{self, Mutation};
use crate::cli::output::{Output, abbreviate, print_data, print_line, text, time};
use crate::cli::resolve::agent;
use crate::cli::resolve::volume::VolumeSelector;
use crate::exit::Failure;
use crate::progress::Progress;

const PATH: &str = "/api/v1/moves";
/// Polling interval while waiting for a move.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The subcommands of `holdfast move`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List running and recently ended moves
    #[command(after_help = "Example: holdfast move list --watch")]
    List(ListFlags),
    /// Show the progress of a move and what it waits for
    #[command(after_help = "Example: holdfast move inspect 1")]
    Inspect {
        /// Move number
        number: u64,
    },
    /// Cancel a move that has not switched; the source stays as it is
    #[command(after_help = "Example: holdfast move cancel 1")]
    Cancel {
        /// Move number
        number: u64,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Flags of `volume move`.
#[derive(Debug, Args)]
pub(crate) struct MoveVolume {
    #[command(flatten)]
    which: VolumeSelector,
    #[command(flatten)]
    start: Start,
}

/// Flags of `service move`.
#[derive(Debug, Args)]
pub(crate) struct MoveInstance {
    /// Name of the instance, such as cache-1
    instance: String,
    #[command(flatten)]
    start: Start,
}

/// Flags of the commands that start one move.
#[derive(Debug, Args)]
#[command(mut_arg("wait", |wait| {
    wait.help("With a bare --wait, wait until the move has ended")
        .hide_possible_values(true)
        .hide_default_value(true)
}))]
#[command(mut_arg("timeout", |timeout| {
    timeout.default_value("24h").help("Maximum time to wait; the move continues afterwards")
}))]
struct Start {
    /// Target agent (id, id suffix or hostname) [default: the one with the most free disk]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,
    #[command(flatten)]
    copy: CopyFlags,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of every command that starts moves.
#[derive(Debug, Args)]
pub(crate) struct CopyFlags {
    /// Copy at most this many bytes per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    rate_limit: Option<u64>,
    /// How long the source's copy stays in the trash [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    keep_source: Option<Duration>,
}

impl CopyFlags {
    /// Returns whether any flag is given.
    pub(in crate::cli) const fn is_given(&self) -> bool {
        self.rate_limit.is_some() || self.keep_source.is_some()
    }

    fn add_to(&self, mut body: Value) -> Value {
        body["bytes_per_second"] = json!(self.rate_limit);
        body["grace"] = json!(self.keep_source.map(|grace| format!("{}ms", grace.as_millis())));
        body
    }
}

/// Parses bytes per second. As in Mesos, MB and MiB are the same.
fn rate(given: &str) -> Result<u64, String> {
    let bytes = edge::input::size::bytes(given.strip_suffix("/s").unwrap_or(given));
    bytes.ok_or_else(|| "expected a number and KiB, MiB or GiB, such as 50MiB".to_owned())
}

/// Runs a subcommand of `holdfast move`.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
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
            let job = response.body.unwrap_or_default();
            show(&job, output)?;
            if job["state"] == "FINISHED" {
                let text = format!("move {number} has finished already; move it back instead");
                return Err(Failure::Conflict(text));
            }
            Ok(())
        }
    }
}

impl MoveVolume {
    pub(in crate::cli) async fn run(
        &self,
        client: &mut Client,
        output: Output,
    ) -> Result<(), Failure> {
        let found = self.which.find(client).await?;
        let volume = json!({"agent_id": found.agent_id, "role": found.role, "id": found.id});
        self.start.run(client, output, json!({"volume": volume})).await
    }
}

impl MoveInstance {
    pub(in crate::cli) async fn run(
        &self,
        client: &mut Client,
        output: Output,
    ) -> Result<(), Failure> {
        self.start.run(client, output, json!({"instance": self.instance})).await
    }
}

impl Start {
    async fn run(&self, client: &mut Client, output: Output, body: Value) -> Result<(), Failure> {
        let mut body = self.copy.add_to(body);
        if let Some(name) = &self.to {
            body["to"] = json!(agent::resolve(client, name).await?);
        }
        let call = MutatingCall { wait: Duration::ZERO, ..self.mutation.call(PATH, &body) };
        let job = client.execute(&call).await?.body.unwrap_or_default();
        if self.mutation.is_dry_run() {
            if output.is_data() {
                return print_data(output, &job);
            }
            return print_line(&format!(
                "dry run: would move {}; nothing was changed",
                route(&job)
            ));
        }
        let Some(timeout) = self.mutation.wait_timeout() else { return show(&job, output) };
        let deadline = Instant::now() + timeout;
        let job = follow(client, job, deadline).await?;
        show(&job, output)?;
        check_finished(&job)
    }
}

/// Moves every instance of a service off an agent, one at a time. Each runs again before the next
/// one stops, so that a replicated service keeps its quorum. With `dry_run`, only checks each move.
pub(in crate::cli) async fn evacuate(
    client: &mut Client,
    output: Output,
    agent_id: &str,
    copy: &CopyFlags,
    dry_run: bool,
) -> Result<(), Failure> {
    // Join the moves of an earlier, interrupted run of the command.
    let earlier = client.list(&query(PATH, [("from", agent_id)])).await?;
    let deadline = Instant::now() + Duration::from_secs(u64::from(u32::MAX));
    for instance in instances_on(client, agent_id).await? {
        let body = copy.add_to(json!({"instance": instance}));
        let mut call = mutation::dry_run_call(PATH, &body);
        let running = earlier.iter().find(|it| it["instance"] == instance && is_running(it));
        let job = match running {
            Some(job) => job.clone(),
            None if dry_run => client.execute(&call).await?.body.unwrap_or_default(),
            None => {
                call.path = PATH.to_owned();
                call.key = Key::Generated(format!("cli-{:032x}", rand::random::<u128>()));
                client.execute(&call).await?.body.unwrap_or_default()
            }
        };
        if !dry_run {
            let was_healthy = is_healthy(client, &instance).await?;
            check_finished(&follow(client, job.clone(), deadline).await?)?;
            if was_healthy {
                wait_until_healthy(client, &instance, &job["to"]).await?;
            }
        }
        if !output.is_data() {
            let verb = if dry_run { "would move" } else { "moved" };
            print_line(&format!("{verb} {instance} {}", route(&job)))?;
        }
    }
    Ok(())
}

/// Returns the instances that have their place on an agent, including those that a scale-down
/// stopped and whose volumes were kept.
async fn instances_on(client: &mut Client, agent_id: &str) -> Result<BTreeSet<String>, Failure> {
    let mut names = BTreeSet::new();
    let services = client.get("/api/v1/services").await?;
    for service in services["services"].as_array().into_iter().flatten() {
        let instances = service["instances"].as_array().into_iter().flatten();
        names.extend(instances.filter(|it| it["agent_id"] == agent_id).map(|it| text(&it["name"])));
    }
    for volume in client.list(&query("/api/v1/volumes", [("agent_id", agent_id)])).await? {
        let label = |key: &str| {
            let mut labels = volume["labels"].as_array()?.iter();
            labels.find(|label| label["key"] == key)?["value"].as_str()
        };
        let is_usable = volume["restorable_for"].is_null() && volume["incoming"] != true;
        if let Some((service, index)) = label("holdfast.service").zip(label("holdfast.instance"))
            && is_usable
        {
            names.insert(format!("{service}-{index}"));
        }
    }
    Ok(names)
}

async fn find_instance(client: &mut Client, name: &str) -> Result<Value, Failure> {
    let (service, _) = name.rsplit_once('-').unwrap_or_default();
    let service = client.find(&format!("/api/v1/services/{service}")).await?.unwrap_or_default();
    let mut instances = service["instances"].as_array().into_iter().flatten();
    Ok(instances.find(|instance| instance["name"] == name).cloned().unwrap_or_default())
}

async fn is_healthy(client: &mut Client, name: &str) -> Result<bool, Failure> {
    Ok(find_instance(client, name).await?["healthy"] == true)
}

/// Waits until a moved instance is healthy on its new agent.
async fn wait_until_healthy(client: &mut Client, name: &str, to: &Value) -> Result<(), Failure> {
    const TIMEOUT: Duration = Duration::from_secs(600);
    let deadline = Instant::now() + TIMEOUT;
    let _progress = Progress::start(format!("waiting for {name} to become healthy"));
    loop {
        let instance = find_instance(client, name).await?;
        if instance.is_null() || (instance["healthy"] == true && instance["agent_id"] == *to) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unknown(format!(
                "{name} was moved, but is not healthy after {TIMEOUT:?}: {}; no further instance \
                 was moved",
                text(&instance["reason"])
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_running(job: &Value) -> bool {
    job["ended_at"].is_null()
}

/// Polls a move until it ends or the deadline passes, and returns its last status.
async fn follow(client: &mut Client, mut job: Value, deadline: Instant) -> Result<Value, Failure> {
    let number = text(&job["move_id"]);
    let progress = Progress::start(format!("move {number}"));
    while is_running(&job) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        job = client.get(&format!("{PATH}/{number}")).await?;
        progress.set_text(|| {
            let (state, reason) = (text(&job["state"]).to_lowercase(), text(&job["reason"]));
            format!("move {number}: {state}, {} copied {reason}", copied(&job)).trim().to_owned()
        });
    }
    Ok(job)
}

fn check_finished(job: &Value) -> Result<(), Failure> {
    let number = &job["move_id"];
    match job["state"].as_str() {
        Some("FINISHED") => Ok(()),
        Some("CANCELLED") => Err(Failure::Refused(format!("move {number} was cancelled"))),
        Some("FAILED") => {
            Err(Failure::Refused(format!("move {number} failed: {}", text(&job["reason"]))))
        }
        _ => Err(Failure::Unknown(format!(
            "move {number} is still running; see: holdfast move inspect {number}"
        ))),
    }
}

fn short(agent_id: &Value) -> String {
    let id = text(agent_id);
    abbreviate::short(&id).unwrap_or(&id).to_owned()
}

fn route(job: &Value) -> String {
    format!("from {} to {}", short(&job["from"]), short(&job["to"]))
}

fn copied(job: &Value) -> String {
    HumanBytes(job["copied_bytes"].as_u64().unwrap_or_default()).to_string()
}

fn show(job: &Value, output: Output) -> Result<(), Failure> {
    if output.is_data() { print_data(output, job) } else { list(json!([job])).print(output) }
}

fn list(moves: Value) -> Listing {
    let cells = |job: &Value| {
        let subject = match job["instance"].as_str() {
            Some(name) => format!("instance {name}"),
            None => format!("volume {}", text(&job["volumes"][0])),
        };
        let mut cells = vec![text(&job["move_id"]), subject];
        cells.extend(["from", "to", "state"].map(|key| text(&job[key])));
        cells.push(copied(job));
        cells.extend(["reason", "role", "principal"].map(|key| text(&job[key])));
        cells.push(time::date(&job["started_at"]));
        cells
    };
    let rows = moves.as_array().into_iter().flatten().map(cells).collect();
    let headers =
        vec!["MOVE", "OF", "FROM", "TO", "STATE", "COPIED", "NOTE", "ROLE", "PRINCIPAL", "STARTED"];
    Listing { headers, default_columns: 7, rows, json: moves }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_a_unit() {
        assert_eq!(rate("50MiB"), Ok(50 << 20));
        assert_eq!(rate("512KB/s"), Ok(512 << 10));
        for bad in ["50", "MiB", "1,5GiB", "-1MiB", "50Mbit", "99999999999999GiB"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
    }
}
