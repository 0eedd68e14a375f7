//! The command-line definitions of the `replace-members` and `quiet-leader` drills.

use std::path::PathBuf;
use std::time::Duration;

use chaos::drills::{leader_kill, quiet_leader, replace_members};
use chaos::report::record::Record;
use clap::Command;

use crate::exit::Failure;
use crate::flags::Process;

const REPLACE: Process = Process {
    name: "drill replace-members",
    about: "Replaces every master by another one with calls in flight, the leader last, and checks \
            that nothing is lost",
    example: "--rounds 1",
};

const QUIET: Process = Process {
    name: "drill quiet-leader",
    about: "Saturates the CPU next to a cluster under load, and counts spurious elections",
    example: "--for 30mins",
};

/// Builds the definitions of these drills.
pub(super) fn commands() -> [Command; 2] {
    [REPLACE.command::<Replace>(), QUIET.command::<Quiet>()]
}

/// Flags of `holdfast drill replace-members`.
#[derive(Debug, clap::Args)]
struct Replace {
    /// Directory of a running `holdfast dev` cluster of three masters
    #[arg(long, value_name = "DIR", default_value = "./holdfast-dev")]
    dir: PathBuf,
    /// Number of times to replace all masters
    #[arg(long, value_name = "N", default_value = "1")]
    rounds: u32,
    /// Random seed [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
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

pub(super) async fn replace(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = REPLACE.parse::<Replace>(argv)?;
    let options = leader_kill::Options {
        dir: flags.dir,
        rounds: number(flags.rounds),
        seed: flags.seed,
        record: Record::default(),
    };
    let report = replace_members::run(options)
        .await
        .map_err(|error| Failure::Refused(format!("drill replace-members: {error:#}")))?;
    super::print_report("replace-members", &report, report.violations.len())
}

pub(super) async fn quiet(argv: &[String]) -> Result<(), Failure> {
    let (flags, _) = QUIET.parse::<Quiet>(argv)?;
    let options = quiet_leader::Options {
        dir: flags.dir,
        time: flags.time,
        hogs: number(flags.hogs),
        record: Record::default(),
    };
    let report = quiet_leader::run(options)
        .await
        .map_err(|error| Failure::Refused(format!("drill quiet-leader: {error:#}")))?;
    super::print_report("quiet-leader", &report, report.elections.len())
}

fn number(count: u32) -> usize {
    usize::try_from(count).expect("a 32-bit number fits in usize")
}

fn duration(text: &str) -> Result<Duration, String> {
    resources::format::parse::duration(text).map_err(|error| error.to_string())
}
