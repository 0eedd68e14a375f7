//! `holdfast drill list` and `holdfast drill run`: runs several drills in sequence, starting a
//! cluster if needed, and writes one report.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use chaos::catalog::Drill;
use chaos::client::Client;
use chaos::client::monitor::Monitor;
use chaos::cluster::{Cluster, Member};
use chaos::drills::fixture::Options;
use chaos::report::html::{DrillRun, Run};
use chaos::report::record::{Record, Span};
use chaos::report::{Summary, count};
use clap::Command;
use rand::RngExt as _;

use crate::cli;
use crate::dev;
use crate::exit::Failure;
use crate::flags::Process;
use crate::progress::Progress;
use crate::signals::Interrupts;

/// Timeout of the monitor's requests.
const MONITOR_TIMEOUT: Duration = Duration::from_millis(500);

/// Candidate base ports for a new cluster, and the offsets that it uses from the base.
const PORTS: [u16; 6] = [5050, 9050, 13_050, 17_050, 21_050, 25_050];
const OFFSETS: [u16; 12] = [0, 1, 2, 11, 12, 13, 1000, 1001, 1002, 2000, 2001, 2002];

/// The drills that are operator commands, with the duration of a round and the fault.
const OPERATOR_DRILLS: [(&str, Option<Duration>, &str); 2] = [
    (
        "live",
        Some(Duration::from_secs(10)),
        "On a cluster in use: leadership is transferred, and the leader is isolated",
    ),
    ("restore", None, "No fault: a backup of the masters is restored in a private directory"),
];

const RUN: Process = Process {
    name: "drill run",
    about: "Runs drills in sequence and checks every response. The drills share the time; `all` \
         omits quiet-leader and large-state, whose results depend on the machine",
    example: "storm partitions --minutes 5",
};

/// `holdfast drill run`.
pub(super) fn command() -> Command {
    RUN.command::<Flags>()
}

/// Flags of `holdfast drill run`.
#[derive(Debug, clap::Args)]
struct Flags {
    /// Names of drills, or `all`
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Approximate total duration in minutes
    #[arg(long, value_name = "M", default_value = "5", value_parser = minutes)]
    minutes: Duration,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Directory of a `holdfast dev` cluster; if none is running, one with three masters and three
    /// agents is started there and stopped afterwards
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Write an HTML report with a timeline of the run
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
}

/// A line for each drill.
pub(super) fn list() -> String {
    let local = Drill::ALL.map(|it| (it.name(), Some(it.round_time()), it.description()));
    let all: Vec<_> = OPERATOR_DRILLS.into_iter().chain(local).collect();
    let width = all.iter().map(|(name, ..)| name.len()).max().unwrap_or_default();
    let line = |(name, time, description): (&str, Option<Duration>, &str)| {
        let time = time.map_or("-".to_owned(), |time| format!("{} s", time.as_secs()));
        format!("  {name:width$}  {time:>5}  {description}\n")
    };
    all.into_iter().map(line).collect()
}

/// Runs the drills that `argv` names.
pub(super) async fn run(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = RUN.parse::<Flags>(argv)?;
    let drills = select_drills(&flags.names)?;
    let dir = std::path::absolute(&flags.dir).map_err(|error| refused(&error))?;
    let interrupts = Interrupts::new().map_err(|error| refused(&error))?;
    let is_started_here = start(&dir).await?;
    let record = Record::default();
    let run = tokio::select! {
        run = run_all(&flags, &drills, &dir, &record) => run,
        error = handle_interrupts(interrupts, &record) => Err(refused(&error)),
    };
    if is_started_here {
        dev::run(&["stop".to_owned(), format!("--dir={}", dir.display())]).await?;
    }
    let run = run?;
    if let Some(path) = &flags.report {
        fs::write(path, run.to_html()).map_err(|error| {
            Failure::Refused(format!("drill run: {} cannot be written: {error}", path.display()))
        })?;
        cli::print(&format!("report: {}\n", path.display()))?;
    }
    print_totals(&run)
}

/// Cancels the run on the first signal, and aborts it on the second.
pub(super) async fn handle_interrupts(mut interrupts: Interrupts, record: &Record) -> &'static str {
    interrupts.next().await;
    record.cancel();
    tracing::info!("finishing the round and repairing the cluster; press Ctrl-C again to skip");
    interrupts.next().await;
    "interrupted twice: faults may still be active; see: holdfast dev stop"
}

fn select_drills(names: &[String]) -> Result<Vec<Drill>, Failure> {
    if names == ["all"] {
        return Ok(Drill::ALL.into_iter().filter(|drill| drill.is_in_all()).collect());
    }
    let find = |name: &String| {
        Drill::parse(name).ok_or_else(|| {
            Failure::Usage(if OPERATOR_DRILLS.iter().any(|(it, ..)| it == name) {
                format!("drill run: '{name}' is no local drill; use: holdfast drill {name}")
            } else {
                format!("drill run: there is no drill '{name}'; see: holdfast drill list")
            })
        })
    };
    names.iter().map(find).collect()
}

/// Starts the cluster in `dir` unless it is fully running; returns whether it did.
async fn start(dir: &Path) -> Result<bool, Failure> {
    let mut argv = vec!["--detach".to_owned(), format!("--dir={}", dir.display())];
    if let Ok(cluster) = Cluster::open(dir) {
        let runs = |member| cluster.is_alive(member);
        if cluster.members().all(runs) {
            return Ok(false);
        }
        dev::run(&argv).await?;
        return Ok(true);
    }
    // Use short agent timeouts, so that drills need not wait long.
    argv.extend(
        [
            "--agents=3",
            "--master-flag=allocation-interval=100ms",
            "--master-flag=agent-ping-timeout=1secs",
            "--master-flag=max-agent-ping-timeouts=2",
        ]
        .map(str::to_owned),
    );
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let are_free = |first: &u16| OFFSETS.iter().all(|offset| is_free(first + offset));
    // If all are taken, `dev` reports the conflict.
    argv.push(format!("--port={}", PORTS.into_iter().find(are_free).unwrap_or(PORTS[0])));
    dev::run(&argv).await?;
    Ok(true)
}

async fn run_all(
    flags: &Flags,
    drills: &[Drill],
    dir: &Path,
    record: &Record,
) -> Result<Run, Failure> {
    let seed = flags.seed.unwrap_or_else(|| rand::rng().random());
    let (names, minutes) = (flags.names.join(" "), flags.minutes.as_secs_f64() / 60.0);
    let command = format!("holdfast drill run {names} --minutes {minutes} --seed {seed}");
    let (mut run, monitor) = begin_run(command, dir, record).map_err(|error| refused(&error))?;
    let weights: u32 = drills.iter().map(|drill| drill.weight()).sum();
    for drill in drills.iter().take_while(|_| record.is_running()) {
        let time = flags.minutes * drill.weight() / weights.max(1);
        let rounds = drill.rounds_in(time);
        let options = Options { dir: dir.to_owned(), seed, rounds, record: record.clone() };
        cli::print(&format!("{}: about {} s\n", drill.name(), time.as_secs()))?;
        let from = record.now();
        let progress = Progress::start(format!("running {}", drill.name()));
        let summary = Box::pin(drill.run(options, time)).await.unwrap_or_else(|error| Summary {
            violations: vec![format!("the drill could not start: {error:#}")],
            ..Summary::default()
        });
        drop(progress);
        let (name, minutes) = (drill.name(), time.as_secs_f64() / 60.0);
        let drill_run = DrillRun {
            name,
            description: drill.description(),
            span: Span { from, until: record.now() },
            summary,
            rerun_command: format!(
                "holdfast drill run {name} --minutes {minutes:.1} --seed {seed}"
            ),
        };
        cli::print(&line(&drill_run))?;
        let is_broken = !drill_run.summary.violations.is_empty();
        run.drills.push(drill_run);
        if is_broken {
            // The cluster may be damaged, so later drills would only repeat the violation.
            break;
        }
    }
    drop(monitor);
    Ok(Run { duration: record.now(), recording: record.snapshot(), ..run })
}

/// Starts to monitor the cluster, and returns a run that has no drills yet.
pub(super) fn begin_run(
    command: String,
    dir: &Path,
    record: &Record,
) -> Result<(Run, Monitor), String> {
    let cluster = Cluster::open(dir).map_err(|error| format!("{error:#}"))?;
    let client = Client::of_master(cluster.argv(Member::Master(0)))
        .and_then(|client| client.with_timeout(MONITOR_TIMEOUT))
        .map_err(|error| format!("{error:#}"))?;
    let run = Run {
        command,
        started_at: SystemTime::now(),
        duration: Duration::ZERO,
        members: cluster.members().map(|member| cluster.name(member)).collect(),
        drills: Vec::new(),
        recording: record.snapshot(),
        headline: None,
    };
    Ok((run, Monitor::start(dir, client, record.clone())))
}

/// Formats the result of one drill.
fn line(drill_run: &DrillRun) -> String {
    let mut text = drill_run.summary.worst_pause().map_or(String::new(), |it| format!("  {it}\n"));
    text += &format!(
        "  {}, {} operations checked in {:.0} s, {}\n",
        count(drill_run.summary.rounds, "round"),
        drill_run.summary.operations,
        drill_run.span.length().as_secs_f64(),
        count(drill_run.summary.violations.len(), "violation")
    );
    for miss in &drill_run.summary.misses {
        text += &format!("  missed: {miss}\n");
    }
    for violation in &drill_run.summary.violations {
        text += &format!("  violation: {violation}\n");
    }
    for skipped in &drill_run.summary.skipped {
        text += &format!("  skipped: {skipped}\n");
    }
    text
}

/// Prints the totals; fails if there was a violation.
fn print_totals(run: &Run) -> Result<(), Failure> {
    let violations = run.violations();
    let operations = run.operations();
    let faults = count(run.recording.faults.len(), "fault");
    let total = count(violations.len(), "violation");
    cli::print(&format!("{faults}, {operations} operations checked, {total}\n"))?;
    match violations.first() {
        None if run.recording.is_cancelled => Err(refused(&"interrupted")),
        None => Ok(()),
        Some(first) => Err(Failure::Refused(format!(
            "drill run: {total}; the first: {first}; to reproduce: {}",
            run.command
        ))),
    }
}

fn minutes(text: &str) -> Result<Duration, String> {
    let invalid = || format!("'{text}' is not a positive number of minutes");
    let minutes: f64 = text.parse().map_err(|_| invalid())?;
    let time = Duration::try_from_secs_f64(minutes * 60.0).map_err(|_| invalid())?;
    if time.is_zero() { Err(invalid()) } else { Ok(time) }
}

fn refused(error: &dyn std::fmt::Display) -> Failure {
    Failure::Refused(format!("drill run: {error:#}"))
}
