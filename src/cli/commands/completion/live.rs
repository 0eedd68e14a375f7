//! Completes ids and names by querying the cluster that the command line addresses. If no master
//! responds within 500 ms, it silently offers nothing.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args as _, Command};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use client::query;
use schema::mesos::{Frameworks, Roles};
use schema::routes;

use crate::cli::client::target::Target;
use crate::cli::client::{Client, context};
use crate::cli::output::abbreviate::shorten;
use crate::cli::output::{cell, escape, human, row};
use crate::cli::parse_invocation;
use crate::exit::Failure;

/// Timeout of the query.
const DEADLINE: Duration = Duration::from_millis(500);

/// A stale read, which any master can serve, with a bounded result.
const QUERY: [(&str, &str); 2] = [("consistency", "stale"), ("limit", "1000")];

/// The kind of object that an argument names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Noun {
    Agent,
    Context,
    Framework,
    Instance,
    Operation,
    Reservation,
    Role,
    Server,
    Service,
    Volume,
}

/// Completable arguments as (command, argument, kind). An empty command matches all.
const COMPLETABLE: [(&str, &str, Noun); 18] = [
    ("", "agent", Noun::Agent),
    ("", "context", Noun::Context),
    ("", "framework", Noun::Framework),
    ("", "instance", Noun::Instance),
    ("", "role", Noun::Role),
    ("", "service", Noun::Service),
    ("context", "name", Noun::Context),
    ("operation", "id", Noun::Operation),
    ("reservation delete", "id", Noun::Reservation),
    ("reservation move", "id", Noun::Reservation),
    ("server promote", "id", Noun::Server),
    ("server remove", "id", Noun::Server),
    ("server replace", "old", Noun::Server),
    ("server transfer-leader", "to", Noun::Server),
    ("volume", "volume", Noun::Volume),
    ("volume destroy", "id", Noun::Volume),
    ("volume grow", "id", Noun::Volume),
    ("volume shrink", "id", Noun::Volume),
];

/// An object's names, shortest first, and its description.
type Entry = (Vec<String>, String);

/// Attaches completers to the arguments in `NAMED`. `words` is the command line so far.
pub(super) fn attach(command: Command, words: &[String]) -> Command {
    attach_recursive(command, "", &Arc::from(connection_args(words)))
}

fn attach_recursive(command: Command, path: &str, args: &Arc<[String]>) -> Command {
    let command = command.mut_args(|argument| {
        let name = argument.get_id().as_str();
        let noun = COMPLETABLE.iter().find(|(command, known, _)| {
            let belongs = path
                .strip_prefix(command)
                .is_some_and(|rest| command.is_empty() || rest.is_empty() || rest.starts_with(' '));
            *known == name && belongs
        });
        let Some((_, _, noun)) = noun.copied() else { return argument };
        let args = Arc::clone(args);
        let complete = move |typed: &OsStr| candidates(noun, &args, &typed.to_string_lossy());
        argument.add(ArgValueCompleter::new(complete))
    });
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        attach_recursive(subcommand, path.trim_start(), args)
    })
}

/// Builds a command line with the same connection flags as the one being typed.
fn connection_args(words: &[String]) -> Vec<String> {
    let target = Target::augment_args(Command::new("target"));
    let is_known = |word: &str| {
        let name = word.strip_prefix("--").map(|word| word.split('=').next().unwrap_or(word));
        name.is_some_and(|name| target.get_arguments().any(|flag| flag.get_long() == Some(name)))
    };
    let mut line = Vec::new();
    // The last word is not finished.
    let mut words = words.iter().take(words.len().saturating_sub(1));
    while let Some(word) = words.next() {
        if is_known(word) {
            line.push(word.clone());
            // Every global flag takes a value.
            if !word.contains('=') {
                line.extend(words.next().cloned());
            }
        }
    }
    line.push("status".to_owned());
    line
}

/// Returns the candidates that start with `typed`.
fn candidates(noun: Noun, args: &[String], typed: &str) -> Vec<CompletionCandidate> {
    let mut found: Vec<(String, String)> = Vec::new();
    for (names, description) in entries(noun, args).unwrap_or_default() {
        let matches = |name: &String| !name.is_empty() && name.starts_with(typed);
        let name = names.into_iter().find(matches);
        found.extend(name.map(|name| (name, description)));
    }
    found.dedup_by(|one, other| one.0 == other.0);
    let candidate = |(name, description): (String, String)| {
        CompletionCandidate::new(name).help(Some(escape::line(description).into()))
    };
    found.into_iter().map(candidate).collect()
}

fn entries(noun: Noun, args: &[String]) -> Result<Vec<Entry>, Failure> {
    if noun == Noun::Context {
        return Ok(context::names().into_iter().map(|name| (vec![name], String::new())).collect());
    }
    let invocation = parse_invocation(args)?;
    let (mut client, _) = invocation.cli.target.client(&invocation.matches)?;
    client.set_quiet();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Refused(error.to_string()))?;
    runtime.block_on(async {
        let result = tokio::time::timeout(DEADLINE, fetch(noun, &mut client)).await;
        result.unwrap_or_else(|_| Err(Failure::NoLeader("no answer".to_owned())))
    })
}

async fn fetch(noun: Noun, client: &mut Client) -> Result<Vec<Entry>, Failure> {
    fn each<T>(list: &[T], describe: impl Fn(&T) -> Entry) -> Vec<Entry> {
        list.iter().map(describe).collect()
    }
    Ok(match noun {
        Noun::Agent => each(&client.get(routes::list_agents().query(QUERY)).await?, |it| {
            let description = format!("{}, {}", it.hostname, it.presence.as_str().to_lowercase());
            (row![shorten(&it.id), it.hostname, it.id], description)
        }),
        Noun::Framework => {
            let all: Frameworks = client.get_path(&query(Frameworks::PATH, QUERY)).await?;
            each(&all.frameworks, |it| (row![shorten(&it.id), it.name, it.id], it.name.clone()))
        }
        Noun::Operation => each(&client.get(routes::list_operations().query(QUERY)).await?, |it| {
            (row![it.operation_id], format!("{} {}", it.kind, human::state(it.state.as_str())))
        }),
        Noun::Reservation => {
            each(&client.get(routes::list_reservations().query(QUERY)).await?, |it| {
                let id = &it.reservation_id;
                (row![shorten(id), id], format!("{} on {}", it.role, shorten(&it.agent_id)))
            })
        }
        Noun::Role => {
            let all: Roles = client.get_path(&query(Roles::PATH, QUERY)).await?;
            each(&all.roles, |it| (row![it.name], String::new()))
        }
        Noun::Server => each(&client.get(routes::list_servers().query(QUERY)).await?, |it| {
            (row![it.id], format!("{} {}", it.role, cell(&it.advertise)))
        }),
        Noun::Service => {
            let all = client.get(routes::list_services().query(QUERY)).await?;
            each(&all.services, |it| (row![it.name], it.shown_state().to_owned()))
        }
        Noun::Instance => {
            let all = client.get(routes::list_services().query(QUERY)).await?;
            let instances = all.services.iter().flat_map(|it| &it.instances);
            instances.map(|it| (row![it.name], it.state.to_string())).collect()
        }
        Noun::Volume => each(&client.get(routes::list_volumes().query(QUERY)).await?, |it| {
            (row![it.id], format!("{} on {}", it.role, shorten(&it.agent_id)))
        }),
        Noun::Context => Vec::new(),
    })
}
