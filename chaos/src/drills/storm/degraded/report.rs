//! The result of the drill: each case beside its expected result, and the worst pause first.
//!
//! The worst pause is that of the cases in which writes must resume. The length of an expected stop
//! is mostly that of its fault, so the longest of those comes second. The elections of a case are
//! the new terms until the cluster has recovered, so failed elections count too.

use std::time::Duration;

use serde::Serialize;

use super::case::Case;
use super::expected::{Expected, Writes};
use crate::report::{self, Column, Pause, Summary, count};

/// What happened in one case.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Measurement {
    /// Whether writes succeeded again before the fault ended.
    pub(super) resumed: bool,
    /// The longest time without an acknowledged write.
    pub(super) pause_ms: u128,
    /// The number of new terms.
    pub(super) elections: u64,
    /// From the end of the fault until a new write succeeded.
    pub(super) healed_ms: u128,
}

/// One case of the report.
#[derive(Debug, Clone, Serialize)]
struct Row {
    fault: &'static str,
    on: &'static str,
    #[serde(flatten)]
    measured: Measurement,
    expected: &'static str,
    limit_ms: u128,
    elections_max: Option<u64>,
    as_expected: bool,
    #[serde(skip)]
    must_resume: bool,
}

const COLUMNS: &[Column<Row>] = &[
    ("FAULT", |it| it.fault.to_owned()),
    ("ON", |it| it.on.to_owned()),
    ("WRITES", |it| if it.measured.resumed { "resumed" } else { "stopped" }.to_owned()),
    ("PAUSE MS", |it| it.measured.pause_ms.to_string()),
    ("ELECTIONS", |it| it.measured.elections.to_string()),
    ("HEALED MS", |it| it.measured.healed_ms.to_string()),
    ("EXPECTED", |it| match it.elections_max {
        None => it.expected.to_owned(),
        Some(0) => format!("{}, no election", it.expected),
        Some(max) => format!("{}, up to {}", it.expected, count(max, "election")),
    }),
    ("LIMIT MS", |it| it.limit_ms.to_string()),
    ("RESULT", |it| if it.as_expected { "as expected" } else { "MISSED" }.to_owned()),
];

/// The effect of a miss on the drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Misses {
    /// A miss is only shown.
    Shown,
    /// A miss is a violation. The duration replaces the time that each case has to recover.
    Fail(Option<Duration>),
}

/// The report of the drill. It serializes as the JSON report.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The case with the longest pause. An expected stop counts only if there is no other case.
    worst: Option<Row>,
    misses: Vec<String>,
    seed: u64,
    cases: Vec<Row>,
    pub(super) operations: usize,
    /// Descriptions of invariant violations.
    pub violations: Vec<String>,
    pub(super) skipped: Vec<String>,
}

impl Report {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Judges a case and adds it. Returns whether it went as expected.
    pub(super) fn add(&mut self, case: Case, measured: Measurement, misses: Misses) -> bool {
        let max_gap = match misses {
            Misses::Shown => None,
            Misses::Fail(max_gap) => max_gap,
        };
        let expected = Expected::of(case, max_gap);
        let miss = expected.miss(measured.resumed, measured.pause_ms, measured.elections);
        let as_expected = miss.is_none();
        if let Some(miss) = miss {
            let text = format!("{case}: {miss}");
            self.violations.extend((misses != Misses::Shown).then(|| text.clone()));
            self.misses.push(text);
        }
        self.cases.push(Row {
            fault: case.fault.name(),
            on: case.target.name(),
            measured,
            expected: expected.name(),
            limit_ms: expected.limit.as_millis(),
            elections_max: expected.elections_max,
            as_expected,
            must_resume: expected.writes == Writes::MustResume,
        });
        self.worst = self.longest(true).or_else(|| self.longest(false)).cloned();
        as_expected
    }

    /// Returns the longest pause of one kind. The length of an expected stop is mostly that of its
    /// fault, so it must not hide the other pauses.
    fn longest(&self, must_resume: bool) -> Option<&Row> {
        let rows = self.cases.iter().filter(|it| it.must_resume == must_resume);
        rows.max_by_key(|it| it.measured.pause_ms)
    }
}

impl From<Report> for Summary {
    fn from(report: Report) -> Self {
        let pause = |it: &Row| {
            let stop = if it.must_resume { "" } else { "an expected stop, " };
            let case = format!("{} on {} ({stop}limit {} ms)", it.fault, it.on, it.limit_ms);
            Pause { millis: it.measured.pause_ms, case }
        };
        let pauses = [true, false].iter().filter_map(|it| report.longest(*it)).map(pause).collect();
        let Report { mut misses, seed, cases, operations, violations, skipped, .. } = report;
        let totals = format!(
            "{}, {} missed, {}, {} (seed {seed})",
            count(cases.len(), "case"),
            misses.len(),
            count(operations, "call"),
            count(violations.len(), "violation")
        );
        misses.retain(|miss| !violations.contains(miss));
        let (rounds, table) = (cases.len(), report::table(COLUMNS, &cases));
        Self { rounds, operations, pauses, misses, violations, skipped, table, totals }
    }
}

#[cfg(test)]
mod tests {
    use super::super::case::{Fault, Target};
    use super::*;

    fn report(misses: Misses) -> Report {
        let mut report = Report::new(7);
        for (fault, target, resumed, pause_ms, elections) in [
            (Fault::HungDisk, Target::Follower, true, 173, 0),
            (Fault::StarvedLoop, Target::All, true, 22_000, 1),
            (Fault::HungDisk, Target::All, false, 3_400, 2),
        ] {
            let measured = Measurement { resumed, pause_ms, elections, healed_ms: 112 };
            report.add(Case { fault, target }, measured, misses);
        }
        report
    }

    #[test]
    fn text_and_json_lead_with_the_worst_pause() {
        let expected = "\
worst pause: 22000 ms in starved-loop on all (limit 6000 ms); \
3400 ms in hung-disk on all (an expected stop, limit 9000 ms)
 FAULT         ON        WRITES   PAUSE MS  ELECTIONS  HEALED MS  \
EXPECTED                  LIMIT MS  RESULT
 hung-disk     follower  resumed       173          0        112  \
resume, no election           1000  as expected
 starved-loop  all       resumed     22000          1        112  \
resume, up to 1 election      6000  MISSED
 hung-disk     all       stopped      3400          2        112  \
stop                          9000  as expected
missed: starved-loop on all: the pause was 22000 ms, and the limit is 6000 ms
3 cases, 1 missed, 0 calls, 0 violations (seed 7)";
        assert_eq!(Summary::from(report(Misses::Shown)).to_string(), expected);
        let json = serde_json::to_string(&report(Misses::Shown)).unwrap();
        let start =
            r#"{"worst":{"fault":"starved-loop","on":"all","resumed":true,"pause_ms":22000"#;
        assert!(json.starts_with(start), "{json}");
    }

    #[test]
    fn a_miss_is_a_violation_only_on_request() {
        for (misses, missed, violations) in [
            (Misses::Shown, 1, 0),
            (Misses::Fail(None), 1, 1),
            (Misses::Fail(Some(Duration::from_secs(22))), 0, 0),
            (Misses::Fail(Some(Duration::from_millis(100))), 3, 3),
        ] {
            let report = report(misses);
            assert_eq!((report.misses.len(), report.violations.len()), (missed, violations));
            assert_eq!(Summary::from(report).misses.len(), missed - violations, "listed once");
        }
    }
}
