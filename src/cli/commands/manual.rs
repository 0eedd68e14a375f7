//! `holdfast man`: generates man pages from the same definitions as `--help`.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::cli::output::print;
use crate::exit::Failure;
use crate::{AGENT, MASTER, STOP_TASKS, bench, dev, drill};

/// Writes a page for each command.
pub(crate) fn man(dir: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::Refused(format!("{}: {error}", dir.display()));
    fs::create_dir_all(dir).map_err(failed)?;
    let count = write(&all(), dir).map_err(failed)?;
    print(&format!("{count} pages written to {}\n", dir.display()))
}

/// Every command with its flags.
pub(crate) fn all() -> Command {
    let mut all = crate::cli::definition();
    // Propagate the global flags first, so that the processes added below do not get them.
    all.build();
    all.mut_subcommands(|listed| match listed.get_name() {
        "master" => MASTER.command::<master::config::Flags>(),
        "agent" => {
            let commands: Vec<Command> = listed.get_subcommands().cloned().collect();
            AGENT.command::<agent::config::Flags>().subcommands(commands)
        }
        "stop-tasks" => STOP_TASKS.command::<agent::config::Flags>(),
        "dev" => dev::command(),
        "drill" => drill::command().subcommands(listed.get_subcommands().cloned()),
        "bench" => bench::command(),
        _ => listed,
    })
}

/// Writes the pages of a command and its subcommands; returns their number.
fn write(command: &Command, dir: &Path) -> io::Result<usize> {
    let source = concat!("holdfast ", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone()).source(source);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    if let Some(text) = command.get_after_help() {
        examples(&text.to_string()).to_writer(&mut page)?;
    }
    fs::write(dir.join(man.get_filename()), page)?;
    let mut count = 1;
    for subcommand in command.get_subcommands() {
        count += write(subcommand, dir)?;
    }
    Ok(count)
}

/// Renders the text after the flags in `--help`, keeping its line breaks.
fn examples(text: &str) -> Roff {
    let mut section = Roff::new();
    section.control("SH", ["EXAMPLES"]).control("nf", []);
    for line in text.lines() {
        section.text([roman(line)]);
    }
    section.control("fi", []);
    section
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    /// Checks the examples of a command and its subcommands. `words` is the command's path.
    fn check(command: &Command, words: &str) {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let lines = text.lines().map(|line| line.strip_prefix("Example: ").unwrap_or(line));
        let examples: Vec<&str> =
            lines.map(str::trim).filter(|line| line.starts_with("holdfast ")).collect();
        assert!(!examples.is_empty(), "{words} has no example");
        for example in examples {
            assert!(example.starts_with(words), "{words} has the example: {example}");
            let typed = example.split([' ', '\'']).filter(|word| !word.is_empty());
            let typed: Vec<&str> = typed.take_while(|word| !["<", ">"].contains(word)).collect();
            let parsed = all().try_get_matches_from(&typed).map_err(|error| error.kind());
            // Required flags may come from the config file.
            let is_in_file = typed.contains(&"--config");
            let is_valid = match parsed {
                Ok(_) => true,
                Err(kind) => is_in_file && kind == ErrorKind::MissingRequiredArgument,
            };
            assert!(is_valid, "{example}");
        }
        for subcommand in command.get_subcommands() {
            check(subcommand, &format!("{words} {}", subcommand.get_name()));
        }
    }

    #[test]
    fn every_command_has_a_valid_example() {
        check(&all(), "holdfast");
    }

    #[test]
    fn processes_have_only_their_own_flags() {
        let all = all();
        let flags = |name: &str| {
            let command = all.find_subcommand(name).unwrap();
            command.get_arguments().filter_map(clap::Arg::get_long).collect::<Vec<_>>()
        };
        assert!(flags("master").contains(&"peers") && !flags("master").contains(&"output"));
        assert!(flags("agent").contains(&"resources") && !flags("agent").contains(&"output"));
        assert!(flags("status").contains(&"output"));
    }
}
