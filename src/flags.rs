//! Parses the flags of a process from argv, then `HOLDFAST_<NAME>`, then the TOML file of
//! `--config`, in that order of precedence. Underscores in flag names count as dashes. Errors are
//! one line and name the source of the bad value.

use std::collections::BTreeMap;
use std::fs;

use clap::error::ErrorKind;
use clap::{Arg, Args, Command};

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

/// A command that takes its flags from all three sources.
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
        command.about(self.about).long_about(None)
    }

    /// Parses its flags.
    pub(crate) fn parse<F: Args>(self, argv: &[String]) -> Result<(F, Origins), Failure> {
        self.parse_with(argv, |name: &str| std::env::var_os(name))
    }

    fn parse_with<F: Args>(
        self,
        argv: &[String],
        lookup: impl Fn(&str) -> Option<std::ffi::OsString>,
    ) -> Result<(F, Origins), Failure> {
        let mut command = self.command::<F>().no_binary_name(true);
        let argv: Vec<String> = argv.iter().map(|argument| with_dashes(argument)).collect();
        let mut sources = Sources { argv, origins: Origins::default(), process: self.name };
        let file = sources.file(&lookup)?;
        sources.merge(&command, &lookup, file)?;
        let Sources { argv, origins, .. } = sources;
        let matches = command.try_get_matches_from_mut(argv);
        let flags = matches.and_then(|matches| F::from_arg_matches(&matches));
        match flags {
            Ok(flags) => Ok((flags, origins)),
            Err(error) => Err(match failure(&error, self.name) {
                Failure::Usage(line) => Failure::Usage(origins.explain(&line)),
                other => other,
            }),
        }
    }
}

struct Sources {
    argv: Vec<String>,
    origins: Origins,
    process: &'static str,
}

impl Sources {
    /// Reads the file named by `--config` or its environment variable; returns its path and table.
    fn file(
        &self,
        lookup: &impl Fn(&str) -> Option<std::ffi::OsString>,
    ) -> Result<Option<(String, toml::Table)>, Failure> {
        let mut path = self.environment(CONFIG_FLAG, lookup)?;
        for (index, argument) in self.argv.iter().enumerate() {
            if argument == "--config" {
                path = self.argv.get(index + 1).cloned();
            } else if let Some(value) = argument.strip_prefix("--config=") {
                path = Some(value.to_owned());
            }
        }
        let Some(path) = path else { return Ok(None) };
        let usage =
            |reason: &str| Failure::Usage(format!("{}: --config {path}: {reason}", self.process));
        let text = fs::read_to_string(&path).map_err(|error| usage(&error.to_string()))?;
        let table = text.parse::<toml::Table>().map_err(|error| {
            let line = error.span().map_or(1, |span| text[..span.start].lines().count().max(1));
            usage(&format!("line {line} is not valid TOML: {}", error.message()))
        })?;
        Ok(Some((path, table)))
    }

    fn environment(
        &self,
        name: &str,
        lookup: &impl Fn(&str) -> Option<std::ffi::OsString>,
    ) -> Result<Option<String>, Failure> {
        let variable = variable(name);
        let value = lookup(&variable).map(std::ffi::OsString::into_string).transpose();
        value.map_err(|_| {
            let process = self.process;
            Failure::Usage(format!("{process}: environment variable {variable} is not UTF-8"))
        })
    }

    /// Appends to argv the flags that are only in the environment or the file.
    fn merge(
        &mut self,
        command: &Command,
        lookup: &impl Fn(&str) -> Option<std::ffi::OsString>,
        file: Option<(String, toml::Table)>,
    ) -> Result<(), Failure> {
        let (path, mut table) = file.unwrap_or_default();
        for argument in command.get_arguments() {
            let Some(name) = argument.get_long().filter(|name| *name != CONFIG_FLAG) else {
                continue;
            };
            let key = [name.to_owned(), name.replace('-', "_")].into_iter();
            let in_file = key.filter_map(|key| table.remove(&key).map(|value| (key, value))).last();
            if self.is_in_argv(name) {
                continue;
            }
            if let Some(value) = self.environment(name, lookup)? {
                let origin = format!("environment variable {}", variable(name));
                self.add(name, &[value], origin);
            } else if let Some((key, value)) = in_file {
                let values = to_arg_values(&value).ok_or_else(|| {
                    let kind = value.type_str();
                    Failure::Usage(format!(
                        "{}: {path}: key '{key}' is a {kind}; expected a string, number, boolean \
                         or list of strings",
                        self.process
                    ))
                })?;
                self.add(name, &values, format!("{path}, key '{key}'"));
            }
        }
        match table.keys().next() {
            None => Ok(()),
            Some(key) => Err(Failure::Usage(format!(
                "{}: {path}: unknown key '{key}'; expected the name of a flag of holdfast {}",
                self.process, self.process
            ))),
        }
    }

    fn is_in_argv(&self, name: &str) -> bool {
        self.argv.iter().any(|argument| {
            let given = argument.strip_prefix("--").map(|rest| rest.split('=').next());
            given == Some(Some(name))
        })
    }

    fn add(&mut self, name: &str, values: &[String], origin: String) {
        self.argv.extend(values.iter().map(|value| format!("--{name}={value}")));
        self.origins.add(name, origin);
    }
}

/// Normalizes `--flag_name=value` to `--flag-name=value`.
fn with_dashes(argument: &str) -> String {
    let Some(rest) = argument.strip_prefix("--") else { return argument.to_owned() };
    match rest.split_once('=') {
        Some((name, value)) => format!("--{}={value}", name.replace('_', "-")),
        None => format!("--{}", rest.replace('_', "-")),
    }
}

fn variable(name: &str) -> String {
    format!("HOLDFAST_{}", name.replace('-', "_").to_uppercase())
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
    use std::ffi::OsString;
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
        let lookup = |name: &str| {
            environment.iter().find(|(n, _)| *n == name).map(|(_, v)| OsString::from(v))
        };
        let sample = Process { name: "sample", about: "A sample", example: "--id 1" };
        match sample.parse_with::<Sample>(&argv, lookup) {
            Ok((flags, _)) => Ok(flags),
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
            (vec!["--id=1"], vec![], Some("idd = 1"), "FILE: unknown key 'idd'"),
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
