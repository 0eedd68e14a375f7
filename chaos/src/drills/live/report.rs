//! The result of a live drill.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use client::schema::DrillAction;
use serde::Serialize;

use crate::report::html::{DrillRun, Run};
use crate::report::record::{Record, Span};
use crate::report::{Column, Summary, table, times};

/// The result of a live drill. It serializes as the output of `-o json`.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub(super) rounds: usize,
    pub(super) masters: Vec<u64>,
    pub(super) failovers: Vec<Failover>,
    pub(super) acknowledged: u32,
    pub(super) canaries_damaged: usize,
    pub(super) instances: usize,
    pub(super) instances_restarted: usize,
    pub(super) violations: Vec<String>,
    pub(super) skipped: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Failover {
    pub(super) round: usize,
    pub(super) fault: DrillAction,
    pub(super) old_leader: u64,
    pub(super) new_leader: u64,
    pub(super) writes_gap_ms: u64,
    pub(super) agents_gap_ms: u64,
    pub(super) frameworks_gap_ms: Option<u64>,
}

const COLUMNS: &[Column<Failover>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("FAULT", |it| it.fault.to_string()),
    ("LEADER", |it| format!("{}→{}", it.old_leader, it.new_leader)),
    ("WRITES MS", |it| it.writes_gap_ms.to_string()),
    ("AGENTS MS", |it| it.agents_gap_ms.to_string()),
    ("FRAMEWORKS MS", |it| it.frameworks_gap_ms.map_or("-".to_owned(), |gap| gap.to_string())),
];

impl Report {
    /// Returns the text report.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let line = |name: &str, gap: fn(&Failover) -> Option<u64>| {
            let isolations = self.failovers.iter().filter(|it| it.fault == DrillAction::Isolate);
            let gaps: Vec<u64> = isolations.filter_map(gap).collect();
            times(&format!("isolation, gap for {name}"), &gaps, |it| u128::from(*it))
        };
        let Self { rounds, acknowledged, instances, .. } = self;
        let verdict = match self.violations.len() {
            0 => "0 violations: no acknowledged call was lost and no instance restarted".to_owned(),
            count => format!("{count} violations"),
        };
        let totals = [
            line("writes", |it| Some(it.writes_gap_ms)),
            line("agents", |it| Some(it.agents_gap_ms)),
            line("frameworks", |it| it.frameworks_gap_ms),
            format!("{rounds} rounds, {acknowledged} calls, {instances} instances, {verdict}"),
        ];
        Summary {
            rounds: *rounds,
            operations: *acknowledged as usize,
            violations: self.violations.clone(),
            skipped: self.skipped.iter().cloned().collect(),
            table: table(COLUMNS, &self.failovers),
            totals: totals.concat(),
        }
    }

    /// Renders the HTML report of a drill that has just ended.
    #[must_use]
    pub fn to_html(&self, command: String, record: &Record) -> String {
        let duration = record.now();
        let drill = DrillRun {
            name: "live",
            description: "Leadership is transferred, and then the leader isolates itself",
            span: Span { from: Duration::ZERO, until: duration },
            summary: self.summary(),
            rerun_command: command.clone(),
        };
        let run = Run {
            command,
            started_at: SystemTime::now() - duration,
            duration,
            members: self.masters.iter().map(|id| format!("master {id}")).collect(),
            drills: vec![drill],
            recording: record.snapshot(),
        };
        run.to_html()
    }
}
