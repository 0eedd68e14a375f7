//! `holdfast volume move`, `holdfast service move` and `holdfast move list|inspect|cancel`.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::client::call::{MutatingCall, query};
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
    /// Stop it although the service's disruption budget is used up; also applies to a running move
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    start: Start,
}

/// Flags of the commands that start one move.
#[derive(Debug, Args)]
#[command(mut_arg("wait", |wait| {
    wait.help("With a bare --wait, wait until the move has ended and a moved instance is healthy")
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

    /// Adds the flags to the body of a request.
    pub(in crate::cli) fn add_to(&self, mut body: Value) -> Value {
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
        self.start.run(client, output, json!({"volume": volume}), false).await
    }
}

impl MoveInstance {
    pub(in crate::cli) async fn run(
        &self,
        client: &mut Client,
        output: Output,
    ) -> Result<(), Failure> {
        self.start.run(client, output, json!({"instance": self.instance}), self.force).await
    }
}

impl Start {
    async fn run(
        &self,
        client: &mut Client,
        output: Output,
        body: Value,
        force: bool,
    ) -> Result<(), Failure> {
        let mut body = self.copy.add_to(body);
        if let Some(name) = &self.to {
            body["to"] = json!(agent::resolve(client, name).await?);
        }
        let mut call = MutatingCall { wait: Duration::ZERO, ..self.mutation.call(PATH, &body) };
        call.path = query(&call.path, force.then_some(("force", "true")));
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
        check_finished(&job)?;
        match job["instance"].as_str() {
            Some(name) => wait_until_healthy(client, name, deadline).await,
            None => Ok(()),
        }
    }
}

/// Reads a path after a pause. Waits for a leader until the deadline, because jobs outlast one.
pub(in crate::cli) async fn poll(
    client: &mut Client,
    path: &str,
    deadline: Instant,
) -> Result<Option<Value>, Failure> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.find(path).await {
            Err(Failure::NoLeader(_) | Failure::Unknown(_)) if Instant::now() < deadline => {}
            result => return result,
        }
    }
}

/// Waits until a moved instance is healthy, unless it is not meant to run.
async fn wait_until_healthy(
    client: &mut Client,
    name: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    /// Failures on the target that end the wait.
    const FAILURES_MAX: u64 = 3;
    let path = format!("/api/v1/services/{}", name.rsplit_once('-').unwrap_or_default().0);
    let _progress = Progress::start(format!("waiting for {name} to become healthy"));
    loop {
        let service = poll(client, &path, deadline).await?.unwrap_or_default();
        let mut instances = service["instances"].as_array().into_iter().flatten();
        let Some(instance) = instances.find(|it| it["name"] == name && it["healthy"] != true)
        else {
            return Ok(());
        };
        let reason = instance["reason"].as_str().or(instance["state"].as_str()).unwrap_or_default();
        let text = format!("{name} was moved, but is not healthy: {reason}");
        let has_failed_here = instance["last_exit"]["agent_id"] == instance["agent_id"];
        if has_failed_here && instance["failures"].as_u64() >= Some(FAILURES_MAX) {
            return Err(Failure::Refused(text));
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unknown(text));
        }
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
        let found = poll(client, &format!("{PATH}/{number}"), deadline).await?;
        job = found.ok_or_else(|| Failure::Unknown(format!("move {number} is no longer known")))?;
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
            "move {number} is still {}; see: holdfast move inspect {number}",
            job["reason"].as_str().unwrap_or("running")
        ))),
    }
}

fn short(agent_id: &Value) -> String {
    let id = text(agent_id);
    abbreviate::short(&id).unwrap_or(&id).to_owned()
}

/// Describes the agents of a move.
pub(in crate::cli) fn route(job: &Value) -> String {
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
