//! The result of a live drill.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use client::latest::{DrillAction, DrillOutcome, RecordDrill, build};
use serde::Serialize;

use crate::report::html::{DrillRun, Headline, Run};
use crate::report::record::{Record, Span};
use crate::report::{Column, Summary, count, table, times};

/// The number of agents that a sentence names.
const NAMES_MAX: usize = 5;

/// The result of a live drill. It serializes as the output of `-o json`.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub(super) cluster: Cluster,
    pub(super) worst: Gaps,
    pub(super) id: u32,
    pub(super) outcome: DrillOutcome,
    /// Unix time.
    pub(super) started_at: f64,
    pub(super) ended_at: f64,
    pub(super) max_gap_ms: Option<u64>,
    pub(super) violations: Vec<String>,
    /// Whether a signal ended the drill before its last round.
    pub(super) interrupted: bool,
    /// Whether the last fault failed before its gaps were known.
    #[serde(skip)]
    pub(super) has_unmeasured_fault: bool,
    pub(super) skipped: BTreeSet<String>,
    pub(super) rounds: usize,
    pub(super) masters: Vec<u64>,
    pub(super) failovers: Vec<Failover>,
    pub(super) acknowledged: u32,
    pub(super) canaries_damaged: usize,
    pub(super) instances: usize,
    pub(super) instances_restarted: usize,
    /// The names, by id, of the frameworks that did not subscribe again.
    pub(super) frameworks_down: BTreeMap<String, String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Cluster {
    pub(super) id: String,
    /// Addresses by id.
    pub(super) masters: BTreeMap<u64, String>,
    /// The number of connected agents at the start.
    pub(super) agents: usize,
    /// The addresses of the agents with canaries.
    pub(super) measured_agents: BTreeSet<String>,
}

/// Milliseconds, or `None` for what was not measured.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub(super) struct Gaps {
    #[serde(rename = "writes_gap_ms")]
    pub(super) writes: Option<u64>,
    #[serde(rename = "agents_gap_ms")]
    pub(super) agents: Option<u64>,
    #[serde(rename = "frameworks_gap_ms")]
    pub(super) frameworks: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Failover {
    pub(super) round: usize,
    pub(super) fault: DrillAction,
    pub(super) old_leader: u64,
    pub(super) new_leader: u64,
    /// Differs from `new_leader` if that has given the lead back, or lost it.
    pub(super) final_leader: u64,
    #[serde(flatten)]
    pub(super) gaps: Gaps,
    /// The gaps that are only lower bounds.
    pub(super) ended_with_isolation: Vec<&'static str>,
}

const COLUMNS: &[Column<Failover>] = &[
    ("ROUND", |it| it.round.to_string()),
    ("FAULT", |it| it.fault.to_string()),
    ("LEADER", |it| {
        let first = format!("{}→{}", it.old_leader, it.new_leader);
        if it.final_leader == it.new_leader {
            first
        } else {
            format!("{first}→{}", it.final_leader)
        }
    }),
    ("WRITES MS", |it| cell(it.gaps.writes)),
    ("AGENTS MS", |it| cell(it.gaps.agents)),
    ("FRAMEWORKS MS", |it| cell(it.gaps.frameworks)),
];

fn cell(gap: Option<u64>) -> String {
    gap.map_or("-".to_owned(), |gap| gap.to_string())
}

/// Joins the first few names, and counts the others.
pub(super) fn list(names: impl IntoIterator<Item = String>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

impl Gaps {
    fn measured(self) -> impl Iterator<Item = (&'static str, u64)> {
        [("writes", self.writes), ("agents", self.agents), ("frameworks", self.frameworks)]
            .into_iter()
            .filter_map(|(name, gap)| Some((name, gap?)))
    }

    /// Names the gaps that are as long as an isolation, with 5% allowed for late responses.
    pub(super) fn spanning(self, isolation: Duration) -> Vec<&'static str> {
        let spans = |gap| Duration::from_millis(gap) >= isolation * 19 / 20;
        self.measured().filter(|(_, gap)| spans(*gap)).map(|(name, _)| name).collect()
    }
}

impl Report {
    /// Adds a failover, and a violation for each gap that is not shown to be within the limit.
    pub(super) fn add(&mut self, failover: Failover) {
        let Failover { round, fault, gaps, .. } = failover;
        self.has_unmeasured_fault = false;
        if self.max_gap_ms.is_some() && gaps.writes.and(gaps.agents).is_none() {
            self.violations.push(format!(
                "round {round}, {fault}: --max-gap cannot be checked, because a canary's agent \
                 stopped responding"
            ));
        }
        for (name, gap) in gaps.measured() {
            let Some(limit) = self.max_gap_ms else { break };
            let is_bound = failover.ended_with_isolation.contains(&name);
            if is_bound || gap > limit {
                let cause = if is_bound { " and ended only with the isolation" } else { "" };
                self.violations.push(format!(
                    "round {round}, {fault}: the gap for {name} was {gap} ms{cause}; --max-gap is \
                     {limit} ms"
                ));
            }
        }
        self.worst = Gaps {
            writes: self.worst.writes.max(gaps.writes),
            agents: self.worst.agents.max(gaps.agents),
            frameworks: self.worst.frameworks.max(gaps.frameworks),
        };
        self.failovers.push(failover);
    }

    /// Returns the result for the cluster to keep. A drill without violations passes only if writes
    /// resumed during an isolation.
    #[must_use]
    pub fn result(&self) -> RecordDrill {
        let shows_failover = |it: &Failover| {
            it.fault == DrillAction::Isolate
                && it.gaps.writes.is_some()
                && !it.ended_with_isolation.contains(&"writes")
        };
        let (outcome, reason) = if !self.violations.is_empty() {
            (DrillOutcome::Failed, Some(self.violations.join("; ")))
        } else if self.interrupted {
            (DrillOutcome::Skipped, Some("the drill was interrupted".to_owned()))
        } else if self.failovers.iter().any(shows_failover) {
            (DrillOutcome::Passed, None)
        } else {
            let reason = "no write was seen to succeed while the leader was isolated";
            (DrillOutcome::Skipped, Some(reason.to_owned()))
        };
        let gap = self.worst.writes.filter(|_| !self.has_unmeasured_fault);
        let failover_seconds = gap.map(|it| Duration::from_millis(it).as_secs_f64());
        build!(RecordDrill { id: self.id, outcome, reason, failover_seconds })
    }

    /// Returns a master's id with its address.
    pub(super) fn master(&self, id: u64) -> String {
        self.cluster.masters.get(&id).map_or(id.to_string(), |address| format!("{id} ({address})"))
    }

    fn headline(&self) -> Headline {
        let Cluster { id, masters, agents, measured_agents } = &self.cluster;
        let masters: Vec<String> = masters.keys().map(|id| self.master(*id)).collect();
        let subject = vec![
            format!("cluster {id}"),
            format!("masters: {}", masters.join(", ")),
            format!("agents: {agents}, measured on {}", list(measured_agents.iter().cloned())),
        ];
        let is_interrupted = self.interrupted;
        let mut headline =
            Headline { subject, gaps: Vec::new(), warnings: Vec::new(), is_interrupted };
        if self.has_unmeasured_fault {
            headline.warnings.push(
                "the last fault has no result, so its gaps are unknown; see `holdfast doctor`"
                    .to_owned(),
            );
        }
        headline.warnings.extend(self.frameworks_down.iter().map(|(id, name)| {
            format!("framework {id} '{name}' did not return; see `holdfast doctor`")
        }));
        for (name, gap) in self.worst.measured() {
            let is_bound = self.failovers.iter().any(|it| it.ended_with_isolation.contains(&name));
            let bound = if is_bound || self.has_unmeasured_fault { "at least " } else { "" };
            headline.gaps.push((name, format!("{bound}{gap} ms")));
            headline.warnings.extend(is_bound.then(|| {
                format!(
                    "a gap for {name} ended only with the isolation, so a real failure may cause a \
                     longer one; see `holdfast doctor`"
                )
            }));
        }
        headline
    }

    /// Returns the table, the violations and the totals.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let line = |name: &str, gap: fn(&Failover) -> Option<u64>| {
            let isolations = self.failovers.iter().filter(|it| it.fault == DrillAction::Isolate);
            let gaps: Vec<u64> = isolations.filter_map(gap).collect();
            let name = format!("isolation, gap for {name}");
            if gaps.len() > 1 { times(&name, &gaps, |it| u128::from(*it)) } else { String::new() }
        };
        let Self { rounds, acknowledged, instances, .. } = self;
        let verdict = match self.violations.len() {
            0 if self.interrupted => "0 violations until the drill was interrupted".to_owned(),
            // A skipped instance may have restarted.
            0 if *instances == 0 || !self.skipped.is_empty() => {
                "0 violations: no acknowledged call was lost".to_owned()
            }
            0 => "0 violations: no acknowledged call was lost and no instance restarted".to_owned(),
            number => count(number, "violation"),
        };
        let totals = [
            line("writes", |it| it.gaps.writes),
            line("agents", |it| it.gaps.agents),
            line("frameworks", |it| it.gaps.frameworks),
            format!(
                "{}, {acknowledged} calls, {}, {verdict}",
                count(rounds, "round"),
                count(instances, "instance")
            ),
        ];
        Summary {
            rounds: *rounds,
            operations: *acknowledged as usize,
            violations: self.violations.clone(),
            skipped: self.skipped.iter().cloned().collect(),
            table: table(COLUMNS, &self.failovers),
            totals: totals.concat(),
            ..Summary::default()
        }
    }

    /// Returns the text report.
    #[must_use]
    pub fn to_text(&self) -> String {
        let Headline { subject: mut lines, gaps, warnings, .. } = self.headline();
        if !gaps.is_empty() {
            let gaps = gaps.iter().map(|(name, gap)| format!("{name} {gap}"));
            lines.push(format!("worst gaps: {}", list(gaps)));
        }
        lines.extend(warnings.iter().map(|it| format!("warning: {it}")));
        format!("{}\n{}\n", lines.join("\n"), self.summary())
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
            headline: Some(self.headline()),
        };
        run.to_html()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the report of two isolations of 5 s, the first with this gap for agents.
    fn report(agents: u64, max_gap_ms: Option<u64>) -> Report {
        let cluster = Cluster {
            id: "c1".to_owned(),
            masters: [(1, "a:5050".to_owned()), (2, "b:5050".to_owned())].into(),
            agents: 9,
            measured_agents: ["<d>:5051".to_owned()].into(),
        };
        let mut report = Report { cluster, max_gap_ms, ..Report::default() };
        for (round, writes, agents) in [(1, 300, agents), (2, 400, 410)] {
            let gaps = Gaps { writes: Some(writes), agents: Some(agents), frameworks: None };
            report.add(Failover {
                round,
                fault: DrillAction::Isolate,
                old_leader: 1,
                new_leader: 2,
                final_leader: 2,
                gaps,
                ended_with_isolation: gaps.spanning(Duration::from_secs(5)),
            });
        }
        report
    }

    #[test]
    fn all_formats_lead_with_the_cluster_and_the_worst_gaps() {
        let (report, record) = (report(950, None), Record::default());
        let expected = "cluster c1\nmasters: 1 (a:5050), 2 (b:5050)\n\
                        agents: 9, measured on <d>:5051\n\
                        worst gaps: writes 400 ms, agents 950 ms\n ROUND";
        assert!(report.to_text().starts_with(expected), "{}", report.to_text());
        let json = serde_json::to_string(&report).unwrap();
        assert!(json.starts_with(r#"{"cluster":{"id":"c1","masters":{"1":"a:5050""#), "{json}");
        assert!(json.contains(r#""worst":{"writes_gap_ms":400,"agents_gap_ms":950"#), "{json}");

        record.fault_started("master 1", "handed over");
        let page = report.to_html(String::new(), &record);
        let order = ["cluster c1", "&lt;d&gt;", "<b>950 ms", "ROUND", "leadership transferred"];
        assert!(order.map(|it| page.find(it).unwrap()).is_sorted(), "{page}");
        for absent in ["not exercised", "edian outage", "link cut", "<d>"] {
            assert!(!page.contains(absent), "{absent}");
        }
    }

    #[test]
    fn an_incomplete_drill_claims_only_what_it_has_checked() {
        let interrupted = Report { interrupted: true, ..report(450, None) };
        assert!(interrupted.to_text().contains("until the drill was interrupted"));
        let page = interrupted.to_html(String::new(), &Record::default());
        assert!(page.contains("<h1>Interrupted</h1>"), "{page}");

        let failed = Report { has_unmeasured_fault: true, ..report(450, None) };
        assert!(failed.to_text().contains("writes at least 400 ms"));

        let mut limited = Report { instances: 1, ..report(450, Some(500)) };
        assert!(limited.to_text().contains("no instance restarted"));
        limited.skipped.insert("db-0: an operator changed it meanwhile".to_owned());
        assert!(!limited.to_text().contains("no instance restarted"));
        let last = limited.failovers.pop().unwrap();
        limited.add(Failover { gaps: Gaps { writes: None, ..last.gaps }, ..last });
        assert!(limited.violations[0].contains("--max-gap cannot be checked"));
    }

    #[test]
    fn only_a_complete_drill_whose_writes_resumed_passes() {
        let mut stalled = report(450, None);
        stalled.failovers.iter_mut().for_each(|it| it.ended_with_isolation.push("writes"));
        for (report, expected) in [
            (report(450, None), DrillOutcome::Passed),
            (Report { interrupted: true, ..report(501, Some(500)) }, DrillOutcome::Failed),
            (Report { interrupted: true, ..report(450, None) }, DrillOutcome::Skipped),
            (stalled, DrillOutcome::Skipped),
        ] {
            let result = report.result();
            assert_eq!((result.outcome, result.failover_seconds), (expected, Some(0.4)));
            assert_eq!(result.reason.is_none(), expected == DrillOutcome::Passed);
        }
    }

    #[test]
    fn a_framework_that_did_not_return_is_named() {
        let frameworks_down = [("c-0001".to_owned(), "web".to_owned())].into();
        let text = Report { frameworks_down, ..report(450, None) }.to_text();
        assert!(text.contains("warning: framework c-0001 'web' did not return"), "{text}");
    }

    #[test]
    fn a_gap_above_the_limit_is_a_violation() {
        assert!(report(500, Some(500)).violations.is_empty());
        assert_eq!(
            report(501, Some(500)).violations,
            ["round 1, isolate: the gap for agents was 501 ms; --max-gap is 500 ms"]
        );
    }

    #[test]
    fn a_gap_that_ends_with_the_isolation_is_a_lower_bound_and_meets_no_limit() {
        let text = report(5_100, None).to_text();
        let expected = "agents at least 5100 ms\nwarning: a gap for agents ended only with the";
        assert!(text.contains(expected) && text.contains("0 violations"), "{text}");
        assert_eq!(report(5_100, Some(10_000)).violations.len(), 1);
    }
}
