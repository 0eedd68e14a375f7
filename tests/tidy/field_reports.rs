//! The tests named in `tests/field-reports.md` exist, and the planted bugs still apply.

use std::collections::BTreeMap;
use std::fs;

use super::{assert_none, root, sources};

const LIST: &str = "tests/field-reports.md";

/// One table row: its tests as (file, name), and the part that is not tested yet.
struct Row {
    tests: Vec<(String, String)>,
    waits: String,
}

/// Parses the table, keyed by report id.
fn rows() -> BTreeMap<String, Row> {
    let text = fs::read_to_string(root().join(LIST)).unwrap();
    let lines = text.lines().filter(|line| line.starts_with("| ")).skip(1);
    let rows = lines.map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [id, tests, waits] = cells[..] else { panic!("{LIST}: {line}") };
        let tests = tests.split(", ").filter(|test| !test.is_empty());
        let tests = tests.map(|test| {
            let (file, name) = test.trim_matches('`').split_once("` ").unwrap_or((test, ""));
            (file.trim_matches('`').to_owned(), name.to_owned())
        });
        (id.to_owned(), Row { tests: tests.collect(), waits: waits.to_owned() })
    });
    rows.collect()
}

#[test]
fn tests_of_field_reports_exist() {
    let mut found = Vec::new();
    for (id, Row { tests, waits }) in rows() {
        if tests.is_empty() && waits.is_empty() {
            found.push(format!("{id}: no test, and no reason given"));
        }
        for (file, name) in tests {
            let text = fs::read_to_string(root().join(&file)).unwrap_or_default();
            let exists = if name.is_empty() {
                !text.is_empty()
            } else {
                // Seeds are named by a macro.
                text.contains(&format!("fn {name}(")) || text.contains(&format!("{name}: "))
            };
            if !exists {
                found.push(format!("{id}: {file} has no {name}"));
            }
        }
    }
    assert_none(LIST, &found);
}

/// A test whose name starts with a report id must be in the table.
#[test]
fn tests_named_after_reports_are_listed() {
    let rows = rows();
    let mut found = Vec::new();
    for source in sources() {
        for line in source.text.lines() {
            let Some((_, rest)) = line.split_once("fn ") else { continue };
            let name = rest.split('(').next().unwrap();
            let Some(id) = report_of(name) else { continue };
            let test = (source.path.clone(), name.to_owned());
            if !rows.get(&id).is_some_and(|row| row.tests.contains(&test)) {
                found.push(format!("{id}: `{}` {name}", source.path));
            }
        }
    }
    assert_none("tests missing from the table", &found);
}

/// Returns the report id in a test name: `a10_…` belongs to A10.
fn report_of(name: &str) -> Option<String> {
    let (id, _) = name.split_once('_')?;
    let (letter, number) = id.split_at_checked(1)?;
    let is_report = "rvoafhzslu".contains(letter)
        && number.len() == 2
        && number.bytes().all(|byte| byte.is_ascii_digit());
    is_report.then(|| id.to_uppercase())
}

/// Catches an outdated patch now, instead of an hour into `tests/sim/planted/run`.
#[test]
fn planted_bugs_apply_to_the_sources() {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join("tests/sim/planted")).unwrap() {
        let path = entry.unwrap().path();
        let patch = fs::read_to_string(&path).unwrap();
        for part in patch.split("\n--- a/").skip(1) {
            let source = fs::read_to_string(root().join(part.lines().next().unwrap())).unwrap();
            let fits = |hunk: &str| {
                let before = hunk.lines().skip(1).filter_map(|it| it.strip_prefix([' ', '-']));
                source.contains(&before.collect::<Vec<_>>().join("\n"))
            };
            if !part.split("\n@@").skip(1).all(fits) {
                found.push(path.display().to_string());
            }
        }
    }
    assert_none("planted bugs that do not apply", &found);
}
