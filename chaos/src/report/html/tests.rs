//! Checks that the HTML report is well-formed, self-contained and shows violations.

use std::time::{Duration, UNIX_EPOCH};

use super::*;
use crate::outcome::Outcome;
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;

fn run(violations: &[&str]) -> Run {
    let record = Record::default();
    record.load_started();
    record.record_outcome(&Outcome::Accepted);
    record.record_outcome(&Outcome::Unknown { reason: "reset".to_owned() });
    record.fault_started("master 1", "killed");
    record.fault_started("clients", "cut off");
    record.fault_ended("clients", "cut off");
    record.observe_leader(2, 7);
    record.record_checks(Invariant::MastersAgree, 12, &[]);
    let drill = DrillRun {
        name: "storm",
        description: "Everything",
        span: Span { from: Duration::ZERO, until: Duration::from_secs(90) },
        summary: crate::report::Summary {
            rounds: 4,
            operations: 12_345,
            violations: violations.iter().map(|text| (*text).to_owned()).collect(),
            skipped: vec!["lines: no <namespace>".to_owned()],
            ..Default::default()
        },
        rerun_command: "holdfast drill run storm --seed 7".to_owned(),
    };
    let second = Span { from: Duration::from_secs(90), until: Duration::from_secs(700) };
    let drills = vec![drill.clone(), DrillRun { name: "leader-kill", span: second, ..drill }];
    Run {
        command: "holdfast drill run all --seed 7".to_owned(),
        started_at: UNIX_EPOCH,
        duration: Duration::from_secs(700),
        members: vec!["master 1".to_owned(), "master 2".to_owned(), "agent1".to_owned()],
        drills,
        recording: record.snapshot(),
        headline: None,
    }
}

#[test]
fn page_is_self_contained() {
    let page = run(&[]).to_html();
    assert!(page.contains("Nothing was lost"), "{page}");
    assert!(page.contains("24,690 operations"), "{page}");
    assert_eq!(page.matches("<svg").count(), 3, "700 s in strips of 234");
    for forbidden in ["http://", "https://", "<script", "src=", "@import", "NaN", "<namespace>"] {
        assert!(!page.contains(forbidden), "{forbidden}");
    }
    for tag in ["svg", "section", "table", "tr", "td", "main", "title"] {
        let opened =
            page.matches(&format!("<{tag}>")).count() + page.matches(&format!("<{tag} ")).count();
        assert_eq!(opened, page.matches(&format!("</{tag}>")).count(), "{tag}");
    }
}

#[test]
fn violations_appear_in_the_heading() {
    let page = run(&["lost <v1>"]).to_html();
    assert!(page.contains("<h1>2 violations</h1>"), "{page}");
    assert!(page.contains("lost &lt;v1&gt;"));
    assert!(!page.contains("Nothing was lost"));
}

#[test]
fn the_worst_pause_and_misses_come_first() {
    let mut run = run(&[]);
    let page = run.to_html();
    assert!(page.find("longest outage").unwrap() < page.find("median outage").unwrap());

    run.drills.truncate(1);
    let summary = &mut run.drills[0].summary;
    summary.pauses = vec![crate::report::Pause { millis: 22_000, case: "a on all".to_owned() }];
    summary.misses = vec!["too <long>".to_owned()];
    let page = run.to_html();
    let order = ["but 1 case missed</h1>", "<b>22.0 s", "too &lt;long", "<h2>Cases", "<svg"];
    assert!(order.map(|it| page.find(it).unwrap()).is_sorted(), "{page}");
    assert!(!page.contains("median outage</span>"), "{page}");
}

#[test]
fn numbers_are_formatted() {
    for (count, expected) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
        assert_eq!(format_count(count), expected);
    }
    assert_eq!(format_duration(Duration::from_millis(38)), "38 ms");
    assert_eq!(format_duration(Duration::from_millis(4_210)), "4.2 s");
    assert_eq!(format_duration(Duration::from_secs(1_201)), "20 min 1 s");
}
