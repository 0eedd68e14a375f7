//! Deterministic simulation of whole clusters. The real masters (consensus and public port) and the
//! real agent core, session and checkpoint run over simulated sockets, disks that lose unsynced
//! writes, and skewed clocks. A seed determines the whole run.
//!
//! `SIM_SEEDS=1000 cargo test --profile sim --test sim -- --exact storms --nocapture` runs 1,000
//! seeds. `SIM_JOBS=2` runs two at a time, and `SIM_FIRST=5000` sets the first seed. A failing seed
//! prints the command that replays it; add that seed to a file in `corpus/`. `SIM_SERVICES=1` adds
//! services to every seed instead of one in three, and `SIM_MOVES=1` adds moves too. Seeds from
//! 500,000 on run the liveness mode, in which the faults of a minority of the masters last. From
//! 1,000,000 on they run the scenario of routine operations, with backups from 2,000,000 on,
//! with lost machines and disks from 4,000,000 on, with a replicated database from 5,000,000 on,
//! with machines that return from 6,000,000 on, and with `holdfast heal` from 7,000,000 on.
//! Seeds from 200,000 on run two incarnations of the cluster at once, those from 300,000 on run a
//! service on declared volumes, and those from 400,000 to 499,999 roll all masters back.
//!
//! - `fault_profile.rs`: the cluster size and the faults that a seed selects
//! - `world/`: the simulation loop and fault injection
//! - `nodes/`: simulated master and agent machines
//! - `clients/`: operators, schedulers and probes that generate load
//! - `observations.rs`, `checks/`: the invariants
//! - `routine/`: the operator and the invariants of routine operations
//! - `seeds.rs`: runs each seed in its own process
//! - `planted/`: deliberate bugs that the simulation must detect
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a failed unwrap fails the test, and child processes report through stdout"
)]

mod checks;
mod clients;
mod fault_profile;
mod nodes;
mod observations;
mod routine;
mod seeds;
mod world;

use std::time::Duration;

use mimalloc::MiMalloc;
use rustix::time::{ClockId, clock_gettime};
use tracing_subscriber::fmt::format::Writer;

use fault_profile::FaultProfile;
use world::World;

/// The same allocator as the `holdfast` binary.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Returns the CPU time that this process has used.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap())
}

/// Prints the log of all machines in simulated time, if `SIM_LOG` has a filter such as `info`.
fn print_logs() {
    let Ok(filter) = std::env::var("SIM_LOG") else { return };
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |out| write!(out, "{:?}", turmoil::sim_elapsed().unwrap_or_default());
    tracing_subscriber::fmt().with_env_filter(filter).with_timer(timer).with_ansi(false).init();
}

/// Runs the seed in `SIM_SEED` and prints its trace.
#[test]
fn replay() {
    let seed = env_number(seeds::SEED_VAR, routine::FIRST_SEED + 1);
    let profile = FaultProfile::from_seed(seed);
    print_logs();
    println!("trace {profile:?}");
    let mut world = World::new(seed, profile);
    let result = world.run();
    for line in world.trace() {
        println!("trace {line}");
    }
    if let Err(violation) = result {
        panic!("invariant violated: {violation}");
    }
    seeds::print_passed(world.elapsed(), cpu_time());
}

/// Runs `SIM_SEEDS` seeds, starting at `SIM_FIRST`. By default, runs four that no other test does.
#[test]
fn storms() {
    let first =
        env_number("SIM_FIRST", if std::env::var_os("SIM_SEEDS").is_some() { 1 } else { 3 });
    let jobs = usize::try_from(env_number("SIM_JOBS", 1)).unwrap();
    let result = seeds::run(first..first + env_number("SIM_SEEDS", 4), jobs);
    seeds::assert_passed(&result);
}

/// Runs the seeds that a file in `corpus/` lists.
fn run_corpus(file: &str) -> Vec<seeds::SeedRun> {
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    seeds::run(lines.map(|line| line.split_whitespace().next().unwrap().parse().unwrap()), 2)
}

/// Checks that every seed that once endangered data still passes, and that each kind of routine
/// operation takes effect.
#[test]
#[ignore = "system: a long run that loads the machine"]
fn corpus_of_data_faults() {
    let runs = run_corpus(include_str!("corpus/data.txt"));
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &routine::coverage::REQUIRED);
}

#[test]
#[ignore = "system: a long run that loads the machine"]
fn corpus_of_other_faults() {
    seeds::assert_passed(&run_corpus(include_str!("corpus/others.txt")));
}

/// Runs a few seeds that together replace, recover and back up the replicated database.
#[test]
fn database() {
    let runs = seeds::run([10, 36, 38].map(|it| routine::FIRST_DATABASE_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &routine::coverage::REQUIRED_OF_DATABASE);
}

/// Runs a few seeds that together have each kind of absence and of return.
#[test]
fn absences() {
    let runs = seeds::run([3, 6, 21, 41, 43].map(|it| routine::FIRST_ABSENCE_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &routine::coverage::REQUIRED_OF_ABSENCES);
}

/// Runs a few seeds in which healing cures a machine, rescues instances, and stops.
#[test]
fn healing() {
    let runs = seeds::run([8, 10, 24, 113, 115, 121].map(|it| routine::FIRST_HEALING_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &routine::coverage::REQUIRED_OF_HEALING);
}

/// Runs a few seeds of the liveness mode, in which leaders give way for each kind of stall, disks
/// fill up, and files are damaged.
#[test]
fn liveness() {
    let seeds = [162, 406, 777, 905, 912].map(|it| fault_profile::FIRST_DEGRADED_SEED + it);
    let runs = seeds::run(seeds, 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &world::degraded::REQUIRED);
}

/// Runs a few seeds in which all masters go back to copies of their disks.
#[test]
fn rollbacks() {
    let runs = seeds::run((0..4).map(|it| fault_profile::FIRST_ROLLBACK_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &world::rollback::REQUIRED);
}

/// Runs a seed with a copy beside the live masters, and one in which the former masters return.
#[test]
fn rivals() {
    let runs = seeds::run([0, 1].map(|it| fault_profile::FIRST_RIVAL_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &world::rivals::REQUIRED);
}

/// Runs two seeds in which a service uses the volumes of spread reservations.
#[test]
fn borrowed_volumes() {
    let runs = seeds::run([0, 45].map(|it| fault_profile::FIRST_BORROWER_SEED + it), 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &clients::borrower::REQUIRED);
}

/// Runs a seed in which drills pass, and one loses its runner.
#[test]
fn drills() {
    let runs = seeds::run([108], 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &["drills Passed", "drills Expired"]);
}

/// Runs a seed in which shared settings and a framework's principal change.
#[test]
fn administration() {
    let runs = seeds::run([19], 1);
    seeds::assert_passed(&runs);
    seeds::assert_covered(&runs, &["administration"]);
}

/// Checks that a seed produces the same trace in two processes, so that no real clock, hash order,
/// thread or unseeded random number affects a run.
#[test]
fn same_seed_same_trace() {
    let first = env_number("SIM_FIRST", 1);
    let scenarios = [
        routine::FIRST_SEED,
        routine::FIRST_LOSS_SEED,
        routine::FIRST_DATABASE_SEED,
        routine::FIRST_ABSENCE_SEED,
        routine::FIRST_HEALING_SEED,
    ];
    for seed in (first..first + env_number("SIM_SEEDS", 1)).chain(scenarios) {
        let result = seeds::run([seed, seed], 2);
        let (one, two) = (result[0].trace(), result[1].trace());
        assert!(one.len() > 10, "seed {seed} left no trace");
        for (line, (one, two)) in one.iter().zip(&two).enumerate() {
            assert_eq!(one, two, "seed {seed}, line {line}");
        }
        assert_eq!(one.len(), two.len(), "seed {seed}");
    }
}
