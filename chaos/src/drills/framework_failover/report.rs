//! The report of the `framework-failover` drill.

use std::fmt;

use crate::report::RoundTable;

/// One killed leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// Number of the round, from 1.
    pub round: usize,
    /// Number of the killed master.
    pub killed: u64,
    /// Id of the new leader.
    pub leader: u64,
    /// From the kill until the framework was subscribed again, in milliseconds.
    pub subscribed_ms: u128,
    /// From the kill until its first offer, in milliseconds.
    pub offered_ms: u128,
    /// Tasks that ran at the end of the round.
    pub tasks: usize,
    /// Invariant violations of this round.
    pub violations: Vec<String>,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "master {} killed, subscribed at {} after {} ms, offer after {} ms, {} tasks run, {} \
             violations",
            self.killed,
            self.leader,
            self.subscribed_ms,
            self.offered_ms,
            self.tasks,
            self.violations.len()
        )
    }
}

/// The drill's report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Random seed.
    pub seed: u64,
    /// The completed rounds.
    pub rounds: Vec<Round>,
    /// Operations that received a final status.
    pub operations: usize,
    /// Violations outside the rounds, such as a failed cleanup.
    pub other_violations: Vec<String>,
}

impl Report {
    /// Returns all violations.
    pub fn violations(&self) -> impl Iterator<Item = &String> {
        self.rounds.iter().flat_map(|round| &round.violations).chain(&self.other_violations)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = |round: &Round| {
            [
                round.round.to_string(),
                round.killed.to_string(),
                round.leader.to_string(),
                round.subscribed_ms.to_string(),
                round.offered_ms.to_string(),
                round.tasks.to_string(),
                round.violations.len().to_string(),
            ]
        };
        let times = |field: fn(&Round) -> u128| self.rounds.iter().map(field).collect();
        let rounds = RoundTable {
            header: [
                "ROUND",
                "KILLED",
                "NEW LEADER",
                "SUBSCRIBED MS",
                "OFFER MS",
                "TASKS",
                "VIOLATIONS",
            ],
            rows: self.rounds.iter().map(row).collect(),
            violations: self.violations().collect(),
            times: vec![
                ("subscribed again", times(|round| round.subscribed_ms)),
                ("first offer", times(|round| round.offered_ms)),
            ],
        };
        write!(
            f,
            "{rounds}{} rounds, {} tasks, {} operations with their one final status, {} violations \
             (seed {})",
            self.rounds.len(),
            self.rounds.last().map_or(0, |round| round.tasks),
            self.operations,
            self.violations().count(),
            self.seed
        )
    }
}
