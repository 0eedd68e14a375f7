//! Tries every order of jobs, faults and advised steps on one reservation with two volumes and
//! three agents. The state machine, the planner, the scheduler and the advice are the real ones.
//! The agents, their disks and the backups are a model that knows which writes each holds.
//!
//! A step is one line of a script, and runs until the cluster is idle. Then a task writes to each
//! volume that it can start on. A failing sequence is printed as a script; to replay it, save it in
//! `testscripts/search/`. `SEARCH_DEPTH` sets the length of the sequences.
//!
//! - `invariants.rs`: the requirements
//! - `search.rs`: the breadth-first search
//! - `steps.rs`: the steps that are possible in a state, and the faults
//! - `jobs.rs`: files, the framework, moves and backups
//! - `doctor.rs`: reads the advice, and runs its commands
//! - `cluster.rs`: the leader's background work
//! - `agents.rs`: the agents, which execute orders on the disks
//! - `data.rs`: the writes, and the disks and backups that hold them
//! - `cache.rs`: a subscriber that knows the volumes only from events
//! - `digest.rs`: identifies states that differ only in clocks and ids
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod agents;
mod cache;
mod cluster;
mod data;
mod digest;
mod doctor;
#[path = "../../../state/tests/scripts/golden.rs"]
mod golden;
mod invariants;
mod jobs;
#[path = "../scripts/leader.rs"]
#[expect(dead_code, reason = "the search needs only the report")]
mod leader;
mod search;
mod steps;
#[path = "../../../services/src/tests/world/mod.rs"]
mod world;

use master_leader::state::LEVEL;

use crate::cluster::{Cluster, Owner};
use crate::invariants::Invariant;
use crate::search::Search;

const DEFAULT_DEPTH: usize = 4;

#[expect(clippy::print_stdout, reason = "reports the size of the search")]
fn holds_for(owner: Owner) {
    let depth = std::env::var("SEARCH_DEPTH")
        .map_or(DEFAULT_DEPTH, |it| it.parse().expect("SEARCH_DEPTH must be a number of steps"));
    let found = Search { owner, level: LEVEL, depth, only: None }.run();
    println!(
        "{}: {} states and {} steps to depth {depth}",
        owner.name(),
        found.states,
        found.steps
    );
    let scripts = Vec::from_iter(found.failures.iter().map(|it| it.join("\n")));
    assert!(scripts.is_empty(), "these sequences fail:\n\n{}\n", scripts.join("\n\n"));
}

#[test]
fn volumes_of_a_file() {
    holds_for(Owner::File);
}

#[test]
fn volumes_of_a_framework() {
    holds_for(Owner::Framework);
}

#[test]
fn volumes_of_a_service() {
    holds_for(Owner::Service);
}

#[test]
fn volumes_of_a_borrower() {
    holds_for(Owner::Borrower);
}

/// Besides the steps, a script has `start OWNER [LEVEL]`, `doctor`, which prints the findings, and
/// `search OWNER LEVEL INVARIANT`, which prints the shortest sequence that violates the invariant.
#[test]
fn scripts() {
    golden::run_all("search", || {
        let mut cluster = None;
        move |line: &str| match Vec::from_iter(line.split(' '))[..] {
            ["search", owner, level, invariant] => {
                let (owner, level) = (Owner::parse(owner), level.parse().unwrap());
                let only = Some(Invariant::parse(invariant));
                Search { owner, level, depth: DEFAULT_DEPTH, only }.run().failures.concat()
            }
            ["start", owner, ref level @ ..] => {
                let level = level.first().map_or(LEVEL, |it| it.parse().unwrap());
                cluster = Some(Cluster::start(Owner::parse(owner), level));
                Vec::new()
            }
            ["doctor"] => cluster.as_ref().map(Cluster::advice).unwrap().findings.clone(),
            _ => {
                let cluster: &mut Cluster = cluster.as_mut().expect("`start` comes first");
                let outcome = cluster.run(line);
                let refusal = outcome.refusal.map(|it| format!("refused: {it}"));
                refusal.into_iter().chain(outcome.violation.map(|it| it.to_string())).collect()
            }
        }
    });
}
