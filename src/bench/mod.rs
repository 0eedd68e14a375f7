//! `holdfast bench NAME`: measures a cluster and prints the results, without thresholds.
//!
//! - `reserve.rs`, `read.rs`, `events.rs`, `failover/`, `agents/`: the benchmarks
//! - `target.rs`: the cluster under test, and unmeasured setup calls
//! - `calls.rs`: request bodies
//! - `connection.rs`: one HTTP/1.1 connection, without TLS
//! - `driver.rs`, `stream.rs`: closed-loop clients over HTTP and gRPC
//! - `cpu_time.rs`, `results.rs`: CPU accounting and result tables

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

use results::RunResult;

const BENCH: Process = Process {
    name: "bench",
    about: "Benchmarks a cluster and prints the results",
    example: "reserve --clients 64",
};

const USAGE: &str = "\
Benchmarks a cluster and prints the results

Usage: holdfast bench <BENCH> [FLAGS]

Benchmarks:
  reserve   Throughput and latency of durable calls
  read      Linearizable or stale reads of one agent's reservations
  events    Event delivery latency with many subscribers
  failover  Client downtime when the leader is killed, frozen, stopped or transferred
  agents    Many emulated agents with reservations and tasks, through a failover

Example: holdfast bench reserve --clients 64
";

const NAMES: &str = "reserve, read, events, failover, agents";

/// Builds the definition of `holdfast bench` and its subcommands.
pub(crate) fn command() -> Command {
    BENCH.group().subcommand_required(true).subcommands([
        reserve::command(),
        read::command(),
        events::command(),
        failover::command(),
        agents::command(),
    ])
}

/// Runs the benchmark that `argv` names.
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
        None => Err(Failure::Usage(format!("bench: expected one of: {NAMES}"))),
    }
}

/// Fails the benchmark if any call failed.
fn check_errors(name: &str, runs: &[RunResult]) -> Result<(), Failure> {
    let errors: u64 = runs.iter().map(|run| run.samples.errors).sum();
    match runs.iter().find_map(|run| run.samples.first_error.as_ref()) {
        Some(first) => Err(Failure::Refused(format!("{name}: {errors} calls failed: {first}"))),
        None => Ok(()),
    }
}
