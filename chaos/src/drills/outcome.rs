//! The report of the drills that use the shared fixture.

use std::fmt;

use crate::report::{self, Column, Summary};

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
            "{} {}, recovered after {} ms, {} accepted, {} finished, {} failed, {}",
            self.target,
            self.fault,
            self.recovery_ms,
            self.accepted,
            self.finished,
            self.failed,
            report::count(self.violations.len(), "violation")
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

const COLUMNS: &[Column<Round>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("ON", |it| it.target.clone()),
    ("WHAT", |it| it.fault.clone()),
    ("ACCEPTED", |it| it.accepted.to_string()),
    ("FINISHED", |it| it.finished.to_string()),
    ("FAILED", |it| it.failed.to_string()),
    ("HEALED MS", |it| it.recovery_ms.to_string()),
    ("VOLUMES", |it| it.volumes.to_string()),
    ("VIOLATIONS", |it| it.violations.len().to_string()),
];

impl From<Report> for Summary {
    fn from(Report { seed, rounds, other_violations, skipped }: Report) -> Self {
        let in_rounds = rounds.iter().flat_map(|round| round.violations.clone());
        let violations: Vec<String> = in_rounds.chain(other_violations).collect();
        let sum = |count: fn(&Round) -> usize| rounds.iter().map(count).sum::<usize>();
        let totals = format!(
            "{}{}, {} accepted, {} finished, {} failed, {} (seed {seed})",
            report::times("recovery", &rounds, |round| round.recovery_ms),
            report::count(rounds.len(), "round"),
            sum(|round| round.accepted),
            sum(|round| round.finished),
            sum(|round| round.failed),
            report::count(violations.len(), "violation")
        );
        let (operations, table) =
            (sum(|it| it.accepted + it.calls), report::table(COLUMNS, &rounds));
        Self {
            rounds: rounds.len(),
            operations,
            violations,
            skipped,
            table,
            totals,
            ..Self::default()
        }
    }
}
