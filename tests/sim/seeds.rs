//! Runs each seed in a child process, because thread-local state left by one simulation would
//! affect the next.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The environment variable that passes the seed to the child process.
pub(crate) const SEED: &str = "SIM_SEED";
/// Prefix of the line that a child process prints if all invariants held.
const KEPT: &str = "passed after ";

/// The output of one seed's process.
pub(crate) struct Ended {
    pub(crate) seed: u64,
    output: String,
}

impl Ended {
    /// Returns the trace lines, which must be identical in every run of this seed.
    pub(crate) fn trace(&self) -> Vec<&str> {
        self.output.lines().filter(|line| line.starts_with("trace ")).collect()
    }

    /// Returns simulated time and CPU time in milliseconds, or `None` if the seed failed.
    pub(crate) fn times_ms(&self) -> Option<(u64, u64)> {
        let line = self.output.lines().find_map(|line| line.strip_prefix(KEPT))?;
        let mut numbers = line.split(' ').filter_map(|word| word.parse().ok());
        Some((numbers.next()?, numbers.next()?))
    }

    /// Formats the failure and the command that reproduces it.
    fn story(&self) -> String {
        let told: Vec<&str> =
            self.output.lines().filter(|line| !line.starts_with("trace ")).collect();
        let broken = told.iter().find(|line| line.contains("invariant violated: ")).copied();
        // For any other panic, show the first one: later panics are usually its consequences.
        let from_panic = told.iter().skip_while(|line| !line.contains("panicked at"));
        let panic: Vec<&str> = from_panic.take(2).copied().collect();
        let why = match (broken, &panic[..]) {
            (Some(broken), _) => broken.to_owned(),
            (None, [place, words]) => format!("{words}\n  {place}"),
            (None, _) => told.join("\n"),
        };
        format!("seed {}: {why}\n  again: {}", self.seed, again(self.seed))
    }
}

/// Returns the command that replays `seed`.
fn again(seed: u64) -> String {
    format!("{SEED}={seed} cargo test --test sim -- --exact replay --nocapture")
}

/// Prints the line that tells the parent process that the seed passed.
pub(crate) fn say_kept(simulated: Duration, processor: Duration) {
    println!("{KEPT}{} ms simulated in {} ms", simulated.as_millis(), processor.as_millis());
}

fn start(seed: u64) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["replay", "--exact", "--nocapture", "--test-threads", "1"])
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn end(seed: u64, process: Child) -> Ended {
    let output = process.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    Ended { seed, output: String::from_utf8_lossy(&text).into_owned() }
}

/// Runs `seeds` with up to `jobs` processes at a time. If `SIM_UNTIL_BROKEN` is set, starts no more
/// after the first failure.
pub(crate) fn run(seeds: impl IntoIterator<Item = u64>, at_once: usize) -> Vec<Ended> {
    let is_patient = std::env::var_os("SIM_UNTIL_BROKEN").is_none();
    let (mut seeds, mut ended) = (seeds.into_iter(), Vec::new());
    let (tell, told) = std::sync::mpsc::channel();
    let mut open = 0;
    loop {
        let is_over = !is_patient && ended.iter().any(|end: &Ended| end.times_ms().is_none());
        while open < at_once
            && !is_over
            && let Some(seed) = seeds.next()
        {
            let (tell, process) = (tell.clone(), start(seed));
            std::thread::spawn(move || tell.send(end(seed, process)));
            open += 1;
        }
        if open == 0 {
            return ended;
        }
        ended.push(told.recv().unwrap());
        open -= 1;
    }
}

/// Prints the simulation speed, and panics with a report for each seed that failed.
pub(crate) fn assert_kept(ended: &[Ended]) {
    let times: BTreeMap<u64, (u64, u64)> =
        ended.iter().filter_map(|end| Some((end.seed, end.times_ms()?))).collect();
    let (simulated, processor) =
        times.values().fold((0, 0), |sum, times| (sum.0 + times.0, sum.1 + times.1));
    println!(
        "{} of {} seeds passed: {} simulated seconds, {} per CPU second",
        times.len(),
        ended.len(),
        simulated / 1000,
        simulated / processor.max(1),
    );
    let broken: Vec<String> =
        ended.iter().filter(|end| end.times_ms().is_none()).map(Ended::story).collect();
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
