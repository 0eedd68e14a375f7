//! Every client requirement in `docs/compatibility.md` has a row, and the tests that it names
//! exist.

use std::collections::BTreeSet;
use std::fs;

use super::{assert_none, root};

const PAGE: &str = "docs/compatibility.md";
/// The requirements are numbered from one, without gaps.
const REQUIREMENTS: u32 = 36;

#[test]
fn every_client_requirement_has_a_test() {
    let text = fs::read_to_string(root().join(PAGE)).unwrap();
    let (mut found, mut numbers) = (Vec::new(), BTreeSet::new());
    for line in text.lines() {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let Ok(number) = cells[0].parse::<u32>() else { continue };
        numbers.insert(number);
        let tests = cells.last().unwrap();
        if !tests.starts_with('[') {
            found.push(format!("{number}: no test"));
        }
        // A comma-separated list of [`name`](path) links.
        for link in tests.split(", ") {
            let parts = link.strip_prefix("[`").and_then(|link| link.strip_suffix(')'));
            let Some((name, path)) = parts.and_then(|link| link.split_once("`](../")) else {
                found.push(format!("{number}: {link} is not a link to a test"));
                continue;
            };
            let source = fs::read_to_string(root().join(path)).unwrap_or_default();
            let exists = if path.ends_with(".rs") {
                source.contains(&format!("fn {name}("))
            } else {
                !source.is_empty() && path.ends_with(name)
            };
            if !exists {
                found.push(format!("{number}: {path} has no {name}"));
            }
        }
    }
    let missing = (1..=REQUIREMENTS).filter(|number| !numbers.contains(number));
    found.extend(missing.map(|number| format!("{number}: no row")));
    assert_none(PAGE, &found);
}
