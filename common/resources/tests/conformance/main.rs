//! Runs the cases of `algebra.json`, and those of `validation.json` that this crate decides, from
//! the directory in `HOLDFAST_CONFORMANCE` (default: the workspace's copy).
//!
//! - `operations.rs`: maps each case to calls of the crate
//! - `validation.rs`, `frameworks.rs`: the validation cases
//! - `decode.rs`, `compare.rs`: read cases and compare results
//! - `classes.rs`: maps errors to the error classes of the cases

mod classes;
mod compare;
mod decode;
mod frameworks;
mod operations;
mod validation;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Groups that are not implemented. They are reported but do not fail.
const SKIPPED_GROUPS: [&str; 0] = [];

#[derive(Deserialize)]
struct Suite {
    cases: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    id: String,
    group: String,
    op: String,
    #[serde(default)]
    input: Value,
    expect: Value,
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
}

fn read_suite<T: DeserializeOwned>(file: &str) -> T {
    let folder = std::env::var_os("HOLDFAST_CONFORMANCE").map(PathBuf::from);
    let folder = folder.unwrap_or_else(|| "tests/data/conformance".into());
    // Tests run in their package's directory, but a relative path refers to the workspace.
    let path = Path::new(WORKSPACE).join(folder).join(file);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Prints past the harness' output capture, so that a passing run shows its counts too.
pub(crate) fn print_report(report: &str) {
    std::io::stdout().lock().write_all(report.as_bytes()).expect("stdout is open");
}

#[test]
fn conformance() {
    let suite: Suite = read_suite("algebra.json");
    let mut report = String::new();
    let mut groups: BTreeMap<String, Tally> = BTreeMap::new();
    let mut skipped: BTreeMap<String, usize> = BTreeMap::new();
    for case in &suite.cases {
        if SKIPPED_GROUPS.contains(&case.group.as_str()) {
            *skipped.entry(case.group.clone()).or_default() += 1;
            continue;
        }
        let tally = groups.entry(case.group.clone()).or_default();
        match operations::run(&case.op, &case.input, &case.expect) {
            Ok(()) => tally.passed += 1,
            Err(reason) => {
                tally.failed += 1;
                writeln!(report, "FAILED {} ({}): {reason}", case.id, case.op).unwrap();
            }
        }
    }
    for (group, tally) in &groups {
        writeln!(report, "{group}: {}/{}", tally.passed, tally.failed).unwrap();
    }
    for (group, count) in &skipped {
        writeln!(report, "{group}: waits ({count} cases)").unwrap();
    }
    let passed: usize = groups.values().map(|tally| tally.passed).sum();
    let failed: usize = groups.values().map(|tally| tally.failed).sum();
    let skipped_count: usize = skipped.values().sum();
    writeln!(report, "algebra: passed/failed: {passed}/{failed}, waits: {skipped_count}").unwrap();
    print_report(&report);
    assert!(passed + failed > 0, "no case was read");
    assert_eq!(failed, 0, "cases failed");
}
