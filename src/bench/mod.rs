//! `holdfast bench NAME`: measures a cluster and prints numbers. Judges none. Reading order:
//! `bench/wire.rs`, `processor.rs`, `figures.rs`, `target.rs`, `calls.rs`, `drive.rs`,
//! `stream.rs`, `reserve.rs`, `read.rs`, `events.rs`, `failover.rs`; apart from them `agents.rs`.

use clap::Command;

use crate::exit::Failure;
use crate::flags::Process;

mod agents;
mod calls;
mod connection;
mod cpu_time;
mod driver;
mod events;
mod failover;
mod read;
mod reserve;
mod results;
mod stream;
mod target;

use results::Figures;

const BENCH: Process = Process {
    name: "bench",
    about: "Measures a cluster and prints numbers",
    example: "reserve --clients 64",
};

const USAGE: &str = "\
Measures a cluster and prints numbers

Usage: holdfast bench <BENCH> [FLAGS]

Benches:
  reserve   Durable calls a second, and how long each takes
  read      Linearizable or stale reads of one agent's reservations
  events    How late many subscribers hear of what happens
  failover  What clients see when the leader dies, falls silent, stops or hands over
  agents    Many emulated agents with reservations and tasks, and a change of leader under them

Example: holdfast bench reserve --clients 64
";

const NAMES: &str = "reserve, read, events, failover, agents";

/// `holdfast bench` with all that belongs to it.
pub(crate) fn command() -> Command {
    BENCH.group().subcommand_required(true).subcommands([
        reserve::command(),
        read::command(),
        events::command(),
        failover::command(),
        agents::command(),
    ])
}

/// Runs the bench that `argv` names.
pub(crate) async fn run(argv: &[String]) -> Result<(), Failure> {
    match argv.first().map(String::as_str) {
        Some("reserve") => reserve::run(&argv[1..]).await,
        Some("read") => read::run(&argv[1..]).await,
        Some("events") => events::run(&argv[1..]).await,
        Some("failover") => failover::run(&argv[1..]).await,
        Some("agents") => agents::run(&argv[1..]).await,
        Some("--help" | "-h") => Err(Failure::Help(USAGE.to_owned())),
        Some(other) => {
            Err(Failure::Usage(format!("bench: there is no bench '{other}'; expected {NAMES}")))
        }
        None => Err(Failure::Usage(format!("bench: name one: {NAMES}"))),
    }
}

/// A run with a call that was not answered as it should is a failure, whatever its numbers.
fn end(name: &str, runs: &[Figures]) -> Result<(), Failure> {
    let errors: u64 = runs.iter().map(|run| run.seen.errors).sum();
    match runs.iter().find_map(|run| run.seen.first_error.as_ref()) {
        Some(first) => Err(Failure::Refused(format!("{name}: {errors} calls failed: {first}"))),
        None => Ok(()),
    }
}
