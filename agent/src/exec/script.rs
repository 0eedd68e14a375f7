//! Chooses the interpreter of a shell command.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use proto::mesos::v1;

use super::program::Program;
use super::system::paths::metadata_in_root;

const BASH: &str = "/bin/bash";

/// Runs a script with the interpreter that its `#!` line names, or else with `/bin/sh`.
pub(super) fn program(script: String) -> Result<Program, String> {
    let line = script.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
    let words: Vec<&str> =
        line.split_whitespace().filter(|it| !matches!(*it, "-" | "--")).collect();
    if words == ["/bin/sh"] || !words.first().is_some_and(|path| path.starts_with('/')) {
        return Ok(Program::Shell(script));
    }
    // The first word may be `env` or `busybox`.
    let option = words.iter().find_map(|word| {
        match word.rsplit('/').next()?.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') {
            "sh" | "ash" | "bash" | "dash" | "ksh" | "mksh" | "zsh" | "python" => Some("-c"),
            "node" | "perl" | "ruby" => Some("-e"),
            _ => None,
        }
    });
    let option = option.ok_or_else(|| {
        format!("the interpreter in '#!{line}' is not supported; call it from a shell command")
    })?;
    let arguments = words.iter().copied().chain([option, script.as_str()]);
    Ok(Program::Exec(words[0].to_owned(), arguments.map(str::to_owned).collect()))
}

/// Passes the `arguments` of a shell command to its script, as `"$@"`.
pub(super) fn add_parameters(program: &mut Program, command: &v1::CommandInfo) {
    if !command.shell() || command.arguments.is_empty() {
        return;
    }
    if let Program::Shell(script) = program {
        let words = ["sh", "-c", script.as_str()].map(str::to_owned);
        *program = Program::Exec("/bin/sh".to_owned(), words.into());
    }
    let Program::Exec(_, words) = program else { return };
    // A shell takes the next word as `$0`, and interpreters with `-e` go on reading options.
    let separator = match &words[..] {
        [.., option, _] if option == "-e" => Some("--"),
        [interpreter @ .., _] if interpreter.iter().any(|it| it.contains("python")) => None,
        _ => Some("sh"),
    };
    words.extend(separator.map(str::to_owned).into_iter().chain(command.arguments.clone()));
}

/// Dash drops variables such as `discovery.type`, and bash passes them on. Replaces the one with
/// the other where that matters, or returns a warning if the file system at `root` has no bash.
pub(crate) fn keep_variables(
    program: &mut Program,
    environment: &BTreeMap<String, String>,
    root: &Path,
) -> Option<String> {
    let name = environment.keys().find(|name| {
        name.starts_with(|c: char| c.is_ascii_digit())
            || name.contains(|c: char| !c.is_ascii_alphanumeric() && c != '_')
    })?;
    let (shell, arguments) = match &*program {
        Program::Shell(line) => ("/bin/sh", vec!["-c".to_owned(), line.clone()]),
        Program::Exec(path, all) => (path.as_str(), all.iter().skip(1).cloned().collect()),
        Program::Entrypoint(_) => return None,
    };
    let inode = |path| metadata_in_root(root, Path::new(path)).ok().map(|it| (it.dev(), it.ino()));
    if inode(shell)? != inode("/bin/dash")? {
        return None;
    }
    if inode(BASH).is_none() {
        return Some(format!(
            "{shell} drops the variable {name}; set it with `env` in the command"
        ));
    }
    // Dash's `echo` expands backslashes.
    let bash = [BASH, "-O", "xpg_echo"].map(str::to_owned);
    *program = Program::Exec(BASH.to_owned(), bash.into_iter().chain(arguments).collect());
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interpreter_takes_the_arguments_as_those_of_the_script() {
        let command = v1::CommandInfo { arguments: vec!["-x".to_owned()], ..Default::default() };
        for (script, expected) in [
            ("python", "sh -c SCRIPT sh -x"),
            ("#!/bin/bash -e\n", "/bin/bash -e -c SCRIPT sh -x"),
            ("#!/usr/bin/env python3\n", "/usr/bin/env python3 -c SCRIPT -x"),
            ("#!/usr/bin/perl\n", "/usr/bin/perl -e SCRIPT -- -x"),
        ] {
            let mut found = program(script.to_owned()).unwrap();
            add_parameters(&mut found, &command);
            let Program::Exec(_, words) = found else { panic!("{found:?}") };
            assert_eq!(words.join(" ").replace(script, "SCRIPT"), expected);
        }
    }
}
