//! Runs each seed in a child process, because thread-local state left by one simulation would
//! affect the next.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The environment variable that passes the seed to the child process.
pub(crate) const SEED_VAR: &str = "SIM_SEED";
/// Prefix of the line that a child process prints if all invariants held.
const PASSED_PREFIX: &str = "passed after ";

/// The output of one seed's process.
pub(crate) struct SeedRun {
    pub(crate) seed: u64,
    output: String,
}

impl SeedRun {
    /// Returns the trace lines, which must be identical in every run of this seed.
    pub(crate) fn trace(&self) -> Vec<&str> {
        self.output.lines().filter(|line| line.starts_with("trace ")).collect()
    }

    /// Returns simulated time and CPU time in milliseconds, or `None` if the seed failed.
    pub(crate) fn times_ms(&self) -> Option<(u64, u64)> {
        let line = self.output.lines().find_map(|line| line.strip_prefix(PASSED_PREFIX))?;
        let mut numbers = line.split(' ').filter_map(|word| word.parse().ok());
        Some((numbers.next()?, numbers.next()?))
    }

    /// Returns how often the run exercised each feature.
    pub(crate) fn coverage(&self) -> impl Iterator<Item = (&str, u64)> {
        self.output.lines().filter_map(|line| {
            let (what, count) = line.strip_prefix("trace covered ")?.split_once(": ")?;
            Some((what, count.parse().ok()?))
        })
    }

    /// Formats the failure and the command that reproduces it.
    fn failure_report(&self) -> String {
        let messages: Vec<&str> =
            self.output.lines().filter(|line| !line.starts_with("trace ")).collect();
        let failed = messages.iter().find(|line| line.contains("invariant violated: ")).copied();
        // For any other panic, show the first one: later panics are usually its consequences.
        let from_panic = messages.iter().skip_while(|line| !line.contains("panicked at"));
        let panic: Vec<&str> = from_panic.take(2).copied().collect();
        let reason = match (failed, &panic[..]) {
            (Some(failed), _) => failed.to_owned(),
            (None, [location, message]) => format!("{message}\n  {location}"),
            (None, _) => messages.join("\n"),
        };
        format!("seed {}: {reason}\n  again: {}", self.seed, replay_command(self.seed))
    }
}

/// Returns the command that replays `seed`.
fn replay_command(seed: u64) -> String {
    let switches = ["SIM_SERVICES", "SIM_MOVES", "SIM_DESIRED", "SIM_DRILLS"].into_iter();
    let set = switches.filter(|name| std::env::var_os(name).is_some());
    let set: String = set.flat_map(|name| [name, "=1 "]).collect();
    format!("{set}{SEED_VAR}={seed} cargo test --test sim -- --exact replay --nocapture")
}

/// Prints the line that tells the parent process that the seed passed.
pub(crate) fn print_passed(simulated: Duration, cpu: Duration) {
    println!("{PASSED_PREFIX}{} ms simulated in {} ms", simulated.as_millis(), cpu.as_millis());
}

fn start(seed: u64) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["replay", "--exact", "--nocapture", "--test-threads", "1"])
        .env(SEED_VAR, seed.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn wait_for(seed: u64, process: Child) -> SeedRun {
    let output = process.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    SeedRun { seed, output: String::from_utf8_lossy(&text).into_owned() }
}

/// Runs `seeds` with up to `jobs` processes at a time. If `SIM_UNTIL_BROKEN` is set, starts no more
/// after the first failure.
pub(crate) fn run(seeds: impl IntoIterator<Item = u64>, jobs: usize) -> Vec<SeedRun> {
    let keep_going = std::env::var_os("SIM_UNTIL_BROKEN").is_none();
    let (mut seeds, mut runs) = (seeds.into_iter(), Vec::new());
    let (sender, messages) = std::sync::mpsc::channel();
    let mut running = 0;
    loop {
        let should_stop = !keep_going && runs.iter().any(|run: &SeedRun| run.times_ms().is_none());
        while running < jobs
            && !should_stop
            && let Some(seed) = seeds.next()
        {
            let (sender, process) = (sender.clone(), start(seed));
            std::thread::spawn(move || sender.send(wait_for(seed, process)));
            running += 1;
        }
        if running == 0 {
            return runs;
        }
        runs.push(messages.recv().unwrap());
        running -= 1;
    }
}

/// Panics unless the runs together have reached each of these counters.
pub(crate) fn assert_covered(runs: &[SeedRun], names: &[&str]) {
    for name in names {
        let mut counts = runs.iter().flat_map(SeedRun::coverage);
        assert!(counts.any(|(it, _)| it == *name), "these seeds have no {name}; add one that has");
    }
}

/// Prints the simulation speed and coverage, and panics with a report for each seed that failed.
pub(crate) fn assert_passed(runs: &[SeedRun]) {
    let times: BTreeMap<u64, (u64, u64)> =
        runs.iter().filter_map(|run| Some((run.seed, run.times_ms()?))).collect();
    let (simulated, cpu) =
        times.values().fold((0, 0), |sum, times| (sum.0 + times.0, sum.1 + times.1));
    println!(
        "{} of {} seeds passed: {} simulated seconds, {} per CPU second",
        times.len(),
        runs.len(),
        simulated / 1000,
        simulated / cpu.max(1),
    );
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for (what, count) in runs.iter().flat_map(SeedRun::coverage) {
        *totals.entry(what).or_default() += count;
    }
    totals.iter().for_each(|(what, total)| println!("  {what}: {total}"));
    let failed: Vec<String> =
        runs.iter().filter(|run| run.times_ms().is_none()).map(SeedRun::failure_report).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
