//! `holdfast drill live|results|schedule`: the drill for a cluster in use. Unlike the local drills,
//! it takes the connection flags of operator commands.
//!
//! A refused start is retried for as long as an isolation lasts, and then recorded as skipped.
//! Ctrl-C exits with 130. If `--min-interval` finds another drill, the JSON has only `outcome` and
//! `reason`, and nothing is recorded. If a result cannot be recorded, the command warns and keeps
//! its exit code.
//!
//! - `results.rs`: the results and the schedule that the cluster keeps
//! - `restore.rs`: `holdfast drill restore`, which needs no cluster

mod restore;
pub(super) mod results;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chaos::drills::live::{self, Lease, Options};
use chaos::report::record::Record;
use clap::{Args, Subcommand};
use schema::{DrillOutcome, DrillSchedule, DrillStatus, routes};
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::listing::ListFlags;
use crate::cli::mutation::{confirm, duration, millis};
use crate::cli::output::{Output, escape, print, print_data, print_result};
use crate::exit::{self, Failure};
use crate::signals::Interrupts;

const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Rehearse failovers on a cluster in use, and report the gaps for writes, agents and
    /// frameworks
    #[command(after_help = "Example: holdfast drill live --rounds 3 --report drill.html")]
    Live(Live),
    /// List the results of recent live drills, newest first
    #[command(after_help = "Example: holdfast drill results")]
    Results(ListFlags),
    /// Tell the cluster how often to expect a live drill, for its alert; this starts none
    #[command(after_help = "Example: holdfast drill schedule 7days")]
    Schedule {
        /// The time between drills, or off
        #[arg(value_name = "DURATION", value_parser = results::schedule)]
        interval: DrillSchedule,
    },
    /// Rehearse a restore of the masters in a private directory, without contacting any host
    #[command(after_help = "Example: holdfast drill restore monday.snap --keys cluster.keys")]
    Restore(restore::Rehearsal),
}

#[derive(Debug, Args)]
pub(crate) struct Live {
    /// Number of rounds. Each transfers leadership, and then isolates the leader
    #[arg(long, value_name = "N", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Fail if calls pause for longer than this, such as 500ms
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_gap: Option<Duration>,
    /// Do nothing and succeed if another drill runs, or caused a failover within this time
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    min_interval: Option<Duration>,
    /// Write an HTML report, or JSON if the name ends in .json
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::Live(flags) => Box::pin(run_live(client, output, principal, flags)).await,
        Command::Restore(flags) => Box::pin(restore::run(output, flags)).await,
        Command::Results(view) => Box::pin(results::list(client, output, &view)).await,
        Command::Schedule { interval } => {
            Box::pin(results::set_schedule(client, output, &interval)).await
        }
    }
}

async fn run_live(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    Live { rounds, max_gap, min_interval, report: path, yes }: Live,
) -> Result<(), Failure> {
    path.as_deref().map_or(Ok(()), check_writable)?;
    let status = prepare(client, rounds, yes).await?;
    let lease = match Box::pin(take_lease(client, &status, min_interval)).await? {
        Start::Leased(lease) => lease,
        Start::Unneeded(reason) => {
            let result = json!({"outcome": DrillOutcome::Skipped, "reason": reason});
            return print_result(output, &result, &format!("nothing to do: {reason}"));
        }
    };
    let mut interrupts = Interrupts::new().map_err(refused)?;
    let record = Record::default();
    let interrupted = async {
        interrupts.next().await;
        record.cancel();
        anstream::eprintln!(
            "stopping after this fault; press Ctrl-C again to quit now, which fails the drill"
        );
        interrupts.next().await;
    };
    let options = Options { principal, rounds: rounds.into(), max_gap, progress };
    let report = tokio::select! {
        report = Box::pin(live::run(&lease, options, &record)) => report,
        () = interrupted => return exit::with_code(exit::INTERRUPTED),
    };
    // This comes first, because the output may be a closed pipe.
    match &report {
        Ok(report) => {
            let result = report.result();
            if let (DrillOutcome::Skipped, Some(reason)) = (result.outcome, &result.reason) {
                progress(&format!("this drill counts as skipped: {reason}"));
            }
            results::record(client, &result).await;
        }
        Err(error) => results::record_skipped(client, lease.id, &format!("{error:#}")).await,
    }
    let report = report.map_err(refused)?;
    // Unlike a `Value`, the report keeps the order of its keys.
    let json = serde_json::to_string_pretty(&report).map_err(refused)? + "\n";
    match output {
        Output::Json => print(&json)?,
        _ if output.is_data() => print_data(output, &json!(report))?,
        _ => print(&report.to_text())?,
    }
    if let Some(path) = path {
        let text = if path.extension().is_some_and(|it| it == "json") {
            json
        } else {
            let limit = max_gap.map(|it| format!(" --max-gap {}", millis(it))).unwrap_or_default();
            report.to_html(format!("holdfast drill live --rounds {rounds}{limit}"), &record)
        };
        std::fs::write(&path, text).map_err(|it| refused(format!("{}: {it}", path.display())))?;
    }
    match report.summary().violations.len() {
        0 if record.is_running() => Ok(()),
        0 => exit::with_code(exit::INTERRUPTED),
        count => Err(refused(chaos::report::count(count, "violation"))),
    }
}

/// Finds all masters, and asks for confirmation.
async fn prepare(client: &mut Client, rounds: u16, yes: bool) -> Result<DrillStatus, Failure> {
    let status = client.find(routes::get_drill()).await?;
    let status = status.ok_or_else(|| refused("the leader is too old; upgrade all masters"))?;
    // The only master that was given may be the one that is isolated.
    let members = client.get(routes::list_servers()).await?;
    client.add_members(&members);
    if !yes {
        if !io::stdin().is_terminal() {
            return Err(Failure::Usage("drill live causes real failovers: add --yes".to_owned()));
        }
        confirm(&format!(
            "Cause {} failovers on {}, with the leader isolated for {:.0} s in half of them?",
            2 * rounds,
            client.masters().join(","),
            status.isolation_seconds
        ))?;
    }
    Ok(status.value)
}

enum Start {
    Leased(Box<Lease>),
    /// `--min-interval` has found another drill.
    Unneeded(String),
}

async fn take_lease(
    client: &mut Client,
    status: &DrillStatus,
    min_interval: Option<Duration>,
) -> Result<Start, Failure> {
    let lease = Lease::new(client.api().clone(), status);
    if let Some(previous) = &status.running {
        let (id, seconds) = (previous.id, previous.expires_in);
        anstream::eprintln!(
            "waiting up to {seconds:.0} s to see whether drill {id} is still running"
        );
        lease.wait_for_previous().await.map_err(refused)?;
    }
    if let Some(interval) = min_interval
        && let Some(reason) = results::recent(client, interval).await
    {
        return Ok(Start::Unneeded(reason));
    }
    progress("checking that every master could lead");
    let begin = Instant::now();
    // A refusal may be brief, as after the start of a master.
    let may_pass =
        || status.running.is_none() && begin.elapsed().as_secs_f64() < status.isolation_seconds;
    loop {
        let failure = match client.execute(lease.start()).await {
            Err(failure @ Failure::Conflict(_)) => failure,
            result => return result.map(|_| Start::Leased(Box::new(lease))),
        };
        match client.get(routes::get_drill()).await.ok().and_then(|it| it.value.running) {
            Some(other) if min_interval.is_some() => {
                return Ok(Start::Unneeded(format!("drill {} is running", other.id)));
            }
            _ if may_pass() => tokio::time::sleep(RETRY_DELAY).await,
            // The other drill has a result of its own.
            Some(_) => return Err(failure),
            None => {
                let reason = results::first_line(&failure).trim_end_matches(" (409)");
                results::record_skipped(client, lease.id, reason).await;
                return Err(failure);
            }
        }
    }
}

fn progress(text: &str) {
    // A closed pipe must not end the drill.
    writeln!(io::stderr(), "{}", escape::line(text)).ok();
}

/// Finds a wrong path before the failovers, and leaves an earlier report as it is.
fn check_writable(path: &Path) -> Result<(), Failure> {
    let is_new = path.symlink_metadata().is_err();
    let opened = std::fs::File::options().append(true).create(true).open(path);
    opened
        .and_then(|_| if is_new { std::fs::remove_file(path) } else { Ok(()) })
        .map_err(|error| Failure::Usage(format!("--report {}: {error}", path.display())))
}

fn refused(error: impl std::fmt::Display) -> Failure {
    Failure::Refused(format!("drill live: {error:#}"))
}
