//! Checks of the repository itself. Each test reads the sources or the docs and reports all
//! violations at once.
//!
//! - `layout.rs`: crate dependencies and folder rules
//! - `builds.rs`: no library is built twice
//! - `commands.rs`: every test belongs to a command
//! - `ci.rs`: the steps and lanes of CI
//! - `imports.rs`: the direction of imports between folders
//! - `calls.rs`: the direction of method calls in the replicated state
//! - `purity.rs`: pure modules and library boundaries
//! - `durability.rs`: files are renamed only by the crate `durable`
//! - `deletions.rs`: one function of the agent removes the files of volumes
//! - `volumes.rs`: one module owns the record of a volume
//! - `formats.rs`: serialized names, which are a storage format
//! - `pins.rs`: what was recorded from the releases stays unchanged
//! - `planted.rs`: the simulation's planted bugs
//! - `docs.rs`: everything that the docs name exists
//! - `pointers.rs`: the pages and sections that the product names exist
//! - `reference.rs`: the pages that are generated from the code

mod builds;
mod calls;
mod ci;
mod commands;
mod deletions;
mod docs;
mod durability;
mod formats;
mod imports;
mod layout;
mod pins;
mod planted;
mod pointers;
mod purity;
mod reference;
mod volumes;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Longest file, in lines.
const FILE_LINES_MAX: usize = 600;
/// Longest line, in columns.
const LINE_COLUMNS_MAX: usize = 100;

struct Source {
    /// Path below the root of the workspace.
    path: String,
    text: String,
}

impl Source {
    /// Every line with its number, and whether it belongs to an item under `#[cfg(test)]`. Relies
    /// on rustfmt: an item ends at the first line of its own indentation that ends in `;` or `}`.
    fn lines(&self) -> impl Iterator<Item = (usize, &str, bool)> {
        let indentation = |line: &str| line.len() - line.trim_start().len();
        let mut open_item = None;
        self.text.lines().zip(1..).map(move |(line, number)| {
            if open_item.is_none() && line.trim() == "#[cfg(test)]" {
                open_item = Some(indentation(line));
            }
            let is_test_item = open_item.is_some();
            let is_comment = line.trim_start().starts_with("//");
            if open_item == Some(indentation(line)) && line.ends_with([';', '}']) && !is_comment {
                open_item = None;
            }
            (number, line, is_test_item)
        })
    }

    /// Lines of code with their numbers, without comments and items under `#[cfg(test)]`.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.lines().filter(|(_, _, is_test_item)| !is_test_item);
        lines.map(|(number, line, _)| (number, line.split("//").next().unwrap_or_default()))
    }

    /// Whether the file is compiled for tests only.
    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap();
        self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || name == "tests.rs"
            || name.ends_with("_tests.rs")
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn collect(folder: &Path, sources: &mut Vec<Source>) {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let entries: BTreeSet<PathBuf> = entries.collect();
    for path in entries {
        if path.is_dir() {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let path = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
            sources.push(Source { path, text });
        }
    }
}

/// Every Rust file of the workspace.
fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for crate_name in layout::CRATES.iter().map(|(folder, _)| *folder).chain([""]) {
        for part in ["src", "tests", "benches"] {
            let folder = root().join(crate_name).join(part);
            if folder.is_dir() {
                collect(&folder, &mut sources);
            }
        }
        let build = root().join(crate_name).join("build.rs");
        if let Ok(text) = fs::read_to_string(&build) {
            let path = build.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
            sources.push(Source { path, text });
        }
    }
    assert!(sources.len() > 60, "found too few source files");
    sources
}

fn assert_none(rule: &str, found: &[String]) {
    assert!(found.is_empty(), "{rule}:\n  {}", found.join("\n  "));
}

#[test]
fn code_after_a_test_item_is_checked() {
    let text =
        "a\n#[cfg(test)]\nmod tests;\nb\n    #[cfg(test)]\n    fn f() {\n        x;\n    }\nc";
    let source = Source { path: String::new(), text: text.to_owned() };
    assert_eq!(source.code().collect::<Vec<_>>(), [(1, "a"), (4, "b"), (9, "c")]);
}

#[test]
fn files_have_a_header_and_fit_the_size_limits() {
    let mut found = Vec::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if !source.text.starts_with("//! ") {
            found.push(format!("{}: does not open with //!", source.path));
        }
        if lines > FILE_LINES_MAX {
            found.push(format!("{}: {lines} lines", source.path));
        }
        for (number, line) in source.text.lines().enumerate() {
            let columns = line.chars().count();
            if columns > LINE_COLUMNS_MAX {
                found.push(format!("{}:{}: {columns} columns", source.path, number + 1));
            }
        }
    }
    assert_none("files", &found);
}

#[test]
fn no_stubs_or_ignored_tests() {
    // Concatenated, so that this file does not match its own patterns.
    let banned = [
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("dbg", "!("),
        concat!("#[", "ignore"),
        concat!("FIX", "ME"),
    ];
    // `tests/run --system` runs the first kind, and `.ci/full` the second.
    let reasons = ["= \"system: ", "= \"needs a kernel with XFS quotas"];
    let mut found = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            if reasons.iter().any(|reason| line.contains(reason)) {
                continue;
            }
            for word in banned.iter().filter(|word| line.contains(**word)) {
                found.push(format!("{}:{}: {word}", source.path, number + 1));
            }
        }
    }
    assert_none("stubs and ignored tests", &found);
}

#[test]
fn tests_wait_for_states_and_never_sleep() {
    let sleep = "::sleep(";
    // The only allowed form: the pause of a polling helper.
    let poll = "::sleep(PAUSE)";
    let mut found = Vec::new();
    // The simulator uses virtual time, and the faulty network adds delays on purpose.
    let is_simulated = |source: &Source| {
        source.path.contains("tests/sim") || source.path.starts_with("tests/support/raft/")
    };
    for source in sources().iter().filter(|source| !is_simulated(source)) {
        let tests = source.lines().filter(|(_, _, is_test_item)| *is_test_item || source.is_test());
        for (number, line, _) in tests {
            let is_comment = line.trim_start().starts_with("//");
            let is_text = line.contains('"');
            if line.contains(sleep) && !line.contains(poll) && !is_comment && !is_text {
                found.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    assert_none("sleeps in tests", &found);
}
