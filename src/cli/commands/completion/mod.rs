//! `holdfast completion`: prints the shell scripts and answers their completion requests. Commands
//! and flags come from the clap definitions; `live.rs` fetches ids from the cluster.

mod live;

use std::ffi::OsString;

use clap_complete::{Shell, engine};

use super::manual;
use crate::cli::output::{escape, print};
use crate::exit::Failure;

/// The hidden subcommand that the scripts call.
pub(crate) const COMPLETE_COMMAND: &str = "__complete";

/// Prints the script for a shell.
pub(crate) fn script(shell: Shell) -> Result<(), Failure> {
    match shell {
        Shell::Bash => print(include_str!("holdfast.bash")),
        Shell::Zsh => print(include_str!("holdfast.zsh")),
        Shell::Fish => print(include_str!("holdfast.fish")),
        // Other shells get static completion of commands and flags only.
        other => {
            let mut script = Vec::new();
            clap_complete::generate(other, &mut manual::all(), "holdfast", &mut script);
            print(&String::from_utf8_lossy(&script))
        }
    }
}

/// Prints the candidates for the last of `words`, one per line, each with a tab and a description.
/// The first word is the program name.
pub(crate) fn complete(words: &[String]) -> Result<(), Failure> {
    let Some((typed, _)) = words.split_last() else { return Ok(()) };
    let mut command = live::attach(manual::all(), words);
    let folder = std::env::current_dir().ok();
    let all = words.iter().map(OsString::from).collect();
    let found = engine::complete(&mut command, all, words.len() - 1, folder.as_deref());
    let lines = found.unwrap_or_default().into_iter().filter_map(|candidate| {
        let value = candidate.get_value().to_string_lossy();
        let help = candidate.get_help().map(ToString::to_string).unwrap_or_default();
        let help = help.lines().next().unwrap_or_default();
        // Offer flags only after a dash, or they would bury the other candidates.
        let is_wanted = typed.starts_with('-') || !value.starts_with('-');
        // Skip names with control characters: once escaped, they would not match.
        let is_wanted = is_wanted && !value.contains(escape::is_control);
        is_wanted.then(|| format!("{value}\t{}\n", escape::line(help)))
    });
    print(&lines.collect::<String>())
}
