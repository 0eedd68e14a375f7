//! Every test is compiled into a program, and a command runs it.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::layout::manifest;
use super::{assert_none, root, sources};

/// Returns the exit code and all output of `tests/run`.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(root().join("tests/run")).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn every_test_is_in_a_set_and_every_rule_has_a_test() {
    let (code, list) = run(&["--list"]);
    assert_eq!(code, Some(0), "{list}");
    let unassigned = list.lines().filter_map(|line| line.strip_prefix("none "));
    let mut found: Vec<_> = unassigned.map(|it| format!("{it} belongs to no command")).collect();
    let table = fs::read_to_string(root().join("tests/commands.txt")).unwrap();
    for rule in table.lines().filter(|it| !it.is_empty() && !it.starts_with('#')) {
        let words: Vec<&str> = rule.split_whitespace().collect();
        let start = words.join(" ") + if words.len() == 2 { " " } else { "" };
        if !matches!(words[..], ["short" | "ci" | "full", _] | ["short" | "ci" | "full", _, _]) {
            found.push(format!("'{rule}' is not `short|ci|full PROGRAM [PREFIX]`"));
        } else if !list.lines().any(|line| line.starts_with(&start)) {
            found.push(format!("'{rule}' selects no test"));
        }
    }
    assert_none("tests/commands.txt", &found);
}

#[test]
fn a_filter_names_the_command_of_its_tests() {
    for (arguments, expected) in [
        (&["v02_killed_twice_anywhere"][..], "another command: 1 of tests/run --all"),
        (&["--all", "killed_anywhere_on_a_mount_disk"], "another command: 1 of tests/run --system"),
        (&["--all", "--system"], "exclude each other"),
        (&["--ci"], "--ci needs --all or --system"),
    ] {
        let (code, text) = run(arguments);
        assert!(code == Some(2) && text.contains(expected), "{arguments:?}: {text}");
    }
}

#[test]
fn the_short_run_compiles_no_large_crate_again() {
    let (_, list) = run(&["--list"]);
    for program in ["master/src", "agent/src", "chaos/src", "src"] {
        assert!(!list.contains(&format!("short {program} ")), "{program}");
    }
}

/// Cargo ignores a file that no `mod` declares.
#[test]
fn every_file_is_part_of_a_program() {
    let mut found = Vec::new();
    for source in sources() {
        let module = Path::new(source.path.trim_end_matches(".rs").trim_end_matches("/mod"));
        let (folder, name) = (root().join(module.parent().unwrap()), module.file_name().unwrap());
        let is_root = ["lib", "main", "build"].iter().any(|it| name == *it)
            || !folder.ends_with("src") && folder.with_file_name("Cargo.toml").exists();
        let declares = |file: &str| {
            let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
            text.contains(&format!("mod {};", name.display()))
        };
        if !is_root && !["mod.rs", "lib.rs", "main.rs"].into_iter().any(declares) {
            found.push(source.path);
        }
    }
    assert_none("files that no `mod` declares", &found);
}

/// Rustdoc would parse each crate once more to find them.
#[test]
fn comments_have_no_doctests() {
    const NOT_RUN: [&str; 3] = ["text", "toml", "no_run"];
    let mut found = Vec::new();
    for source in sources() {
        let fences = source.lines().filter_map(|(number, line, _)| {
            let comment = line.trim_start().strip_prefix("//")?.strip_prefix(['/', '!'])?;
            Some((number, comment.trim().strip_prefix("```")?))
        });
        let tests = fences.step_by(2).filter(|(_, language)| !NOT_RUN.contains(language));
        found.extend(tests.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_none("doctests, which no command runs", &found);
}

#[test]
fn a_library_without_a_test_program_has_no_tests() {
    let (sources, mut found) = (sources(), Vec::new());
    for member in manifest("")["workspace"]["members"].as_array().unwrap() {
        let folder = member.as_str().unwrap();
        if manifest(folder).get("lib").and_then(|it| it.get("test")?.as_bool()) == Some(false) {
            let own = sources.iter().filter(|it| it.path.starts_with(&format!("{folder}/src/")));
            let markers = ["#[test]", "#[tokio::test", "cfg(test)"];
            let tested = own.filter(|it| markers.iter().any(|marker| it.text.contains(marker)));
            found.extend(tested.map(|it| it.path.clone()));
        }
    }
    assert_none("tests that never run, because their crate sets `test = false`", &found);
}
