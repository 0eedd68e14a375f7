//! Parses the flags of a process from argv, then `HOLDFAST_<NAME>`, then the TOML file of
//! `--config`, and for a master or an agent then `MESOS_<NAME>`, in that order of precedence.
//! Underscores in flag names count as dashes. Errors are one line and name the source of the bad
//! value.
//!
//! - `sources.rs`: reads and merges the sources
//! - `managed.rs`: the shared settings in a config file, which yield to all of these
//! - `shared.rs`: the flags that hosts may share, and their check
//! - `overlay.rs`: the masters' check of changes to them by `holdfast settings`
//! - `shared_lines.rs`: their way into the configuration of a process that starts
//! - `value.rs`: quotes, booleans, lists and `file://` values
//! - `mesos/`: the flags of Mesos

mod managed;
mod mesos;
pub(crate) mod overlay;
pub(crate) mod shared;
pub(crate) mod shared_lines;
mod sources;
mod value;

use std::collections::BTreeMap;

use clap::error::ErrorKind;
use clap::{Arg, Args, Command};

pub(crate) use self::managed::ConfigFile;
use self::mesos::Daemon;
use self::sources::{Environment, Setting, Settings};
pub(crate) use self::value::is_switch;
use crate::exit::Failure;

const CONFIG_FLAG: &str = "config";

/// The sources of the flags that were not on the command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Origins(BTreeMap<String, String>);

impl Origins {
    /// Records the source of a flag.
    pub(crate) fn add(&mut self, name: &str, origin: String) {
        self.0.insert(name.to_owned(), origin);
    }

    /// Appends the source of the flag that `message` mentions, if it has a recorded one.
    pub(crate) fn explain(&self, message: &str) -> String {
        for (name, origin) in &self.0 {
            let flag = format!("--{name}");
            let mentions = message.match_indices(&flag).any(|(index, _)| {
                let next = message[index + flag.len()..].chars().next();
                !next.is_some_and(|next| next.is_alphanumeric() || next == '-')
            });
            if mentions {
                return format!("{message} (from {origin})");
            }
        }
        message.to_owned()
    }
}

/// The results of parsing that are not part of a master's or an agent's own flags.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Settings that have no effect, to be logged.
    pub(crate) warnings: Vec<String>,
    /// Additional entries for `/flags`.
    pub(crate) values: Vec<(String, String)>,
    /// The log filter that `--logging-level` asks for.
    pub(crate) log_filter: &'static str,
    /// The path of `--config`.
    pub(crate) config: Option<String>,
}

/// The flags of a process as they are written.
pub(crate) struct Unchecked {
    pub(crate) values: BTreeMap<String, String>,
    /// The text of the config file, which may be a pipe that cannot be read again.
    pub(crate) config: String,
}

fn environment() -> Environment {
    let variables = std::env::vars_os();
    variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect()
}

/// A command that takes its flags from all sources.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Process {
    /// The command words after `holdfast`.
    pub(crate) name: &'static str,
    /// The one-line description.
    pub(crate) about: &'static str,
    /// The arguments of the example in `--help`.
    pub(crate) example: &'static str,
}

impl Process {
    /// Builds the definition without flags, for a group of commands.
    pub(crate) fn group(self) -> Command {
        let Self { name, about, example } = self;
        let word = name.rsplit(' ').next().unwrap_or(name);
        let example = format!("Example: holdfast {name} {example}");
        Command::new(word)
            .bin_name(format!("holdfast {name}"))
            .display_name(format!("holdfast-{}", name.replace(' ', "-")))
            .disable_help_subcommand(true)
            .about(about)
            .after_help(example.trim_end().to_owned())
    }

    /// Builds the definition with the flags of `F`.
    pub(crate) fn command<F: Args>(self) -> Command {
        let config = Arg::new(CONFIG_FLAG)
            .long(CONFIG_FLAG)
            .value_name("FILE")
            .help("TOML file with values for this command's flags, named without the leading --");
        // Otherwise the doc comment of `F` would replace the description.
        let command = F::augment_args(self.group().arg(config));
        let command = command.args(self.daemon().into_iter().flat_map(|_| mesos::arguments()));
        command.about(self.about).long_about(None)
    }

    fn daemon(self) -> Option<Daemon> {
        match self.name {
            "master" => Some(Daemon::Master),
            "agent" | "stop-tasks" => Some(Daemon::Agent),
            _ => None,
        }
    }

    /// Parses its flags.
    pub(crate) fn parse<F: Args>(self, argv: &[String]) -> Result<(F, Origins), Failure> {
        self.parse_with_notes(argv).map(|(flags, origins, _)| (flags, origins))
    }

    /// Parses the flags of a master or an agent that is about to start.
    pub(crate) fn parse_with_notes<F: Args>(
        self,
        argv: &[String],
    ) -> Result<(F, Origins, Notes), Failure> {
        self.parse_text(argv, None)
    }

    /// Like [`Self::parse_with_notes`], with `config` in place of the text of the config file.
    pub(crate) fn parse_text<F: Args>(
        self,
        argv: &[String],
        config: Option<&str>,
    ) -> Result<(F, Origins, Notes), Failure> {
        self.parse_sources(argv, &environment(), config)
    }

    /// Like [`Self::parse_with_notes`]. If the config file is invalid, takes only the line of
    /// `flag` from it, and makes the error a warning.
    pub(crate) fn parse_at_least<F: Args>(
        self,
        argv: &[String],
        flag: &str,
    ) -> Result<(F, Notes), Failure> {
        let failure = match self.parse_with_notes(argv) {
            Err(failure @ Failure::Usage(_)) => failure,
            parsed => return parsed.map(|(flags, _, notes)| (flags, notes)),
        };
        let command = self.command::<F>();
        let sources = Settings::read(&command, self.daemon(), argv, &environment(), Some(""));
        let text = sources.ok().and_then(|it| edge::input::read_file(it.config_path()?).ok());
        let text = text.unwrap_or_default();
        let key = |line: &str| self.canonical(line.split('=').next().unwrap_or_default());
        let line = text.lines().find(|line| key(line).trim_matches(['"', '\'']) == flag);
        let parsed = line.and_then(|line| self.parse_text(argv, Some(line)).ok());
        let Some((flags, _, mut notes)) = parsed else { return Err(failure) };
        notes.warnings.push(format!("{}; continuing with '{flag}' alone", failure.text()));
        Ok((flags, notes))
    }

    /// Collects the values of the flags without checking them.
    pub(crate) fn peek<F: Args>(
        self,
        argv: &[String],
        config: Option<&str>,
    ) -> Result<Unchecked, Failure> {
        let command = self.command::<F>();
        let settings = Settings::read(&command, self.daemon(), argv, &environment(), config)
            .map_err(|reason| Failure::Usage(format!("{}: {reason}", self.name)))?;
        let values = settings.all.into_iter().map(|it| (it.name, it.value)).collect();
        Ok(Unchecked { values, config: settings.text })
    }

    /// Parses flags for another process, without this one's environment. Also returns the warnings.
    pub(crate) fn parse_alone<F: Args>(self, argv: &[String]) -> Result<(F, Vec<String>), String> {
        let parsed = self.parse_with(argv, &Environment::new());
        parsed.map(|(flags, _, notes)| (flags, notes.warnings)).map_err(|it| it.text().to_owned())
    }

    /// Returns the current name of a flag in any of its spellings. The flag need not exist.
    pub(crate) fn canonical(self, written: &str) -> String {
        let name = written.trim().trim_start_matches("--").to_ascii_lowercase().replace('_', "-");
        self.daemon().and_then(|daemon| daemon.current_name(&name)).unwrap_or(name)
    }

    /// Checks the keys of a config file, and converts those that name no file to arguments.
    pub(crate) fn portable_arguments(
        self,
        command: &Command,
        table: toml::Table,
    ) -> Result<Vec<String>, String> {
        let mut settings = Settings::read(command, self.daemon(), &[], &Environment::new(), None)?;
        settings.read_table(self.name, table)?;
        let all = settings.all.iter();
        let all = all.filter(|it| !value::names_file(settings.argument(&it.name), &it.value));
        Ok(all.map(|it| format!("--{}={}", it.name, it.value)).collect())
    }

    fn parse_with<F: Args>(
        self,
        argv: &[String],
        environment: &Environment,
    ) -> Result<(F, Origins, Notes), Failure> {
        self.parse_sources(argv, environment, None)
    }

    fn parse_sources<F: Args>(
        self,
        argv: &[String],
        environment: &Environment,
        config: Option<&str>,
    ) -> Result<(F, Origins, Notes), Failure> {
        let command = self.command::<F>().no_binary_name(true);
        if self.daemon().is_some() && argv.iter().any(|word| word == "--version") {
            return Err(Failure::Help(format!("holdfast {}\n", env!("CARGO_PKG_VERSION"))));
        }
        // The help must be available while the configuration is invalid.
        let (words, origins, notes) = match argv.iter().find(|it| *it == "--help" || *it == "-h") {
            Some(help) => (vec![help.clone()], Origins::default(), Notes::default()),
            None => self
                .merge(&command, argv, environment, config)
                .map_err(|reason| Failure::Usage(format!("{}: {reason}", self.name)))?,
        };
        match command.try_get_matches_from(words).and_then(|it| F::from_arg_matches(&it)) {
            Ok(flags) => Ok((flags, origins, notes)),
            Err(error) => Err(match failure(&error, self.name) {
                Failure::Usage(line) => Failure::Usage(origins.explain(&line)),
                other => other,
            }),
        }
    }

    /// Turns all sources into one command line for clap.
    fn merge(
        self,
        command: &Command,
        argv: &[String],
        environment: &Environment,
        config: Option<&str>,
    ) -> Result<(Vec<String>, Origins, Notes), String> {
        let mut settings = Settings::read(command, self.daemon(), argv, environment, config)?;
        let notes = self.daemon().map(|daemon| daemon.translate(&mut settings, environment));
        let notes = notes.transpose()?.unwrap_or_default();
        let (mut words, mut origins) = (Vec::new(), Origins::default());
        for Setting { name, value, origin } in &settings.all {
            words.extend(settings.argument(name).and_then(|it| value::to_word(it, value)));
            if let Some(origin) = origin {
                origins.add(name, origin.clone());
            }
        }
        words.extend(settings.rest);
        Ok((words, origins, notes))
    }
}

/// Converts a TOML value to command-line values.
pub(crate) fn to_arg_values(value: &toml::Value) -> Option<Vec<String>> {
    match value {
        toml::Value::String(text) => Some(vec![text.clone()]),
        toml::Value::Integer(number) => Some(vec![number.to_string()]),
        toml::Value::Float(number) => Some(vec![number.to_string()]),
        toml::Value::Boolean(is_set) => Some(vec![is_set.to_string()]),
        toml::Value::Array(list) => {
            list.iter().map(|item| item.as_str().map(str::to_owned)).collect()
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

/// Converts a clap error to help text or to a one-line usage error.
pub(crate) fn failure(error: &clap::Error, name: &str) -> Failure {
    let text = error.render().to_string();
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        return Failure::Help(text);
    }
    let mut paragraphs = text.split("\n\n");
    let first = paragraphs.next().unwrap_or_default();
    let first: Vec<&str> = first.lines().map(str::trim).collect();
    let message = first.join(" ");
    let message = message.strip_prefix("error: ").unwrap_or(&message);
    let tip = paragraphs.find_map(|paragraph| paragraph.trim().strip_prefix("tip: "));
    let tip = tip.map(|tip| format!("; {}", tip.lines().next().unwrap_or_default()));
    let program = format!("holdfast {name}");
    let help = format!("{} --help", program.trim());
    let prefix = if name.is_empty() { String::new() } else { format!("{name}: ") };
    Failure::Usage(format!("{prefix}{message}{} (see: {help})", tip.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[derive(Debug, PartialEq, Eq, clap::Args)]
    struct Sample {
        #[arg(long)]
        id: u64,
        #[arg(long, default_value = "here")]
        work_dir: String,
        #[arg(long, num_args = 0..=1, require_equals = true)]
        #[arg(default_value = "false", default_missing_value = "true")]
        strict: bool,
        #[arg(long)]
        tag: Vec<String>,
    }

    fn check(
        argv: &[&str],
        environment: &[(&str, &str)],
        file: Option<&str>,
    ) -> Result<Sample, String> {
        let mut argv: Vec<String> = argv.iter().map(|a| (*a).to_owned()).collect();
        let mut temp_file = tempfile::NamedTempFile::new().unwrap();
        if let Some(text) = file {
            temp_file.write_all(text.as_bytes()).unwrap();
            argv.push(format!("--config={}", temp_file.path().display()));
        }
        let environment = environment.iter().map(|&(name, value)| (name.into(), value.into()));
        let sample = Process { name: "sample", about: "A sample", example: "--id 1" };
        match sample.parse_with::<Sample>(&argv, &environment.collect()) {
            Ok((flags, ..)) => Ok(flags),
            Err(Failure::Usage(line)) => {
                Err(line.replace(&temp_file.path().display().to_string(), "FILE"))
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    fn sample(id: u64, work_dir: &str, strict: bool, tag: &[&str]) -> Sample {
        let tag = tag.iter().map(|t| (*t).to_owned()).collect();
        Sample { id, work_dir: work_dir.to_owned(), strict, tag }
    }

    #[test]
    fn precedence_is_argv_environment_file() {
        let file = "id = 3\nwork_dir = \"file\"\nstrict = true\ntag = [\"a\", \"b\"]";
        let environment = [("HOLDFAST_ID", "2"), ("HOLDFAST_WORK_DIR", "env")];
        assert_eq!(check(&[], &[], Some(file)), Ok(sample(3, "file", true, &["a", "b"])));
        assert_eq!(check(&[], &environment, Some(file)), Ok(sample(2, "env", true, &["a", "b"])));
        assert_eq!(
            check(&["--id=1", "--work_dir", "argv"], &environment, Some(file)),
            Ok(sample(1, "argv", true, &["a", "b"]))
        );
        assert_eq!(
            check(&["--id", "1", "--work-dir", ""], &[], None),
            Ok(sample(1, "", false, &[]))
        );
    }

    #[test]
    fn errors_are_one_line_with_their_source() {
        for (argv, environment, file, expected) in [
            (vec!["--id", "x"], vec![], None, "invalid value 'x' for '--id <ID>'"),
            (vec![], vec![], None, "--id <ID>"),
            (vec!["--id=1", "--wrok-dir=x"], vec![], None, "exists: '--work-dir'"),
            (vec![], vec![("HOLDFAST_ID", "x")], None, "(from environment variable HOLDFAST_ID)"),
            (vec![], vec![], Some("id = \"x\""), "(from FILE, key 'id')"),
            (vec!["--id=1"], vec![], Some("idd = 1"), "key 'idd'; did you mean 'id'?"),
            (vec![], vec![], Some("id = ['1', '2']"), "takes one value, not a list"),
            (vec!["--id=1"], vec![], Some("a = 1\nb ="), "FILE: line 2 is not valid TOML"),
            (vec!["--id=1"], vec![], Some("[tag]\na = 1"), "key 'tag' is a table"),
            (vec!["--id=1", "--config=/nowhere/f"], vec![], None, "/nowhere/f: No such file"),
        ] {
            let line = check(&argv, &environment, file).unwrap_err();
            assert!(line.contains(expected), "{line}\n lacks {expected}");
            assert!(!line.contains('\n'), "{line}");
        }
    }
}
