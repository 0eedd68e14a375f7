//! `holdfast help`, and the layout of `--help`: commands are grouped by task, and the connection
//! flags have a page of their own.

use clap::{Arg, Args, Command, FromArgMatches as _};

use super::manual;
use crate::cli::client::target::Target;
use crate::cli::output::print;
use crate::exit::Failure;

/// The headings of `holdfast --help` with their commands, in the order shown.
const GROUPS: [(&str, &[&str]); 9] = [
    (
        "Reserve resources and manage volumes",
        &["apply", "reservation", "volume", "move", "operation", "explain", "purge"],
    ),
    (
        "Monitor and diagnose",
        &["status", "top", "doctor", "heal", "timer", "events", "audit", "debug"],
    ),
    ("Test failover and speed", &["drill", "bench"]),
    ("Back up and recover the masters", &["snapshot", "restore", "recover"]),
    ("Set up a cluster", &["dev", "init", "token", "join", "ca", "import"]),
    (
        "Run masters and agents",
        &["master", "server", "agent", "settings", "upgrade", "maintenance", "stop-tasks"],
    ),
    ("Share a cluster", &["principal", "team", "auth", "role", "quota", "weight", "framework"]),
    ("Run tasks and services", &["run", "task", "service", "secret", "backup"]),
    ("Use this command line", &["context", "completion", "man", "help"]),
];

/// The topic that lists the connection flags.
const CONNECTION: &str = "connection";
const CONNECTION_NOTE: &str =
    "For --master, --context, credentials and TLS, see: holdfast help connection";
const CONNECTION_TEMPLATE: &str = "\
Connection flags, accepted before or after any command that manages a cluster:

{options}

Example: holdfast --master 10.0.0.1:5050,10.0.0.2:5050 --tls-ca ca.pem status";

/// The arguments of `help`.
#[derive(Debug, Args)]
pub(crate) struct Help {
    /// A command, such as `service apply`, or the topic `connection`
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
}

impl Help {
    /// Fails unless the words name a command. Any other word could make that command run, with
    /// `--help` as one of its values.
    fn check_command(&self) -> Result<(), Failure> {
        let all = manual::all();
        let (mut command, mut path) = (&all, String::new());
        for word in &self.words {
            command = command.find_subcommand(word).ok_or_else(|| {
                Failure::Usage(format!(
                    "'holdfast{path}' has no command '{word}'; see: holdfast help{path}"
                ))
            })?;
            path = format!("{path} {word}");
        }
        Ok(())
    }

    /// Prints a topic, or reports an unknown command. [`expand_help`] handles the known ones.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if self.words != [CONNECTION] {
            return self.check_command();
        }
        let page = Target::augment_args(Command::new(CONNECTION)).disable_help_flag(true);
        print(&page.help_template(CONNECTION_TEMPLATE).render_long_help().to_string())
    }
}

/// Rewrites `help COMMAND…` as `COMMAND… --help`, so that it reaches the command's own parser.
pub(crate) fn expand_help(argv: &[String]) -> Option<Vec<String>> {
    // Most command lines need not be parsed twice.
    argv.iter().find(|word| *word == "help")?;
    let matches = crate::cli::definition().no_binary_name(true).try_get_matches_from(argv).ok()?;
    let help = Help::from_arg_matches(matches.subcommand_matches("help")?).ok()?;
    help.check_command().ok()?;
    Some([help.words, vec!["--help".to_owned()]].concat())
}

/// Lays out the help of all commands. Man pages and completions use the unchanged definition.
pub(crate) fn arrange(root: Command) -> Command {
    let connection = Target::augment_args(Command::new(CONNECTION));
    let ids = connection.get_arguments().map(Arg::get_id);
    let root = ids.fold(root, |root, id| root.mut_arg(id, |flag| flag.hide(true)));
    let body = format!("{}Options:\n{{options}}", groups(&root));
    with_template(root, &body)
}

fn with_template(command: Command, body: &str) -> Command {
    let template =
        format!("{{about}}\n\nUsage: {{usage}}\n\n{body}\n\n{CONNECTION_NOTE}{{after-help}}");
    command.help_template(template).mut_subcommands(|it| with_template(it, "{all-args}"))
}

fn groups(root: &Command) -> String {
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    let line = |name: &&str| {
        Some(format!("  {name:width$}  {}\n", root.find_subcommand(name)?.get_about()?))
    };
    let group = |(heading, names): (&str, &[&str])| {
        format!("{heading}:\n{}\n", names.iter().filter_map(line).collect::<String>())
    };
    GROUPS.map(group).concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::definition;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = definition();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn every_description_fits_a_line() {
        for line in groups(&definition()).lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
