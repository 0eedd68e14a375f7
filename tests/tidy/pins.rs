//! The files of `tests/data/release-*/` have the checksums in `tests/data/pins.sha256`, unless
//! `tests/data/pin-exceptions.txt` gives a permitted reason.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::docs::files;
use super::{assert_none, root};

/// The contents of the pinned files, by their paths in `tests/data/`.
type Files = BTreeMap<String, Vec<u8>>;

fn checksum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Whether the release refused this step, for a reason other than the caller's rights.
fn may_be_accepted(exchanges: &[u8], name: &str) -> bool {
    let steps = serde_json::Deserializer::from_slice(exchanges).into_iter::<Value>();
    let step = steps.map_while(Result::ok).find(|it| it["name"] == name);
    matches!(step.and_then(|it| it["answer"]["status"].as_u64()), Some(400 | 404..))
}

fn violations(files: &Files, checksums: &str, exceptions: &str) -> Vec<String> {
    let (mut expected, mut found) = (BTreeMap::new(), Vec::new());
    for (sum, path) in checksums.lines().map(|line| line.split_once("  ").unwrap()) {
        if expected.insert(path, sum).is_some() {
            found.push(format!("{path} is in pins.sha256 twice"));
        }
    }
    for line in exceptions.lines().filter(|it| !it.is_empty() && !it.starts_with('#')) {
        match line.trim_end().splitn(4, " | ").collect::<Vec<_>>()[..] {
            ["lost data" | "wrong access", path, sum, _why] if expected.contains_key(path) => {
                expected.insert(path, sum);
            }
            ["accepted", path, step, _why]
                if files.get(path).is_some_and(|it| may_be_accepted(it, step)) => {}
            _ => found.push(format!("not a permitted exception: {line}")),
        }
    }
    for (path, bytes) in files {
        match expected.remove(path.as_str()) {
            Some(sum) if sum == checksum(bytes) => {}
            Some(_) => found.push(format!("{path} was edited")),
            None => found.push(format!("{path} is not in pins.sha256")),
        }
    }
    found.extend(expected.keys().map(|path| format!("{path} was deleted")));
    found
}

#[test]
fn files_of_releases_are_unchanged() {
    let data = root().join("tests/data");
    let mut pinned = Files::new();
    for path in files(&data) {
        let name = path.strip_prefix(&data).unwrap().to_str().unwrap();
        if name.starts_with("release-") && !name.ends_with("/README.md") {
            pinned.insert(name.to_owned(), fs::read(&path).unwrap());
        }
    }
    let read = |name: &str| fs::read_to_string(data.join(name)).unwrap();
    let found = violations(&pinned, &read("pins.sha256"), &read("pin-exceptions.txt"));
    assert_none("pinned files (see docs/develop/compatibility.md)", &found);
}

#[test]
fn an_edit_needs_a_permitted_reason() {
    let files = Files::from([("a".to_owned(), b"new".to_vec())]);
    let (pins, new) = (format!("{}  a", checksum(b"old")), checksum(b"new"));
    for (exception, is_permitted) in [
        (String::new(), false),
        (format!("lost data | a | {new} | why"), true),
        (format!("wrong access | a | {new} | why"), true),
        (format!("clean-up | a | {new} | why"), false),
        (format!("lost data | a | {new} | "), false),
        (format!("lost data | a | {} | why", checksum(b"an earlier edit")), false),
    ] {
        assert_eq!(violations(&files, &pins, &exception).is_empty(), is_permitted, "{exception}");
    }
    assert_eq!(violations(&Files::new(), &pins, ""), ["a was deleted"]);
    assert_eq!(violations(&files, "", ""), ["a is not in pins.sha256"]);
}

#[test]
fn a_success_or_a_denial_cannot_be_listed_as_accepted() {
    for (status, may) in [(200, false), (400, true), (401, false), (403, false), (409, true)] {
        let step = format!(r#"{{"name": "step", "answer": {{"status": {status}}}}}"#);
        assert_eq!(may_be_accepted(step.as_bytes(), "step"), may, "{status}");
    }
}
