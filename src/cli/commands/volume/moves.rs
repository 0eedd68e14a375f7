//! `holdfast volume|reservation|service move` and `holdfast move list|inspect|cancel`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use client::Reply;
use edge::input::size;
use schema::mesos::Raw;
use schema::{MoveState, MoveStatus, StartMove, VolumeName, build, routes};

use crate::cli::client::Client;
use crate::cli::commands::jobs::{Status, check, follow, wait_until_healthy};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{self, Mutation};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{Output, cell, human, print_result, print_warnings, row, time};
use crate::cli::resolve::agent;
use crate::cli::resolve::volume::VolumeSelector;
use crate::exit::Failure;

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
pub(crate) struct Start {
    /// Target agent (id, id suffix or hostname) [default: of those with a writable disk that has
    /// the space, the one with the most free disk]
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
        let body = build!(StartMove { volume });
        self.start.run(client, output, body, false).await
    }
}

impl MoveInstance {
    pub(crate) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let body = build!(StartMove { instance: Some(self.instance.clone()) });
        self.start.run(client, output, body, self.force).await
    }
}

impl Start {
    pub(crate) async fn run(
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
        print_warnings(&job.warnings);
        let deadline = Instant::now() + timeout;
        let mut job = Raw { json: job.json(), value: job.value };
        follow(client, &mut job, MoveState::Finished, deadline).await?;
        Listing::new(COLUMNS, [cells(&job)], job.json.clone()).print(output)?;
        check(&job, MoveState::Finished)?;
        match &job.instance {
            Some(name) => wait_until_healthy(client, name, "moved", deadline).await,
            None => Ok(()),
        }
    }
}

impl Status for MoveStatus {
    type State = MoveState;
    const FINISHED: MoveState = MoveState::Finished;
    const CANCELLED: MoveState = MoveState::Cancelled;
    const FAILED: MoveState = MoveState::Failed;

    fn state(&self) -> MoveState {
        self.state
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    fn names(&self) -> (String, String) {
        (format!("move {}", self.move_id), format!("move inspect {}", self.move_id))
    }

    fn endpoint(&self) -> routes::Endpoint<Self> {
        routes::get_move(self.move_id)
    }

    fn progress(&self, _: Duration) -> String {
        let (state, copied) = (self.state.as_str().to_lowercase(), human::size(self.copied_bytes));
        let (number, reason) = (self.move_id, human::list(&self.reason));
        format!("move {number}: {state}, {copied} copied {reason}").trim().to_owned()
    }
}

/// Describes the agents of a move.
pub(crate) fn route(from: &str, to: &str) -> String {
    format!("from {} to {}", shorten(from), shorten(to))
}

fn show(job: &Reply<MoveStatus>, output: Output) -> Result<(), Failure> {
    print_warnings(&job.warnings);
    Listing::new(COLUMNS, [cells(job)], job.json()).print(output)
}

fn cells(job: &MoveStatus) -> Vec<String> {
    let MoveStatus { move_id, from, to, state, reason, role, principal, .. } = job;
    let subject = match (&job.instance, &job.reservation_id) {
        (Some(name), _) => format!("instance {name}"),
        (None, Some(id)) => format!("reservation {}", shorten(id)),
        (None, None) => format!("volume {}", cell(&job.volumes.first())),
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
