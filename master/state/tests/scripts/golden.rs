//! Runs golden scripts. Each file in `testscripts/` is one scenario: a description, then blocks of
//! commands, each followed by `---` and the expected output. `HOLDFAST_RECORD=1` rewrites the
//! output; re-record only changes that you can explain.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(name)
}

/// Returns the path and the text of each script in `folder`, by name.
pub(crate) fn scripts(folder: &str) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(path(folder)).unwrap().map(|entry| entry.unwrap().path());
    let scripts: BTreeMap<_, _> =
        paths.map(|it| (it.clone(), fs::read_to_string(it).unwrap())).collect();
    assert!(!scripts.is_empty(), "no script in {folder}");
    scripts
}

/// Runs every script in `folder` with a fresh runner, which maps a script line to its output.
pub(crate) fn run_all<P: FnMut(&str) -> Vec<String>>(folder: &str, new_runner: impl Fn() -> P) {
    let run =
        |(path, script): (PathBuf, String)| compare(&path, &run_script(&script, new_runner()));
    let mismatches: Vec<String> = scripts(folder).into_iter().filter_map(run).collect();
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Describes how a file differs from `actual`, or records `actual` in it.
pub(crate) fn compare(path: &Path, actual: &str) -> Option<String> {
    let expected = fs::read_to_string(path).unwrap();
    if expected == actual {
        return None;
    }
    if std::env::var_os("HOLDFAST_RECORD").is_some() {
        fs::write(path, actual).unwrap();
        return None;
    }
    Some(format!("{}: {}", path.display(), first_difference(&expected, actual)))
}

/// Runs a script and returns it with the actual output in place of the expected output.
pub(crate) fn run_script(script: &str, mut run_line: impl FnMut(&str) -> Vec<String>) -> String {
    let mut actual = Vec::new();
    for block in script.trim_end().split("\n\n") {
        let (input, _) = block.split_once("\n---").unwrap_or((block, ""));
        let mut lines: Vec<String> = input.lines().map(str::to_owned).collect();
        let commands = input.lines().filter(|line| !line.starts_with('#'));
        let output: Vec<String> = commands.flat_map(&mut run_line).collect();
        if !output.is_empty() {
            lines.push("---".to_owned());
            lines.extend(output);
        }
        actual.push(lines.join("\n"));
    }
    actual.join("\n\n") + "\n"
}

fn first_difference(wanted: &str, found: &str) -> String {
    let mut pairs = wanted.lines().zip(found.lines()).enumerate();
    match pairs.find(|(_, (wanted, found))| wanted != found) {
        Some((index, (wanted, found))) => {
            format!("line {}\n  wanted {wanted}\n  found  {found}", index + 1)
        }
        None => format!("{} lines wanted, {} found", wanted.lines().count(), found.lines().count()),
    }
}
