//! The report of the drills that use the shared fixture.

use std::fmt;

use comfy_table::{CellAlignment, Table, presets};

/// One round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// Number of the round, from 1.
    pub round: usize,
    /// Name of the affected process.
    pub target: String,
    /// Description of the fault.
    pub fault: String,
    /// Number of calls checked for linearizability.
    pub calls: usize,
    /// Operations that were accepted.
    pub accepted: usize,
    /// Operations that finished successfully.
    pub finished: usize,
    /// Operations that failed.
    pub failed: usize,
    /// Recovery time in milliseconds.
    pub recovery_ms: u128,
    /// Volumes checked at the end of the round.
    pub volumes: usize,
    /// Invariant violations of this round.
    pub violations: Vec<String>,
}

impl Round {
    /// Adds the counts and violations of a part of the round.
    pub(super) fn add(&mut self, part: Self) {
        self.accepted += part.accepted;
        self.finished += part.finished;
        self.failed += part.failed;
        self.violations.extend(part.violations);
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}, recovered after {} ms, {} accepted, {} finished, {} failed, {} violations",
            self.target,
            self.fault,
            self.recovery_ms,
            self.accepted,
            self.finished,
            self.failed,
            self.violations.len()
        )
    }
}

/// The report of a drill.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Random seed.
    pub seed: u64,
    /// The completed rounds.
    pub rounds: Vec<Round>,
    /// Violations outside the rounds, such as a failed cleanup.
    pub other_violations: Vec<String>,
    /// Parts that were skipped on this machine, with the reasons.
    pub skipped: Vec<String>,
}

impl Report {
    /// Returns all violations.
    pub fn violations(&self) -> impl Iterator<Item = &String> {
        self.rounds.iter().flat_map(|round| &round.violations).chain(&self.other_violations)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header([
            "ROUND",
            "ON",
            "WHAT",
            "ACCEPTED",
            "FINISHED",
            "FAILED",
            "HEALED MS",
            "VOLUMES",
            "VIOLATIONS",
        ]);
        for round in &self.rounds {
            table.add_row([
                round.round.to_string(),
                round.target.clone(),
                round.fault.clone(),
                round.accepted.to_string(),
                round.finished.to_string(),
                round.failed.to_string(),
                round.recovery_ms.to_string(),
                round.volumes.to_string(),
                round.violations.len().to_string(),
            ]);
        }
        for (index, column) in table.column_iter_mut().enumerate() {
            if index != 1 && index != 2 {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        writeln!(f, "{}", table.trim_fmt())?;
        for violation in self.violations() {
            writeln!(f, "violation: {violation}")?;
        }
        for skipped in &self.skipped {
            writeln!(f, "skipped: {skipped}")?;
        }
        let mut times: Vec<u128> = self.rounds.iter().map(|round| round.recovery_ms).collect();
        times.sort_unstable();
        if let (Some(worst), Some(median)) = (times.last(), times.get(times.len() / 2)) {
            writeln!(f, "recovery: median {median} ms, worst {worst} ms")?;
        }
        let sum = |count: fn(&Round) -> usize| self.rounds.iter().map(count).sum::<usize>();
        write!(
            f,
            "{} rounds, {} accepted, {} finished, {} failed, {} violations (seed {})",
            self.rounds.len(),
            sum(|round| round.accepted),
            sum(|round| round.finished),
            sum(|round| round.failed),
            self.violations().count(),
            self.seed
        )
    }
}
