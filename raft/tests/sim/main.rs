//! Deterministic simulation of a Raft cluster. The production code runs over simulated sockets and
//! disks, with crashes, lost unsynced writes, partitions and false probe results.
//!
//! Every run is determined by its seed. Replay one with `HOLDFAST_SIM_SEED=<seed> cargo test -p
//! holdfast-raft --test sim -- replay --nocapture`, adding `HOLDFAST_SIM_LIES=1` for a seed of
//! `failover.rs`.
//!
//! - `world/`: the simulated cluster and fault injection
//! - `fault_profile.rs`: the kinds and rate of faults
//! - `machine.rs`: one host
//! - `client.rs`: the workload
//! - `checks.rs`: the invariants
//! - the other files: scenarios by topic
#![allow(clippy::unwrap_used, reason = "a failed unwrap should fail the test")]

mod checks;
mod client;
mod divergence;
mod failover;
mod fault_profile;
mod field_reports;
mod forks;
mod links;
mod machine;
mod moves;
mod snapshots;
mod wiped;
mod world;

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use fault_profile::FaultProfile;
use world::World;

/// Environment variable with the seed for `replay`.
const SEED: &str = "HOLDFAST_SIM_SEED";
/// Environment variable that makes `replay` falsify probe results.
const FALSE_PROBES: &str = "HOLDFAST_SIM_LIES";

macro_rules! seeds {
    ($($name:ident: $seed:expr;)*) => { $(
        #[test]
        fn $name() {
            World::new($seed).run_with_faults(&FaultProfile::default()).unwrap();
        }
    )* };
}

seeds! {
    storm_seed_1: 1;
    storm_seed_2: 2;
    storm_seed_3: 3;
    storm_seed_4: 4;
    storm_seed_5: 5;
    storm_seed_6: 6;
    storm_seed_7: 7;
    storm_seed_8: 8;
}

/// Pre-vote keeps a partitioned node from deposing the leader when it reconnects.
#[test]
fn isolated_follower_does_not_depose_the_leader() {
    for seed in 100..102 {
        let mut world = World::new(seed);
        let (leader, term) = world.settle();
        let isolated = (1..=3).find(|id| *id != leader).unwrap();
        world.isolate(isolated);
        world.run(Duration::from_secs(10));
        world.heal(isolated);
        world.run(Duration::from_secs(5));
        assert_eq!(world.settle(), (leader, term), "seed {seed}");
    }
}

/// A partitioned leader is replaced, and follows the new one after the partition heals.
#[test]
fn isolated_leader_is_replaced_and_comes_back_as_follower() {
    let mut world = World::new(200);
    let (leader, term) = world.settle();
    world.isolate(leader);
    let (next, next_term) = world.settle_without(leader);
    assert!(next != leader && next_term > term);
    world.heal(leader);
    assert_eq!(world.settle(), (next, next_term));
}

/// Validates the simulator: with disks that ignore fsync, some seed must violate an invariant.
#[test]
fn ignored_fsyncs_are_detected() {
    let profile = FaultProfile { ignores_fsync: true, ..FaultProfile::default() };
    let noticed = (1..=3).any(|seed| {
        let outcome = std::panic::catch_unwind(|| World::new(seed).run_with_faults(&profile));
        !matches!(outcome, Ok(Ok(_)))
    });
    assert!(noticed);
}

/// The same seed gives the same trace in two processes, so nothing depends on wall time, hash
/// order, threads or unseeded randomness.
#[test]
fn same_seed_same_trace() {
    let start = |seed: u64, false_probes: bool| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["replay", "--exact", "--nocapture", "--test-threads", "1"])
            .env(SEED, seed.to_string())
            .stdout(Stdio::piped());
        if false_probes {
            command.env(FALSE_PROBES, "1");
        }
        command.spawn().unwrap()
    };
    let trace = |process: Child| {
        let output = process.wait_with_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{text}");
        let lines: Vec<String> =
            text.lines().filter(|line| line.starts_with("trace ")).map(str::to_owned).collect();
        assert!(lines.len() > 100, "{text}");
        lines
    };
    for false_probes in [false, true] {
        let [first, second, other] =
            [start(11, false_probes), start(11, false_probes), start(12, false_probes)].map(trace);
        for (line, (one, two)) in first.iter().zip(&second).enumerate() {
            assert_eq!(one, two, "line {line}");
        }
        assert_eq!(first.len(), second.len());
        assert_ne!(first, other);
    }
}

/// Runs the seed from the environment, or seed 1, and prints its trace.
#[test]
fn replay() {
    let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().unwrap());
    let profile = if std::env::var(FALSE_PROBES).is_ok() {
        failover::false_probes()
    } else {
        FaultProfile::default()
    };
    let trace = World::new(seed).run_with_faults(&profile);
    for line in trace.unwrap() {
        println!("trace {line}");
    }
}
