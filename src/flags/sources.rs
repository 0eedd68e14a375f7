//! Collects the settings of a process from its command line, environment and config file.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Arg, Command};
use edge::input;

use super::managed::ConfigFile;
use super::mesos::Daemon;
use super::{CONFIG_FLAG, to_arg_values, value};

const OWN_PREFIX: &str = "HOLDFAST_";
const MESOS_PREFIX: &str = "MESOS_";

/// Environment variables by name.
pub(super) type Environment = BTreeMap<String, OsString>;

/// One value of a flag.
pub(super) struct Setting {
    /// The flag's current name, with dashes.
    pub(super) name: String,
    pub(super) value: String,
    /// The variable or key that set it; `None` on the command line.
    pub(super) origin: Option<String>,
}

impl Setting {
    /// Appends the origin to a message about this setting.
    pub(super) fn explain(&self, message: &str) -> String {
        let origin = self.origin.as_ref().map(|origin| format!(" (from {origin})"));
        format!("{message}{}", origin.unwrap_or_default())
    }
}

/// The settings of a process. Each flag has only those of the first source that sets it.
pub(super) struct Settings<'a> {
    command: &'a Command,
    daemon: Option<Daemon>,
    pub(super) all: Vec<Setting>,
    /// The arguments that are left for clap to parse or to reject.
    pub(super) rest: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The text of the config file.
    pub(super) text: String,
}

impl<'a> Settings<'a> {
    /// Reads all sources in their order of precedence. `config` replaces the text of the file.
    pub(super) fn read(
        command: &'a Command,
        daemon: Option<Daemon>,
        argv: &[String],
        environment: &Environment,
        config: Option<&str>,
    ) -> Result<Self, String> {
        let mut settings = Self {
            command,
            daemon,
            all: Vec::new(),
            rest: Vec::new(),
            warnings: Vec::new(),
            text: String::new(),
        };
        settings.read_arguments(argv)?;
        settings.read_environment(OWN_PREFIX, environment)?;
        let path = settings.config_path();
        let text = config.map(|it| Ok(it.to_owned()));
        let text = text.or_else(|| path.as_ref().map(input::read_file)).transpose();
        let path = path.unwrap_or_default();
        let text = text.map_err(|error| format!("--config {path}: {error}"))?.unwrap_or_default();
        let file = ConfigFile::parse(&text).map_err(|it| format!("--config {path}: {it}"))?;
        settings.read_table(&path, file.own)?;
        if daemon.is_some() {
            settings.read_environment(MESOS_PREFIX, environment)?;
        }
        settings.read_table(&path, file.shared)?;
        settings.read_table(&path, file.inherited)?;
        Ok(Self { text, ..settings })
    }

    pub(super) fn config_path(&self) -> Option<String> {
        self.value(CONFIG_FLAG).map(|it| edge::flag_value::path(input::unquote(it)).to_owned())
    }

    /// Returns the definition of a flag, unless only Mesos has it.
    pub(super) fn argument(&self, name: &str) -> Option<&'a Arg> {
        self.command.get_arguments().find(|argument| argument.get_long() == Some(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        self.all.iter().find(|setting| setting.name == name)
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.get(name).map(|setting| setting.value.as_str())
    }

    /// Returns the current name of a flag in any of its spellings.
    fn resolve(&self, written: &str) -> Option<String> {
        let name = written.to_ascii_lowercase().replace('_', "-");
        if self.argument(&name).is_some() { Some(name) } else { self.daemon?.current_name(&name) }
    }

    fn closest(&self, written: &str) -> Option<&'a str> {
        let known: Vec<&str> = self.command.get_arguments().filter_map(Arg::get_long).collect();
        input::closest(&written.replace('_', "-"), &known)
    }

    fn read_arguments(&mut self, argv: &[String]) -> Result<(), String> {
        let mut words = argv.iter().peekable();
        while let Some(word) = words.next_if(|word| *word != "--") {
            let Some(flag) = word.strip_prefix("--") else {
                self.rest.push(word.clone());
                continue;
            };
            let (written, given) = match flag.split_once('=') {
                Some((written, value)) => (written.replace('_', "-"), Some(value)),
                None => (input::trim(flag).replace('_', "-"), None),
            };
            let negated = written.strip_prefix("no-").and_then(|name| self.resolve(name));
            let (name, value) = match (self.resolve(&written), negated) {
                (Some(name), _) => {
                    let mut next = || words.next_if(|it| !it.starts_with('-') || *it == "-");
                    let value = given.or_else(|| match self.argument(&name) {
                        Some(argument) if value::is_switch(argument) => Some("true"),
                        Some(_) => next().map(String::as_str),
                        None => Some(next().map_or("true", String::as_str)),
                    });
                    (name, value)
                }
                (None, Some(name)) => {
                    if given.is_some() || !self.argument(&name).is_none_or(value::is_switch) {
                        return Err(format!(
                            "--{written}: 'no-' turns off a boolean flag and takes no value; use \
                             --{name}=VALUE"
                        ));
                    }
                    (name, Some("false"))
                }
                (None, None) => (written, None),
            };
            match value {
                Some(value) => self.all.push(Setting { name, value: value.into(), origin: None }),
                None => self.rest.push(format!("--{name}")),
            }
        }
        self.rest.extend(words.cloned());
        Ok(())
    }

    fn read_environment(&mut self, prefix: &str, environment: &Environment) -> Result<(), String> {
        let (mut found, is_mesos) = (Vec::new(), prefix == MESOS_PREFIX);
        for (variable, value) in environment {
            let Some(written) = variable.strip_prefix(prefix) else { continue };
            let origin = format!("environment variable {variable}");
            // Other programs use variables such as MESOS_ID for their own purposes.
            let is_read = |name: &String| {
                !is_mesos || self.daemon.is_some_and(|daemon| daemon.current_name(name).is_some())
            };
            let Some(name) = self.resolve(written).filter(is_read) else {
                let advice = self.closest(written).map(|it| format!("; did you mean --{it}?"));
                if is_mesos || (advice.is_some() && !written.starts_with("LOG")) {
                    let advice = advice.unwrap_or_default();
                    self.warnings.push(format!("{origin} sets no flag of this process{advice}"));
                }
                continue;
            };
            let value = value.to_str().ok_or_else(|| format!("{origin} is not UTF-8"))?;
            // Mesos reads an empty variable like a boolean flag without a value.
            let is_on =
                is_mesos && value.is_empty() && self.argument(&name).is_some_and(value::is_switch);
            let value = if is_on { "true" } else { value }.to_owned();
            found.push(Setting { name, value, origin: Some(origin) });
        }
        self.merge(found)
    }

    pub(super) fn read_table(&mut self, path: &str, table: toml::Table) -> Result<(), String> {
        let mut found = Vec::new();
        for (key, given) in table {
            let Some(name) = self.resolve(&key).filter(|name| name != CONFIG_FLAG) else {
                let advice = match self.closest(&key).filter(|name| *name != CONFIG_FLAG) {
                    Some(meant) => format!("did you mean '{meant}'?"),
                    None if given.is_table() => {
                        "expected the name of a flag, outside any [section]".to_owned()
                    }
                    None => "expected the name of a flag".to_owned(),
                };
                return Err(format!("{path}: unknown key '{key}'; {advice}"));
            };
            let values = to_arg_values(&given).ok_or_else(|| {
                format!(
                    "{path}: key '{key}' is a {}; expected a string, number, boolean or list of \
                     strings",
                    given.type_str()
                )
            })?;
            let values = value::from_list(self.argument(&name), values)
                .ok_or_else(|| format!("{path}: key '{key}' takes one value, not a list"))?;
            for value in values {
                let origin = Some(format!("{path}, key '{key}'"));
                found.push(Setting { name: name.clone(), value, origin });
            }
        }
        self.merge(found)
    }

    /// Adds the settings of one source for the flags that no earlier source has set.
    fn merge(&mut self, mut found: Vec<Setting>) -> Result<(), String> {
        found.retain(|setting| self.get(&setting.name).is_none());
        for setting in found {
            match self.get(&setting.name).filter(|other| other.origin != setting.origin) {
                None => self.all.push(setting),
                Some(other) if other.value == setting.value => {}
                Some(other) => {
                    let first = other.explain(&format!("--{} has one value", other.name));
                    return Err(format!("{first} {}; remove one", setting.explain("and another")));
                }
            }
        }
        Ok(())
    }
}
