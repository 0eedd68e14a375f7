//! `holdfast drill NAME`: runs one drill on a running cluster and prints its table.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use chaos::catalog::Drill;
use chaos::cluster::loop_disk::FileSystem;
use chaos::drills::fixture::Options;
use chaos::drills::outcome::Report;
use chaos::drills::storm::{disk_full, power_loss};
use chaos::drills::{framework_failover, quiet_leader};
use chaos::report::record::Record;
use chaos::report::{Summary, count};
use clap::Command;

use super::campaign::handle_interrupts;
use super::degraded::Degraded;
use super::duration;
use crate::cli;
use crate::exit::Failure;
use crate::flags::Process;
use crate::signals::Interrupts;

/// Flags of a drill that runs for a number of rounds: by default five, or one if `ONCE`.
#[derive(Debug, clap::Args)]
struct Rounds<const ONCE: bool = false> {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value = if ONCE { "1" } else { "5" })]
    rounds: u32,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

impl<const ONCE: bool> Rounds<ONCE> {
    fn options(self) -> Options {
        let seed = self.seed.unwrap_or_else(rand::random);
        Options { dir: self.dir, rounds: self.rounds as usize, seed, record: Record::default() }
    }
}

/// Flags of `holdfast drill framework-failover`.
#[derive(Debug, clap::Args)]
struct Failover {
    #[command(flatten)]
    rounds: Rounds,
    /// Total number of tasks to launch, at least one per round
    #[arg(long, value_name = "N", default_value = "50")]
    tasks: u32,
}

/// Flags of `holdfast drill quiet-leader`.
#[derive(Debug, clap::Args)]
struct Quiet {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Duration of the drill
    #[arg(long = "for", value_name = "DURATION", default_value = "10mins", value_parser = duration)]
    time: Duration,
    /// Number of busy-looping threads
    #[arg(long, value_name = "N", default_value = "2")]
    hogs: u32,
}

/// Flags of `holdfast drill power-loss`.
#[derive(Debug, clap::Args)]
struct PowerLoss {
    #[command(flatten)]
    rounds: Rounds,
    /// File system of each host: ext4 or xfs
    #[arg(long, value_name = "TYPE", default_value = "ext4", value_parser = file_system)]
    file_system: FileSystem,
    /// Write the calls and their results as JSON lines, for another linearizability checker
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

/// Flags of `holdfast drill disk-full`.
#[derive(Debug, clap::Args)]
struct DiskFull {
    #[command(flatten)]
    rounds: Rounds,
    /// Write the calls and their results as JSON lines, for another linearizability checker
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

/// Runs a drill that moves the cluster to other disks. An interrupt lets it move the cluster back.
async fn run_on_own_disks<E: Display>(
    name: &str,
    options: Options,
    run: impl AsyncFnOnce(Options) -> Result<Report, E>,
) -> Result<Summary, Failure> {
    let refused = |error: &dyn Display| Failure::Refused(format!("drill {name}: {error:#}"));
    let interrupts = Interrupts::new().map_err(|error| refused(&error))?;
    let record = options.record.clone();
    let summary: Summary = tokio::select! {
        report = Box::pin(run(options)) => report.map_err(|error| refused(&error))?.into(),
        error = handle_interrupts(interrupts, &record) => return Err(refused(&error)),
    };
    if !record.is_running() && summary.violations.is_empty() {
        return Err(refused(&"interrupted"));
    }
    Ok(summary)
}

fn file_system(text: &str) -> Result<FileSystem, String> {
    match text {
        "ext4" => Ok(FileSystem::Ext4),
        "xfs" => Ok(FileSystem::Xfs),
        _ => Err("expected ext4 or xfs".to_owned()),
    }
}

/// Returns a drill's own command, unless it runs only with `drill run`.
#[expect(clippy::too_many_lines, reason = "one arm for each drill")]
fn process(drill: Drill) -> Option<Process> {
    let (name, about) = match drill {
        Drill::LeaderKill => (
            "drill leader-kill",
            "Kills the leader with calls in flight and checks that nothing is lost",
        ),
        Drill::FrameworkFailover => (
            "drill framework-failover",
            "Kills the leader under a framework with tasks on volumes, and checks that no task is \
             lost or started twice",
        ),
        Drill::ReplaceMembers => (
            "drill replace-members",
            "Replaces every master by another one with calls in flight, the leader last, and \
             checks that nothing is lost",
        ),
        Drill::QuietLeader => (
            "drill quiet-leader",
            "Saturates the CPU next to a cluster under load, and counts spurious elections",
        ),
        Drill::AgentKill => (
            "drill agent-kill-mid-operation",
            "Kills an agent with orders in flight, and checks that each is applied atomically",
        ),
        Drill::AgentReboot => (
            "drill agent-reboot",
            "Kills an agent with its tasks, simulates a reboot, and checks that it \
             comes back under its id with all its volumes",
        ),
        Drill::AgentPartition => (
            "drill agent-partition",
            "Pauses or partitions an agent, for less and for more than the ping timeout, and \
             checks that it returns with nothing lost or duplicated",
        ),
        Drill::StaleCheckpoint => (
            "drill stale-checkpoint",
            "Restores an old checkpoint on an agent, and checks that this is detected, that no \
             data is removed, and that the remedies work",
        ),
        Drill::MastersWiped => (
            "drill masters-wiped",
            "Wipes or rolls back all masters' directories, and checks that agents reject them \
             and keep their data until the directories are restored",
        ),
        Drill::DiskFull => (
            "drill disk-full",
            "Fills the disks of one, most and all masters and of an agent, and checks that reads \
             and releases go on and that nothing acknowledged is lost",
        ),
        Drill::ServiceFailover => (
            "drill service-failover",
            "Kills the leader, agent and server of a PostgreSQL service and updates it, and \
             checks that no committed row is lost",
        ),
        Drill::VolumeMove => (
            "drill volume-move",
            "Moves a PostgreSQL instance between agents while the leader, the source and the \
             target are killed, and checks that no committed row is lost",
        ),
        Drill::MachineLoss => (
            "drill machine-loss",
            "Backs up PostgreSQL to S3 while the leader and the agents are killed, wipes its \
             agent and recovers it, and checks that no row from before the backup is lost",
        ),
        Drill::PowerLoss => (
            "drill power-loss",
            "Cuts the power of one, most and all hosts, and checks that nothing is lost",
        ),
        Drill::Degraded => (
            "drill degraded",
            "Slows or blocks a part of the leader, a follower and all masters, and checks that \
             writes resume in time whenever a majority can commit",
        ),
        _ => return None,
    };
    Some(Process { name, about, example: example(drill) })
}

fn example(drill: Drill) -> &'static str {
    match drill {
        Drill::LeaderKill | Drill::MachineLoss => "--rounds 3",
        Drill::FrameworkFailover => "--rounds 3 --tasks 10",
        Drill::ReplaceMembers => "--rounds 1",
        Drill::QuietLeader => "--for 30mins",
        Drill::PowerLoss => "--rounds 20 --file-system xfs",
        Drill::DiskFull => "--rounds 10 --history calls.jsonl",
        Drill::Degraded => "--faults hung-disk,lossy --on leader",
        _ => "--rounds 50",
    }
}

/// Builds the definition of a drill's own command.
pub(super) fn command(drill: Drill) -> Option<Command> {
    process(drill).map(|process| match drill {
        Drill::FrameworkFailover => process.command::<Failover>(),
        Drill::QuietLeader => process.command::<Quiet>(),
        Drill::PowerLoss => process.command::<PowerLoss>(),
        Drill::DiskFull => process.command::<DiskFull>(),
        Drill::Degraded => process.command::<Degraded>(),
        Drill::ReplaceMembers => process.command::<Rounds<true>>(),
        _ => process.command::<Rounds>(),
    })
}

/// Runs a drill and prints its report. A violation is a failure.
pub(super) async fn run(drill: Drill, argv: &[String]) -> Result<(), Failure> {
    let name = drill.name();
    let process = process(drill).ok_or_else(|| {
        Failure::Usage(format!("drill: '{name}' runs by duration; use: holdfast drill run {name}"))
    })?;
    let run_rounds = |options| Box::pin(drill.run(options, Duration::ZERO));
    let summary = match drill {
        Drill::FrameworkFailover => {
            let (Failover { rounds, tasks }, _) = process.parse(argv)?;
            Box::pin(framework_failover::run(rounds.options(), tasks as usize)).await
        }
        Drill::QuietLeader => {
            let (Quiet { dir, time, hogs }, _) = process.parse(argv)?;
            quiet_leader::run(&dir, time, hogs as usize, &Record::default()).await
        }
        Drill::ReplaceMembers => run_rounds(process.parse::<Rounds<true>>(argv)?.0.options()).await,
        Drill::PowerLoss => {
            let (PowerLoss { rounds, file_system, history }, _) = process.parse(argv)?;
            let run = async |it| power_loss::run(it, file_system, history.as_deref()).await;
            Ok(run_on_own_disks(name, rounds.options(), run).await?)
        }
        Drill::DiskFull => {
            let (DiskFull { rounds, history }, _) = process.parse(argv)?;
            let run = async |it| disk_full::run(it, history.as_deref()).await;
            Ok(run_on_own_disks(name, rounds.options(), run).await?)
        }
        Drill::Degraded => Ok(process.parse::<Degraded>(argv)?.0.run(argv).await?),
        _ => run_rounds(process.parse::<Rounds>(argv)?.0.options()).await,
    };
    let summary = summary.map_err(|error| Failure::Refused(format!("drill {name}: {error:#}")))?;
    cli::print(&format!("{summary}\n"))?;
    match summary.violations.len() {
        0 => Ok(()),
        number => Err(Failure::Refused(format!("drill {name}: {}", count(number, "violation")))),
    }
}
