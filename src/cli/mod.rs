//! The operator commands. They use only the public HTTP API, except that `snapshot`, `recover`,
//! `audit` and `debug` also work on the files of a stopped master. This file defines the command
//! line and dispatches to `commands/`.
//!
//! - `client/`: connection flags, contexts, leader discovery and retries
//! - `commands/`: one module per noun
//! - `output/`: output formats, tables and escaping
//! - `listing.rs`, `watch.rs`, `selection.rs`: sorting, `--watch` and filters of list commands
//! - `mutation.rs`: flags and results shared by mutating commands
//! - `resolve/`: abbreviated ids and names
//! - `resource.rs`: parsing and display of resources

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

pub(crate) use commands::completion::{COMPLETE_COMMAND, complete};
pub(crate) use commands::help::expand_help;
pub(crate) use listing::Listing;
pub(crate) use output::human::translate;
pub(crate) use output::{Output, print};

pub(crate) use self::commands::init::superseded_lines;
use self::commands::{
    agent, apply, audit, auth, backup, ca, completion, context, debug, doctor, events, explain,
    framework, help, import, init, maintenance, manual, operation, principal, purge, quota,
    recover, reservation, restore, role, secret, server, service, snapshot, status, task, team,
    token, top, volume, weight,
};
use client::Client;
use client::key::Key;
use client::target::Target;
use watch::Watch;

/// Commands that contact no master, and so must work even if the current context is invalid.
const WITHOUT_CLUSTER: [&str; 7] =
    ["context", "init", "join", "recover", "man", "completion", "help"];

/// Manage reservations and persistent volumes on a highly available cluster
#[derive(Debug, Parser)]
#[command(name = "holdfast", bin_name = "holdfast", version, disable_help_subcommand = true)]
#[command(after_help = "Example: holdfast apply -f volumes.yaml --wait")]
struct Cli {
    #[command(flatten)]
    target: Target,
    /// Output format: table, wide, json or yaml
    #[arg(short, long, global = true, value_enum, default_value = "table")]
    #[arg(value_name = "FORMAT", hide_possible_values = true)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

/// The top-level commands. `master`, `agent`, `dev`, `drill`, `bench` and `stop-tasks` parse their
/// flags elsewhere and appear here so that `--help` lists them. `drill live` is parsed here.
#[derive(Debug, Subcommand)]
enum Command {
    /// Run one master of a cluster
    #[command(disable_help_flag = true)]
    Master,
    /// Run an agent, or list, inspect, drain and remove agents
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Agent {
        #[command(subcommand)]
        command: agent::Command,
    },
    /// Run a local cluster of separate processes
    #[command(disable_help_flag = true)]
    Dev,
    /// Inject faults into a cluster and check its invariants
    Drill {
        #[command(subcommand)]
        command: commands::drill::Command,
    },
    /// Benchmark a cluster
    #[command(disable_help_flag = true)]
    Bench,
    /// Stop this host's tasks before it shuts down
    #[command(disable_help_flag = true)]
    StopTasks,
    /// Write the configuration and credentials of a secured cluster
    #[command(after_help = "Example: holdfast init --masters 10.0.0.1,10.0.0.2,10.0.0.3 \
                            --agents 10.0.0.4,10.0.0.5 --out production")]
    Init(init::Init),
    /// Create, list and revoke the tokens with which hosts join
    Token {
        #[command(subcommand)]
        command: token::Command,
    },
    /// Rotate and export the cluster's certificate authorities
    Ca {
        #[command(subcommand)]
        command: ca::Command,
    },
    /// Add this host to a cluster, or give its agent a new address
    #[command(after_help = "Example: holdfast join 10.0.0.1 --token TOKEN")]
    Join(init::join::Join),
    /// Set, unset and list the flags that all masters or agents share
    Settings {
        #[command(subcommand)]
        command: commands::settings::Command,
    },
    /// Show and finish an upgrade of the cluster
    Upgrade {
        #[command(subcommand)]
        command: commands::upgrade::Command,
    },
    /// Show the masters' roles and digests, and a summary of the agents
    #[command(after_help = "Example: holdfast status --watch")]
    Status(Watch),
    /// Show a live view of the cluster; press q to quit
    #[command(after_help = "Example: holdfast top --interval 5s")]
    Top(top::Top),
    /// Check masters, disks, clocks and agents, and suggest fixes
    #[command(after_help = "Example: holdfast doctor")]
    Doctor {
        /// Repeat the checks for up to this time, until they find no problem and no warning
        #[arg(long, value_name = "DURATION", value_parser = mutation::duration)]
        wait: Option<std::time::Duration>,
    },
    /// Cycle a lost machine's power, and start its instances elsewhere
    #[command(after_help = "Example: holdfast heal --cycle /etc/holdfast/power-cycle --dry-run")]
    Heal(commands::heal::Heal),
    /// Report a timer's runs, or retire one that no longer runs
    Timer {
        #[command(subcommand)]
        command: commands::timers::Command,
    },
    /// Deploy, inspect, restore and recover services; read their logs
    Service {
        #[command(subcommand)]
        command: service::Command,
    },
    /// Set, list and delete the secrets of services
    Secret {
        #[command(subcommand)]
        command: secret::Command,
    },
    /// Create, list and verify backups of the volumes of services
    Backup {
        #[command(subcommand)]
        command: backup::Command,
    },
    /// List, create, renew and delete reservations
    Reservation {
        #[command(subcommand)]
        command: reservation::Command,
    },
    /// Create, resize, move, export and destroy persistent volumes
    Volume {
        #[command(subcommand)]
        command: volume::Command,
    },
    /// List, inspect and cancel moves of volumes between agents
    Move {
        #[command(subcommand)]
        command: volume::moves::Command,
    },
    /// Change several reservations and volumes in one transaction
    Apply(apply::Apply),
    /// Delete the volumes and reservations of a role, framework or label
    Purge {
        #[command(subcommand)]
        command: purge::Command,
    },
    /// Explain why a reservation, volume or offer is not possible
    Explain {
        #[command(subcommand)]
        command: explain::Command,
    },
    /// List, inspect and wait for resource operations
    Operation {
        #[command(subcommand)]
        command: operation::Command,
    },
    /// List, inspect and tear down frameworks
    Framework {
        #[command(subcommand)]
        command: framework::Command,
    },
    /// List and kill tasks, read their logs and run commands in them
    Task {
        #[command(subcommand)]
        command: task::Command,
    },
    /// Run one task, stream its output and exit with its exit code
    #[command(after_help = "Example: holdfast run --volume cache-0-data -- ls -l data")]
    Run(commands::run::Run),
    /// List roles with their resources, and guard roles
    Role {
        #[command(subcommand)]
        command: role::Command,
    },
    /// Manage the masters: membership and leadership
    Server {
        #[command(subcommand)]
        command: server::Command,
    },
    /// Save, inspect, verify and restore backups of the masters' state
    Snapshot {
        #[command(subcommand)]
        command: snapshot::Command,
    },
    /// Review and finish a restore or recovery of the masters
    #[command(after_help = "To restore a service's data, see: holdfast help service restore")]
    Restore {
        #[command(subcommand)]
        command: restore::Command,
    },
    /// Manage role quotas (guarantees and limits)
    Quota {
        #[command(subcommand)]
        command: quota::Command,
    },
    /// Manage role weights
    Weight {
        #[command(subcommand)]
        command: weight::Command,
    },
    /// Schedule maintenance, and take machines down or bring them up
    Maintenance {
        #[command(subcommand)]
        command: maintenance::Command,
    },
    /// Copy settings from a Mesos cluster
    Import {
        #[command(subcommand)]
        command: import::Command,
    },
    /// Rebuild the masters from one survivor of a lost majority
    #[command(
        after_help = "To recover a service's instance, see: holdfast help service recover\n\n\
                            Example: holdfast recover --config master.toml --dry-run"
    )]
    Recover(recover::Recover),
    /// Dump a stopped master's log or state, or collect a support bundle
    Debug {
        #[command(subcommand)]
        command: debug::Command,
    },
    /// Stream cluster events, from now or from a log index
    #[command(after_help = "Example: holdfast events --after 57")]
    Events(events::Events),
    /// List and verify the audit log
    Audit {
        #[command(subcommand)]
        command: audit::Command,
    },
    /// Manage the principals of teams and frameworks
    Principal {
        #[command(subcommand)]
        command: principal::Command,
    },
    /// Confine teams to their Unix users, backup directory and share
    Team {
        #[command(subcommand)]
        command: team::Command,
    },
    /// Check permissions, manage ACLs and hash secrets
    Auth {
        #[command(subcommand)]
        command: auth::Command,
    },
    /// Manage named sets of connection flags, one per cluster
    Context {
        #[command(subcommand)]
        command: context::Command,
    },
    /// Generate a man page for each command
    #[command(after_help = "Example: holdfast man --dir /usr/local/share/man/man1")]
    Man {
        /// Output directory; created if missing
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print a shell completion script for commands, flags and names
    #[command(after_help = "Example: holdfast completion bash > \
                            /etc/bash_completion.d/holdfast")]
    Completion {
        /// Shell to generate the script for
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Show the help of a command, or the connection flags
    #[command(after_help = "Example: holdfast help service apply")]
    Help(help::Help),
}

/// Builds the clap definition. Each noun's help lists the examples of its subcommands.
pub(crate) fn definition() -> clap::Command {
    mutation::accept_yes(Cli::command()).mut_subcommands(|noun| {
        let mut examples: Vec<String> = noun.get_subcommands().filter_map(example).collect();
        if examples.is_empty() {
            return noun;
        }
        examples.splice(0..0, example(&noun));
        let note = noun.get_after_help().filter(|_| example(&noun).is_none());
        let note = note.map(|text| format!("{text}\n\n")).unwrap_or_default();
        let examples = format!("{note}Examples:\n  {}", examples.join("\n  "));
        noun.after_help(examples)
    })
}

fn example(command: &clap::Command) -> Option<String> {
    let text = command.get_after_help()?.to_string();
    text.lines().find_map(|line| line.strip_prefix("Example: ")).map(str::to_owned)
}

/// Returns whether `holdfast agent …` is an operator command rather than the agent process.
pub(crate) fn is_agent_command(argv: &[String]) -> bool {
    argv.iter().any(|argument| agent::SUBCOMMANDS.contains(&argument.as_str()))
}

/// A parsed command line.
struct Invocation {
    cli: Cli,
    matches: ArgMatches,
    /// Origins of the flags that came from a context.
    origins: Origins,
    key: Option<Key>,
}

fn uses_context(matches: &ArgMatches) -> bool {
    matches.subcommand().is_none_or(|(name, rest)| match (name, rest.subcommand_name()) {
        ("drill", Some("restore")) => false,
        (_, Some("prometheus" | "timers")) => true,
        _ => !WITHOUT_CLUSTER.contains(&name),
    })
}

/// Parses a command line and merges in the flags of its context.
fn parse_invocation(argv: &[String]) -> Result<Invocation, Failure> {
    let command = help::arrange(definition()).no_binary_name(true);
    let to_failure = |error: &clap::Error| flags::failure(error, "");
    let mut matches = command.clone().try_get_matches_from(argv).map_err(|e| to_failure(&e))?;
    let key = Key::of(&command, &matches);
    let (mut origins, mut context) = (Origins::default(), None);
    if uses_context(&matches) {
        let (mut args, from, name) = client::context::flags(&matches)?;
        if !args.is_empty() {
            args.extend_from_slice(argv);
            matches = command
                .try_get_matches_from(args)
                .map_err(|e| with_origin(&from, to_failure(&e)))?;
        }
        (origins, context) = (from, name);
    }
    let cli = Cli::from_arg_matches(&matches);
    let mut cli = cli.map_err(|e| with_origin(&origins, to_failure(&e)))?;
    cli.target.active_context = context;
    Ok(Invocation { cli, matches, origins, key })
}

/// Adds the offending flag's origin to a usage error.
fn with_origin(origins: &Origins, failure: Failure) -> Failure {
    match failure {
        Failure::Usage(line) => Failure::Usage(origins.explain(&line)),
        other => other,
    }
}

/// Completes a team's command line that lacks only `--role`.
async fn with_own_role(argv: &[String]) -> Option<Invocation> {
    let with = |role: &str| parse_invocation(&[argv, &[format!("--role={role}")]].concat()).ok();
    // The connection flags are known only once the line parses.
    let trial = with("any")?;
    // After `--`, the flag would have become the command of a task.
    let leaf = std::iter::successors(Some(&trial.matches), |it| Some(it.subcommand()?.1)).last()?;
    if !leaf.try_contains_id("role").unwrap_or(false) {
        return None;
    }
    let (mut client, principal) = trial.cli.target.client(&trial.matches).ok()?;
    with(&team::own_role(&mut client, principal.as_deref()).await?)
}

/// Runs the operator command of `argv`.
pub(crate) async fn run(argv: &[String]) -> Result<(), Failure> {
    let Invocation { cli, matches, origins, key } = match parse_invocation(argv) {
        Ok(invocation) => invocation,
        Err(failure) => Box::pin(with_own_role(argv)).await.ok_or(failure)?,
    };
    let client = cli.target.client(&matches).map_err(|failure| with_origin(&origins, failure));
    let (mut client, principal) = client?;
    if Box::pin(commands::own_secret::complete_rotation(&client, &matches)).await {
        (client, _) = cli.target.client(&matches)?;
    }
    client.key = key;
    if uses_context(&matches) {
        client.context_hint = client::context::unused_hint(&matches);
    }
    let result =
        dispatch(&mut client, cli.output, principal.as_deref(), cli.command, &matches).await;
    if !matches!(result, Err(Failure::NoLeader(_) | Failure::Unknown(_))) {
        Box::pin(client.update_context()).await;
    }
    client.save_addresses();
    result.map_err(|failure| client.suggest_context(failure))
}

async fn dispatch(
    client: &mut Client,
    output: Output,
    principal: Option<&str>,
    command: Command,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    match command {
        Command::Master | Command::Dev | Command::Bench | Command::StopTasks => {
            let text = "master, dev, bench and stop-tasks have their own flags: put the \
                 command before any flag";
            Err(Failure::Usage(text.to_owned()))
        }
        Command::Agent { command } => agent::run(client, output, command).await,
        Command::Init(init) => Box::pin(init::run(output, init, matches)).await,
        Command::Ca { command } => ca::run(client, output, command).await,
        Command::Token { command } => token::run(client, output, command).await,
        Command::Join(flags) => Box::pin(init::join::run(output, flags)).await,
        Command::Settings { command } => commands::settings::run(client, output, command).await,
        Command::Upgrade { command } => commands::upgrade::run(client, output, command).await,
        Command::Status(watch) => status::run(client, output, &watch).await,
        Command::Top(top) => top::run(client, &top).await,
        Command::Drill { command } => {
            commands::drill::run(client, output, principal, command).await
        }
        Command::Doctor { wait } => doctor::run(client, output, wait.unwrap_or_default()).await,
        Command::Heal(heal) => Box::pin(heal.run(client, output)).await,
        Command::Timer { command } => commands::timers::run(client, output, command).await,
        Command::Principal { command } => principal::run(client, output, command, matches).await,
        Command::Team { command } => team::run(client, output, command).await,
        Command::Secret { command } => secret::run(client, output, command).await,
        Command::Service { command } => service::run(client, output, principal, command).await,
        Command::Reservation { command } => {
            reservation::run(client, output, principal, command).await
        }
        Command::Volume { command } => volume::run(client, output, principal, command).await,
        Command::Backup { command } => backup::run(client, output, command).await,
        Command::Move { command } => volume::moves::run(client, output, command).await,
        Command::Apply(apply) => Box::pin(apply::run(client, output, principal, apply)).await,
        Command::Purge { command } => purge::run(client, output, command).await,
        Command::Explain { command } => explain::run(client, output, principal, command).await,
        Command::Operation { command } => operation::run(client, output, command).await,
        Command::Framework { command } => framework::run(client, output, command).await,
        Command::Task { command } => task::run(client, output, command).await,
        Command::Run(run) => commands::run::run(client, principal, run).await,
        Command::Role { command } => role::run(client, output, command).await,
        Command::Server { command } => server::run(client, output, command).await,
        Command::Snapshot { command } => snapshot::run(client, output, command).await,
        Command::Restore { command } => restore::run(client, output, command).await,
        Command::Quota { command } => quota::run(client, output, command).await,
        Command::Weight { command } => weight::run(client, output, command).await,
        Command::Maintenance { command } => maintenance::run(client, output, command).await,
        Command::Import { command } => import::run(client, output, command).await,
        Command::Recover(recover) => recover::run(output, recover).await,
        Command::Debug { command } => debug::run(client, output, command).await,
        Command::Events(events) => events::run(client, output, events).await,
        Command::Audit { command } => audit::run(client, output, command).await,
        Command::Auth { command } => auth::run(client, output, command).await,
        Command::Context { command } => context::run(client, output, command, matches).await,
        Command::Help(help) => help.run(),
        Command::Man { dir } => manual::man(&dir),
        Command::Completion { shell } => completion::script(shell),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a response of the API from its JSON.
    pub(super) fn parsed<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    /// Clap accepts such an argument, and passes its value to the global flag as well.
    #[test]
    fn no_argument_has_the_id_of_a_global_flag() {
        let root = definition();
        let globals: Vec<_> = root.get_arguments().map(|flag| flag.get_id().as_str()).collect();
        assert!(globals.contains(&"principal"));
        let mut commands: Vec<_> = root.get_subcommands().collect();
        while let Some(command) = commands.pop() {
            for id in command.get_arguments().map(|argument| argument.get_id().as_str()) {
                assert!(!globals.contains(&id), "{}: give '{id}' another id", command.get_name());
            }
            commands.extend(command.get_subcommands());
        }
    }

    /// Returns the commands that have no subcommands, with their full names.
    fn leaves(command: &clap::Command, path: &str) -> Vec<(String, clap::Command)> {
        if !command.has_subcommands() {
            return vec![(path.to_owned(), command.clone())];
        }
        let below = |it: &clap::Command| leaves(it, &format!("{path} {}", it.get_name()));
        command.get_subcommands().flat_map(below).collect()
    }

    /// Goes by the descriptions, so that it also finds a command with a new verb.
    #[test]
    fn every_command_that_deletes_accepts_yes() {
        let deletes =
            regex::Regex::new(r"(?i)\b(delete|destroy|remove|revoke|unreserve|withdraw|give up)\b")
                .unwrap();
        let mut all = leaves(&manual::all(), "holdfast");
        all.retain(|(_, it)| deletes.is_match(&it.get_about().unwrap().to_string()));
        assert!(all.len() > 15, "found too few commands");
        all.retain(|(_, it)| !it.get_arguments().any(|flag| flag.get_long() == Some("yes")));
        let without: Vec<String> = all.into_iter().map(|(path, _)| path).collect();
        assert!(without.is_empty(), "{without:?}");
    }

    #[test]
    fn arguments_use_one_vocabulary() {
        for (path, command) in leaves(&definition(), "holdfast") {
            for argument in command.get_arguments() {
                let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
                let is_agent = argument.get_value_names().is_some_and(|it| it[0] == "AGENT");
                assert_eq!(
                    is_agent,
                    help.contains("(id, id suffix or hostname)"),
                    "{path}: {help}"
                );
                assert!(!help.contains(" MB"), "{path}: {help}");
            }
        }
    }

    #[test]
    fn clap_definition_is_valid() {
        definition().debug_assert();
    }

    #[test]
    fn agent_subcommands_are_told_apart_from_the_agent_process() {
        let is_command =
            |argv: &[&str]| is_agent_command(&argv.iter().map(|a| (*a).into()).collect::<Vec<_>>());
        assert!(is_command(&["list"]));
        assert!(is_command(&["-o", "json", "inspect", "S0"]));
        assert!(!is_command(&["--master", "a:1", "--work-dir", "d"]));
        assert!(!is_command(&["--help"]));
    }
}
