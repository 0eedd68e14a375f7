//! `holdfast drill`: parses flags, runs a drill of the `chaos` crate and prints its report.
//!
//! - `campaign.rs`: `drill list` and `drill run`
//! - `single.rs`: `drill NAME`
//! - `degraded.rs`: the flags and reports of `drill degraded`

use std::time::Duration;

use chaos::catalog::Drill;
use clap::Command;

use crate::cli;
use crate::exit::Failure;
use crate::flags::Process;

mod campaign;
mod degraded;
mod single;

/// `holdfast drill list` has no flags.
#[derive(Debug, clap::Args)]
struct List;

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
       holdfast drill live [--rounds N] [--report FILE] [--yes]
       holdfast drill results
       holdfast drill schedule <DURATION>|off
       holdfast drill restore <BACKUP> [--keys FILE]

Example: holdfast drill run all --minutes 20 --report drills.html

`live` and `restore` need no local cluster, and do not run with `drill run`.
These drills run only with `drill run`: storm, partitions, kill-storm, leader-hunt,
dropped-packets, lost-answers and large-state.

Drills, with the duration of a round and the injected fault:
";

const LIST: Process = Process {
    name: "drill list",
    about: "Lists all drills, with the duration of a round and the injected fault",
    example: "",
};

fn duration(text: &str) -> Result<Duration, String> {
    resources::format::parse::duration(text).map_err(|error| error.to_string())
}

/// Builds the definition of `holdfast drill` and its subcommands.
pub(crate) fn command() -> Command {
    DRILL
        .group()
        .subcommand_required(true)
        .subcommand(LIST.group())
        .subcommand(campaign::command())
        .subcommands(Drill::ALL.into_iter().filter_map(single::command))
}

/// Returns whether `argv` is that of a drill among the operator commands. Their global flags may
/// come first.
pub(crate) fn is_live(argv: &[String]) -> bool {
    argv.iter()
        .position(|it| ["live", "results", "schedule", "restore"].contains(&it.as_str()))
        .is_some_and(|at| at == 0 || argv[0].starts_with('-'))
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
        "--help" | "-h" => Err(Failure::Help(format!("{USAGE}{}", campaign::list()))),
        other => match Drill::parse(other) {
            Some(drill) => single::run(drill, flags).await,
            None => Err(Failure::Usage(format!(
                "drill: there is no drill '{other}'; see: holdfast drill list"
            ))),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A new subcommand must be listed, or be named here as no drill.
    #[test]
    fn the_list_has_every_drill() {
        let (local, all) = (command(), cli::definition());
        let operator = all.find_subcommand("drill").unwrap();
        let commands = local.get_subcommands().chain(operator.get_subcommands());
        let drills: BTreeSet<&str> = commands
            .map(Command::get_name)
            .filter(|name| !["list", "run", "results", "schedule"].contains(name))
            .chain(Drill::ALL.map(Drill::name))
            .collect();
        let list = campaign::list();
        let listed = list.lines().filter_map(|line| line.split_whitespace().next());
        assert_eq!(listed.collect::<BTreeSet<_>>(), drills);
        assert!(drills.contains("live"));
    }
}
