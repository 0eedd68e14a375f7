//! Runs golden scripts. Each file in `testscripts/` is one scenario: a description, then blocks of
//! commands, each followed by `---` and the expected output. `HOLDFAST_RECORD=1` rewrites the
//! output; re-record only changes that you can explain.

use std::fs;
use std::path::{Path, PathBuf};

/// Runs every script in `folder` with a fresh runner, which maps a script line to its output.
pub(crate) fn run_all<P: FnMut(&str) -> Vec<String>>(folder: &str, new_runner: impl Fn() -> P) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(folder);
    let mut scripts: Vec<PathBuf> =
        fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty(), "no script in {}", root.display());
    let is_recording = std::env::var_os("HOLDFAST_RECORD").is_some();
    let mut mismatches = Vec::new();
    for path in scripts {
        let script = fs::read_to_string(&path).unwrap();
        let actual = run_script(&script, new_runner());
        if actual == script {
            continue;
        }
        if is_recording {
            fs::write(&path, actual).unwrap();
        } else {
            mismatches.push(format!("{}: {}", path.display(), first_difference(&script, &actual)));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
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
