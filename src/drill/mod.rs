//! `holdfast drill`: parses flags, runs a drill of the `chaos` crate and prints its report.
//!
//! - `campaign.rs`: `drill list` and `drill run`
//! - `agents.rs`, `masters.rs`: single drills on agents and on masters

use std::fmt::Display;
use std::path::PathBuf;

use chaos::catalog::Drill;
use chaos::report::record::Record;
use clap::Command;

use crate::cli;
use crate::exit::Failure;
use crate::flags::Process;

use self::agents::AgentDrill;

mod agents;
mod campaign;
mod masters;

/// `holdfast drill list` has no flags.
#[derive(Debug, clap::Args)]
struct List;

/// Flags of `holdfast drill leader-kill`.
#[derive(Debug, clap::Args)]
struct LeaderKill {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of leaders to kill
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: u32,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

/// Flags of `holdfast drill framework-failover`.
#[derive(Debug, clap::Args)]
struct FrameworkFailover {
    /// Directory of a running `holdfast dev` cluster
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of leaders to kill
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: u32,
    /// Total number of tasks to launch, at least one per round
    #[arg(long, value_name = "N", default_value = "50")]
    tasks: u32,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

const DRILL: Process = Process {
    name: "drill",
    about: "Injects faults into a local cluster and checks that no acknowledged write is lost",
    example: "run all --minutes 20 --report drills.html",
};

/// The text of `holdfast drill --help` before the list of drills.
const USAGE: &str = "\
Injects faults into a local cluster and checks that no acknowledged write is lost

Usage: holdfast drill list
       holdfast drill run <DRILL>...|all [--minutes M] [--seed S] [--report FILE.html]
       holdfast drill <DRILL> [FLAGS]

Example: holdfast drill run all --minutes 20 --report drills.html

These drills run only with `drill run`: storm, partitions, kill-storm, leader-hunt,
dropped-packets, lost-answers and large-state.

Drills, with the duration of a round and the injected fault:
";

const LIST: Process = Process {
    name: "drill list",
    about: "Lists all drills, with the duration of a round and the injected fault",
    example: "",
};

const LEADER_KILL: Process = Process {
    name: "drill leader-kill",
    about: "Kills the leader with calls in flight and checks that nothing is lost",
    example: "--rounds 3",
};

const FRAMEWORK_FAILOVER: Process = Process {
    name: "drill framework-failover",
    about: "Kills the leader under a framework with tasks on volumes, and checks that no task is \
            lost or started twice",
    example: "--rounds 3 --tasks 10",
};

/// Builds the definition of `holdfast drill` and its subcommands.
pub(crate) fn command() -> Command {
    DRILL
        .group()
        .subcommand_required(true)
        .subcommand(LIST.group())
        .subcommand(campaign::command())
        .subcommand(LEADER_KILL.command::<LeaderKill>())
        .subcommand(FRAMEWORK_FAILOVER.command::<FrameworkFailover>())
        .subcommands(masters::commands())
        .subcommands(agents::commands())
}

/// Runs the drill that `argv` names.
pub(crate) async fn run(argv: &[String]) -> Result<(), Failure> {
    let Some((name, flags)) = argv.split_first() else {
        return Err(Failure::Usage(
            "drill: expected a drill name; see: holdfast drill list".to_owned(),
        ));
    };
    match name.as_str() {
        "list" => LIST.parse::<List>(flags).and_then(|_| cli::print(&campaign::list())),
        "run" => campaign::run(flags).await,
        "leader-kill" => leader_kill(flags).await,
        "framework-failover" => framework_failover(flags).await,
        "replace-members" => masters::replace(flags).await,
        "quiet-leader" => masters::quiet(flags).await,
        "--help" | "-h" => Err(Failure::Help(format!("{USAGE}{}", campaign::list()))),
        other => match (AgentDrill::parse(other), Drill::parse(other)) {
            (Some(drill), _) => drill.run(flags).await,
            (None, Some(_)) => Err(Failure::Usage(format!(
                "drill: '{other}' runs by duration; use: holdfast drill run {other}"
            ))),
            (None, None) => Err(Failure::Usage(format!(
                "drill: there is no drill '{other}'; see: holdfast drill list"
            ))),
        },
    }
}

async fn leader_kill(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = LEADER_KILL.parse::<LeaderKill>(argv)?;
    let options = chaos::drills::leader_kill::Options {
        dir: flags.dir,
        rounds: usize::try_from(flags.rounds).expect("a 32-bit number fits in usize"),
        seed: flags.seed,
        record: Record::default(),
    };
    let report = chaos::drills::leader_kill::run(options)
        .await
        .map_err(|error| Failure::Refused(format!("drill leader-kill: {error:#}")))?;
    print_report("leader-kill", &report, report.violations().count())
}

async fn framework_failover(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = FRAMEWORK_FAILOVER.parse::<FrameworkFailover>(argv)?;
    let number = |count: u32| usize::try_from(count).expect("a 32-bit number fits in usize");
    let options = chaos::drills::framework_failover::Options {
        dir: flags.dir,
        rounds: number(flags.rounds),
        tasks: number(flags.tasks),
        seed: flags.seed,
        record: Record::default(),
    };
    let report = chaos::drills::framework_failover::run(options)
        .await
        .map_err(|error| Failure::Refused(format!("drill framework-failover: {error:#}")))?;
    print_report("framework-failover", &report, report.violations().count())
}

/// Prints the table; a violation is a failure.
fn print_report(name: &str, report: &dyn Display, violations: usize) -> Result<(), Failure> {
    cli::print(&format!("{report}\n"))?;
    match violations {
        0 => Ok(()),
        count => Err(Failure::Refused(format!("drill {name}: {count} violations"))),
    }
}
