//! Whole clusters in a simulated world: the shipped masters with their consensus and public port,
//! and the shipped agents' core, session and checkpoint, over simulated sockets, disks that forget
//! what was not synced, and clocks that are wrong. Everything follows from a seed.
//!
//! `SIM_SEEDS=1000 cargo test --profile sim --test sim -- --exact storms --nocapture` runs as many
//! seeds as one likes, `SIM_JOBS=2` two at a time, `SIM_FIRST=5000` others. A seed that fails says
//! how it is run again, and gets a line in `corpus.txt`.
//!
//! Reading order: `climate.rs` (what goes wrong), `world.rs` (the machines and time), `master.rs`
//! with `acks.rs`, `agent.rs` with `processes.rs`, `operator.rs` with `plot.rs` and `wire.rs`, and
//! `scheduler.rs` (who asks for what), `witness.rs`, `probe.rs`, `notes.rs` and `checks.rs` (what
//! must hold), `seeds.rs` (one process each).
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "an assumption that fails ends the test, and processes tell each other what they saw"
)]

mod checks;
mod clients;
#[allow(dead_code, reason = "shared with the simulation of consensus alone")]
#[path = "../../raft/tests/support/disk.rs"]
mod disk;
mod fault_profile;
#[allow(dead_code, reason = "shared with the simulation of consensus alone")]
#[path = "../../raft/tests/support/faulty.rs"]
mod faulty;
#[path = "../../raft/tests/sim/network.rs"]
mod network;
mod nodes;
mod observations;
#[allow(dead_code, reason = "shared with the simulation of consensus alone")]
#[path = "../../raft/tests/support/recorder.rs"]
mod recorder;
mod seeds;
mod world;

use std::time::Duration;

use mimalloc::MiMalloc;
use rustix::time::{ClockId, clock_gettime};

use fault_profile::Climate;
use world::World;

/// As in the shipped program.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Seeds that every seed's test runs when nobody asks for more.
const SEEDS: u64 = 6;

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Processor time of this process so far.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap())
}

/// Runs the seed that the environment names, seed 1 without one, and prints its trace.
#[test]
fn replay() {
    let seed = number(seeds::SEED, 1);
    let climate = Climate::of(seed);
    println!("trace {climate:?}");
    let mut world = World::new(seed, climate);
    let ended = world.run();
    for line in world.trace() {
        println!("trace {line}");
    }
    if let Err(broken) = ended {
        panic!("broken: {broken}");
    }
    seeds::say_kept(world.elapsed(), processor_time());
}

/// A few seeds in every test run, and as many as one likes.
#[test]
fn storms() {
    let first = number("SIM_FIRST", 1);
    let jobs = usize::try_from(number("SIM_JOBS", 1)).unwrap();
    let ended = seeds::run(first..first + number("SIM_SEEDS", SEEDS), jobs);
    seeds::assert_kept(&ended);
}

/// Every seed that ever failed keeps all promises now.
#[test]
fn corpus() {
    let lines = include_str!("corpus.txt").lines().filter(|line| !line.starts_with('#'));
    let seeds = lines.map(|line| line.split_whitespace().next().unwrap().parse().unwrap());
    seeds::assert_kept(&seeds::run(seeds, 1));
}

/// The same seed in two processes leaves the same trace: no clock, hash order, thread or foreign
/// random number decides anything.
#[test]
fn same_seed_same_trace() {
    let first = number("SIM_FIRST", 1);
    for seed in first..first + number("SIM_SEEDS", 1) {
        let ended = seeds::run([seed, seed], 2);
        let (one, two) = (ended[0].trace(), ended[1].trace());
        assert!(one.len() > 10, "seed {seed} left no trace");
        for (line, (one, two)) in one.iter().zip(&two).enumerate() {
            assert_eq!(one, two, "seed {seed}, line {line}");
        }
        assert_eq!(one.len(), two.len(), "seed {seed}");
    }
}
