//! The operator commands, over the public HTTP API only; `snapshot`, `recover` and `debug` also
//! read and write what no master has open. This file knows the words of the command
//! line and sends each to the file of its noun. A command that is listed here exists.
//!
//! Reading order: [`target`], [`context`], [`call`], [`client`] (finds the leader, retries what is
//! safe), [`refusal`], [`output`], [`listing`] (what all lists share), [`watch`],
//! [`table`], [`tone`], [`named`], [`selection`], [`mutation`] (what all mutating commands share),
//! [`resource`] (resources as operators write and read them), then one file per noun, [`manual`]
//! and [`completion`].

use std::path::PathBuf;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;

use crate::exit::Failure;
use crate::flags::{self, Origins};

mod commands;

mod client;
mod listing;
mod mutation;
pub(crate) mod output;
mod resolve;
mod resource;
mod selection;
mod watch;

pub(crate) use commands::completion::{ASK, complete};
pub(crate) use listing::Listing;
pub(crate) use output::{Output, print};

use self::client::context;
use self::commands::agent;
use self::commands::apply;
use self::commands::audit;
use self::commands::auth;
use self::commands::completion;
use self::commands::debug;
use self::commands::doctor;
use self::commands::events;
use self::commands::explain;
use self::commands::framework;
use self::commands::maintenance;
use self::commands::manual;
use self::commands::operation;
use self::commands::purge;
use self::commands::quota;
use self::commands::recover;
use self::commands::reservation;
use self::commands::role;
use self::commands::server;
use self::commands::snapshot;
use self::commands::status;
use self::commands::task;
use self::commands::top;
use self::commands::volume;
use self::commands::weight;
use client::target::Target;
use watch::Watch;

/// Commands that ask no masters: a mistake among the contexts is not in their way.
const WITHOUT_CLUSTER: [&str; 4] = ["context", "recover", "man", "completion"];

/// Raft-replicated cluster master for dynamic reservations and persistent volumes
#[derive(Debug, Parser)]
#[command(name = "holdfast", bin_name = "holdfast", version, disable_help_subcommand = true)]
#[command(after_help = "Example: holdfast --master 10.0.0.1:5050,10.0.0.2:5050 status")]
struct Cli {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

/// The commands. The first four are processes: their flags are parsed elsewhere, and they stand
/// here for the list that `--help` prints.
#[derive(Debug, Subcommand)]
enum Command {
    /// Run one master of a cluster (see: holdfast master --help)
    #[command(disable_help_flag = true)]
    Master,
    /// Run the agent of one machine (see: holdfast agent --help), or see to agents: list, inspect,
    /// drain, deactivate, reactivate, gone, reconcile
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Agent {
        #[command(subcommand)]
        command: agent::Command,
    },
    /// Run a local cluster of separate processes (see: holdfast dev --help)
    #[command(disable_help_flag = true)]
    Dev,
    /// Break a local cluster on purpose and check it (see: holdfast drill --help)
    #[command(disable_help_flag = true)]
    Drill,
    /// Measure a cluster (see: holdfast bench --help)
    #[command(disable_help_flag = true)]
    Bench,
    /// Show masters, their agreement, and a summary of the agents
    #[command(after_help = "Example: holdfast status --watch")]
    Status(Watch),
    /// Show masters, agents, reservations and events on one screen, until q is pressed
    #[command(after_help = "Example: holdfast top --interval 5s")]
    Top(top::Top),
    /// Look for whatever is wrong with masters, disks, clocks and agents, and say what to do
    #[command(after_help = "Example: holdfast doctor")]
    Doctor,
    /// Reserve resources of an agent for a role
    Reservation {
        #[command(subcommand)]
        command: reservation::Command,
    },
    /// Persistent volumes
    Volume {
        #[command(subcommand)]
        command: volume::Command,
    },
    /// Do several operations, on one or many agents: all of them, or none
    Apply(apply::Apply),
    /// Destroy and unreserve all of a role, a framework or a label, also on agents that are away
    Purge {
        #[command(subcommand)]
        command: purge::Command,
    },
    /// Say why something does not come about: the first check that fails, agent by agent
    Explain {
        #[command(subcommand)]
        command: explain::Command,
    },
    /// Operations on agents' resources and how they ended
    Operation {
        #[command(subcommand)]
        command: operation::Command,
    },
    /// Frameworks: who uses the cluster
    Framework {
        #[command(subcommand)]
        command: framework::Command,
    },
    /// Tasks of all frameworks
    Task {
        #[command(subcommand)]
        command: task::Command,
    },
    /// Roles and what is held for each
    Role {
        #[command(subcommand)]
        command: role::Command,
    },
    /// The masters: who takes part in the cluster, and how one comes and goes
    Server {
        #[command(subcommand)]
        command: server::Command,
    },
    /// Backups of the masters' state: save one, look into it, and begin again from it
    Snapshot {
        #[command(subcommand)]
        command: snapshot::Command,
    },
    /// Quota of roles: what is kept for each, and what it never exceeds
    Quota {
        #[command(subcommand)]
        command: quota::Command,
    },
    /// Weights of roles
    Weight {
        #[command(subcommand)]
        command: weight::Command,
    },
    /// Maintenance of machines: when they are out of service, and that they go down and up
    Maintenance {
        #[command(subcommand)]
        command: maintenance::Command,
    },
    /// Make the directory of one master the whole cluster, when the majority is lost for good
    #[command(after_help = "Example: holdfast recover --work-dir m3 --dry-run")]
    Recover(recover::Recover),
    /// Look into the directory of a master that does not run, or gather what support needs
    Debug {
        #[command(subcommand)]
        command: debug::Command,
    },
    /// Tell what happens, from now on or from a place of the log
    #[command(after_help = "Example: holdfast events --after 57")]
    Events(events::Events),
    /// The trail of requests
    Audit {
        #[command(subcommand)]
        command: audit::Command,
    },
    /// What the caller may do, access control lists, hashes of secrets
    Auth {
        #[command(subcommand)]
        command: auth::Command,
    },
    /// Clusters with a name, and the flags that each is asked with
    Context {
        #[command(subcommand)]
        command: context::Command,
    },
    /// Write the manual: a page for each command
    #[command(after_help = "Example: holdfast man --dir /usr/local/share/man/man1")]
    Man {
        /// Directory of the pages; it is made where it is missing
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print a script with which a shell completes commands, flags, and what the cluster has
    #[command(after_help = "Example: holdfast completion bash > \
                            /etc/bash_completion.d/holdfast")]
    Completion {
        /// Which shell
        #[arg(value_enum)]
        shell: Shell,
    },
}

/// What the operator commands are. A noun shows the examples of all its commands.
fn definition() -> clap::Command {
    Cli::command().mut_subcommands(|noun| {
        let examples: Vec<String> = noun.get_subcommands().filter_map(example).collect();
        if examples.is_empty() {
            return noun;
        }
        let examples = format!("Examples:\n  {}", examples.join("\n  "));
        noun.after_help(examples)
    })
}

fn example(command: &clap::Command) -> Option<String> {
    let text = command.get_after_help()?.to_string();
    text.lines().find_map(|line| line.strip_prefix("Example: ")).map(str::to_owned)
}

/// Whether `holdfast agent …` asks for agents rather than runs one.
pub(crate) fn is_agent_command(argv: &[String]) -> bool {
    argv.iter().any(|argument| agent::WORDS.contains(&argument.as_str()))
}

/// A command line that was taken.
struct Taken {
    cli: Cli,
    matches: ArgMatches,
    /// Where flags are from that nobody typed.
    origins: Origins,
}

/// Takes a command line, with what its context adds.
fn take(argv: &[String]) -> Result<Taken, Failure> {
    let command = definition().no_binary_name(true);
    let wrong = |error: &clap::Error| flags::failure(error, "");
    let mut matches = command.clone().try_get_matches_from(argv).map_err(|e| wrong(&e))?;
    let mut origins = Origins::default();
    if !matches.subcommand_name().is_some_and(|name| WITHOUT_CLUSTER.contains(&name)) {
        let (mut kept, from) = context::flags(&matches)?;
        if !kept.is_empty() {
            kept.extend_from_slice(argv);
            matches =
                command.try_get_matches_from(kept).map_err(|e| explained(&from, wrong(&e)))?;
        }
        origins = from;
    }
    let cli = Cli::from_arg_matches(&matches).map_err(|e| explained(&origins, wrong(&e)))?;
    Ok(Taken { cli, matches, origins })
}

/// A wrong flag, with the place where it stands.
fn explained(origins: &Origins, failure: Failure) -> Failure {
    match failure {
        Failure::Usage(line) => Failure::Usage(origins.explain(&line)),
        other => other,
    }
}

/// Runs the operator command of `argv`.
pub(crate) async fn run(argv: &[String]) -> Result<(), Failure> {
    let Taken { cli, matches, origins } = take(argv)?;
    let output = cli.target.output;
    let client = cli.target.client(&matches).map_err(|failure| explained(&origins, failure));
    let (mut client, principal) = client?;
    let principal = principal.as_deref();
    match cli.command {
        Command::Master | Command::Dev | Command::Drill | Command::Bench => {
            let text = "master, dev, drill and bench take flags of their own: put the word first";
            Err(Failure::Usage(text.to_owned()))
        }
        Command::Agent { command } => agent::run(&mut client, output, command).await,
        Command::Status(watch) => status::run(&mut client, output, &watch).await,
        Command::Top(top) => top::run(&mut client, &top).await,
        Command::Doctor => doctor::run(&mut client, output).await,
        Command::Reservation { command } => {
            reservation::run(&mut client, output, principal, command).await
        }
        Command::Volume { command } => volume::run(&mut client, output, principal, command).await,
        Command::Apply(apply) => apply::run(&mut client, output, apply).await,
        Command::Purge { command } => purge::run(&mut client, output, command).await,
        Command::Explain { command } => explain::run(&mut client, output, principal, command).await,
        Command::Operation { command } => operation::run(&mut client, output, command).await,
        Command::Framework { command } => framework::run(&mut client, output, command).await,
        Command::Task { command } => task::run(&mut client, output, command).await,
        Command::Role { command } => role::run(&mut client, output, command).await,
        Command::Server { command } => server::run(&mut client, output, command).await,
        Command::Snapshot { command } => snapshot::run(&mut client, output, command).await,
        Command::Quota { command } => quota::run(&mut client, output, command).await,
        Command::Weight { command } => weight::run(&mut client, output, command).await,
        Command::Maintenance { command } => maintenance::run(&mut client, output, command).await,
        Command::Recover(recover) => recover::run(output, recover).await,
        Command::Debug { command } => debug::run(&mut client, output, command).await,
        Command::Events(events) => events::run(&client, output, events).await,
        Command::Audit { command } => audit::run(&mut client, output, command).await,
        Command::Auth { command } => auth::run(&mut client, output, command).await,
        Command::Context { command } => context::run(output, command, &matches),
        Command::Man { dir } => manual::man(&dir),
        Command::Completion { shell } => completion::script(shell),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_sound() {
        definition().debug_assert();
    }

    #[test]
    fn a_process_and_a_noun_share_the_word_agent() {
        let is_command =
            |argv: &[&str]| is_agent_command(&argv.iter().map(|a| (*a).into()).collect::<Vec<_>>());
        assert!(is_command(&["list"]));
        assert!(is_command(&["-o", "json", "inspect", "S0"]));
        assert!(!is_command(&["--master", "a:1", "--work-dir", "d"]));
        assert!(!is_command(&["--help"]));
    }
}
