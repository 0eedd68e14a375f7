//! `holdfast volume move`, `holdfast service move` and `holdfast move list|inspect|cancel`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use client::Reply;
use edge::input::size;
use schema::{MoveState, MoveStatus, StartMove, VolumeName, routes};

use crate::cli::client::Client;
use crate::cli::commands::service::{CRASH_LOOP_FAILURES, service_of};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{self, Mutation};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, cell, human, print_result, print_warnings, row, time};
use crate::cli::resolve::agent;
use crate::cli::resolve::volume::VolumeSelector;
use crate::exit::Failure;
use crate::progress::Progress;

const COLUMNS: &str = "MOVE, OF, FROM, TO, STATE, COPIED, NOTE | ROLE, PRINCIPAL, STARTED";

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
    pub(crate) rate_limit: Option<u64>,
    /// How long the source's copy stays in the trash [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
    pub(crate) keep_source: Option<Duration>,
}

/// Parses bytes per second. As in Mesos, MB and MiB are the same.
fn rate(given: &str) -> Result<u64, String> {
    let bytes = size::bytes(given.strip_suffix("/s").unwrap_or(given));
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
            view.show_list(client, output, routes::list_moves(), COLUMNS, cells).await
        }
        Command::Inspect { number } => show(&client.get(routes::get_move(number)).await?, output),
        Command::Cancel { number, mutation } => {
            let job = mutation.execute(client, routes::cancel_move(number)).await?;
            show(&job, output)?;
            if job.state == MoveState::Finished {
                let text = format!("move {number} has finished already; move it back instead");
                return Err(Failure::Conflict(text));
            }
            Ok(())
        }
    }
}

impl MoveVolume {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let schema::Volume { agent_id, role, id, .. } = self.which.find(client).await?.value;
        let volume = Some(VolumeName { agent_id, role, id });
        self.start.run(client, output, StartMove { volume, ..StartMove::default() }, false).await
    }
}

impl MoveInstance {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let body = StartMove { instance: Some(self.instance.clone()), ..StartMove::default() };
        self.start.run(client, output, body, self.force).await
    }
}

impl Start {
    async fn run(
        &self,
        client: &mut Client,
        output: Output,
        mut body: StartMove,
        force: bool,
    ) -> Result<(), Failure> {
        body.bytes_per_second = self.copy.rate_limit;
        body.grace = self.copy.keep_source.map(mutation::millis);
        if let Some(name) = &self.to {
            body.to = Some(agent::resolve(client, name).await?);
        }
        let start = routes::start_move(&body).flag("force", force);
        if self.mutation.is_dry_run() {
            let plan = client.preview(start).await?;
            print_warnings(&plan.warnings);
            let route = route(&plan.from, &plan.to);
            let line = format!("dry run: would move {route}; nothing was changed");
            return print_result(output, &plan.json(), &line);
        }
        let job = self.mutation.execute(client, start).await?;
        let Some(timeout) = self.mutation.wait_timeout() else { return show(&job, output) };
        let deadline = Instant::now() + timeout;
        let job = follow(client, job, deadline).await?;
        show(&job, output)?;
        check_finished(&job)?;
        match &job.instance {
            Some(name) => wait_until_healthy(client, name, "moved", deadline).await,
            None => Ok(()),
        }
    }
}

/// Waits until a moved or restored instance is healthy, unless it is not meant to run.
pub(crate) async fn wait_until_healthy(
    client: &mut Client,
    name: &str,
    verb: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    let endpoint = routes::get_service(service_of(name).unwrap_or(name));
    let _progress = Progress::start(format!("waiting for {name} to become healthy"));
    // A restore may be the fix for the failures before it.
    let mut earlier = None;
    loop {
        let service = client.poll(endpoint.clone(), deadline).await?;
        let mut instances = service.iter().flat_map(|it| &it.instances);
        let Some(instance) = instances.find(|it| it.name == name && !it.healthy && !it.stopped)
        else {
            return Ok(());
        };
        let reason = instance.reason.as_deref().unwrap_or(instance.state.as_str());
        let text = format!("{name} was {verb}, but is not healthy: {reason}");
        let failed_on = instance.last_exit.as_ref().map(|exit| &exit.agent_id);
        let is_new =
            *earlier.get_or_insert_with(|| instance.last_exit.clone()) != instance.last_exit;
        if is_new
            && failed_on == instance.agent_id.as_ref()
            && instance.failures >= CRASH_LOOP_FAILURES
        {
            return Err(Failure::Refused(text));
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unknown(text));
        }
    }
}

/// Polls a move until it ends or the deadline passes, and returns its last status.
async fn follow(
    client: &mut Client,
    mut job: Reply<MoveStatus>,
    deadline: Instant,
) -> Result<Reply<MoveStatus>, Failure> {
    let number = job.move_id;
    let progress = Progress::start(format!("move {number}"));
    while job.ended_at.is_none() && Instant::now() < deadline {
        let found = client.poll(routes::get_move(number), deadline).await?;
        job = found.ok_or_else(|| Failure::Unknown(format!("move {number} is no longer known")))?;
        progress.set_text(|| {
            let (state, copied) =
                (job.state.as_str().to_lowercase(), human::size(job.copied_bytes));
            format!("move {number}: {state}, {copied} copied {}", human::list(&job.reason))
                .trim()
                .to_owned()
        });
    }
    Ok(job)
}

fn check_finished(job: &MoveStatus) -> Result<(), Failure> {
    let (number, reason) = (job.move_id, human::list(&job.reason));
    match job.state {
        MoveState::Finished => Ok(()),
        MoveState::Cancelled => Err(Failure::Refused(format!("move {number} was cancelled"))),
        MoveState::Failed => Err(Failure::Refused(format!("move {number} failed: {reason}"))),
        _ => Err(Failure::Unknown(format!(
            "move {number} is still {}; see: holdfast move inspect {number}",
            job.reason.as_deref().unwrap_or("running")
        ))),
    }
}

/// Describes the agents of a move.
pub(crate) fn route(from: &str, to: &str) -> String {
    format!("from {} to {}", shorten(from), shorten(to))
}

fn show(job: &Reply<MoveStatus>, output: Output) -> Result<(), Failure> {
    Listing::new(COLUMNS, [cells(job)], job.json()).print(output)
}

fn cells(job: &MoveStatus) -> Vec<String> {
    let MoveStatus { move_id, from, to, state, reason, role, principal, .. } = job;
    let subject = match &job.instance {
        Some(name) => format!("instance {name}"),
        None => format!("volume {}", cell(&job.volumes.first())),
    };
    let (copied, started) = (human::size(job.copied_bytes), time::date(job.started_at));
    let note = human::list(reason);
    row![move_id, subject, from, to, state, copied, note, role, cell(principal), started]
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
