//! Lets a master or an agent start with the configuration of `mesos-master` or `mesos-agent`. Each
//! Mesos flag is honoured, ignored with a warning, or refused with its replacement.
//!
//! - `table.rs`: the treatment of every flag, which `docs/mesos/mesos-flags.md` repeats
//! - `address.rs`: `--ip`, `--port` and their advertised counterparts

mod address;
mod table;

use clap::Arg;
use edge::input;

use self::table::{AGENT, BOTH, FORMER_NAMES, MASTER, Row, Treatment};
use super::sources::{Environment, Setting, Settings};
use super::{Notes, value};

/// The flags that this module implements, with their placeholders and help texts.
const TRANSLATED: [(&str, &str, &str); 5] = [
    ("ip", "IP", "The host of --listen, as Mesos sets it"),
    ("port", "PORT", "The port of --listen, as Mesos sets it"),
    ("advertise-ip", "IP", "The host of --advertise, as Mesos sets it"),
    ("advertise-port", "PORT", "The port of --advertise, as Mesos sets it"),
    ("logging-level", "INFO|WARNING|ERROR", "Lowest level to log, unless HOLDFAST_LOG is set"),
];

/// The agent parses these as they are written, because its checkpoint may hold a literal reading.
const CHECKPOINTED: [&str; 3] = ["resources", "attributes", "hostname"];

/// A process that replaces one of Mesos.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Daemon {
    Master,
    Agent,
}

/// Defines the flags that this module implements.
pub(super) fn arguments() -> [Arg; 5] {
    TRANSLATED.map(|(name, value, help)| Arg::new(name).long(name).value_name(value).help(help))
}

impl Daemon {
    fn rows(self) -> impl Iterator<Item = &'static Row> {
        BOTH.iter().chain(if self == Self::Master { MASTER } else { AGENT })
    }

    fn treatment(self, name: &str) -> Option<Treatment> {
        let name = name.replace('-', "_");
        self.rows().find(|(names, _)| names.split(' ').any(|it| it == name)).map(|row| row.1)
    }

    /// Returns the name of a flag in Mesos 1.11, given that or an earlier name.
    pub(super) fn current_name(self, name: &str) -> Option<String> {
        let renamed = FORMER_NAMES.iter().find(|(former, _)| *former == name);
        let name = renamed.map_or(name, |(_, current)| *current).replace("slave", "agent");
        self.treatment(&name).map(|_| name)
    }

    /// Rewrites the settings as Holdfast's own. The error lists all flags that are refused.
    pub(super) fn translate(
        self,
        settings: &mut Settings<'_>,
        environment: &Environment,
    ) -> Result<Notes, String> {
        let mut refusals = Vec::new();
        for setting in std::mem::take(&mut settings.all) {
            match self.check(&setting, settings) {
                Ok(value) => settings.all.extend(value.map(|value| Setting { value, ..setting })),
                Err(refusal) => refusals.push(setting.explain(&refusal)),
            }
        }
        refusals.extend(check_libprocess(environment, &mut settings.warnings));
        if !refusals.is_empty() {
            return Err(refusals.join(". "));
        }
        address::translate(self, settings)?;
        let level = settings.value("logging-level").unwrap_or("INFO").to_ascii_uppercase();
        // The binary's own warnings, which are about the configuration, are never hidden.
        let log_filter = match level.as_str() {
            "INFO" => "info",
            "WARNING" | "WARN" => "warn",
            "ERROR" => "error,holdfast=warn",
            _ => {
                let expected = "expected INFO, WARNING or ERROR; for more detail, set HOLDFAST_LOG";
                settings.warnings.push(format!("--logging-level {level} is ignored: {expected}"));
                "info"
            }
        };
        let given = TRANSLATED.iter().filter_map(|(name, ..)| settings.get(name));
        let mut values = vec![("logging_level".to_owned(), level)];
        values.extend(given.map(|it| (it.name.replace('-', "_"), it.value.clone())));
        let config = settings.config_path();
        Ok(Notes { warnings: std::mem::take(&mut settings.warnings), values, log_filter, config })
    }

    /// Returns the value to parse, or `None` if the flag needs no parsing. Messages quote no
    /// values, because those of `--zk` and `--modules` may contain secrets.
    fn check(self, setting: &Setting, all: &mut Settings<'_>) -> Result<Option<String>, String> {
        let (name, argument) = (setting.name.as_str(), all.argument(&setting.name));
        if self == Self::Agent && CHECKPOINTED.contains(&name) {
            return Ok(Some(setting.value.clone()));
        }
        let clean = || value::clean(name, argument, &setting.value);
        let flag = format!("the Mesos flag --{}", name.replace('-', "_"));
        // An ignored flag that is defined for clap warns by itself.
        match self.treatment(name).filter(|_| argument.is_none()) {
            None | Some(Treatment::Honoured(_)) => return clean().map(Some),
            Some(Treatment::Ignored(reason)) => {
                all.warnings.push(setting.explain(&format!("{flag} is ignored: {reason}")));
            }
            Some(Treatment::Only(supported, advice)) => {
                let value = clean()?;
                let value = input::boolean(&value).map_or(value, |is_on| is_on.to_string());
                if !supported.split(" or ").any(|it| it.eq_ignore_ascii_case(&value)) {
                    return Err(format!("{flag} can only be {supported}: {advice}"));
                }
            }
            Some(Treatment::Refused(advice)) => {
                return Err(format!("{flag} is not supported: {advice}"));
            }
        }
        Ok(None)
    }
}

/// Mesos enables TLS through the environment. Ignoring that would serve plain text, so it is
/// refused. The other variables of libprocess get a warning.
fn check_libprocess(environment: &Environment, warnings: &mut Vec<String>) -> Option<String> {
    for (name, value) in environment.iter().filter(|(name, _)| name.starts_with("LIBPROCESS_")) {
        let is_off = value.to_str().and_then(input::boolean) == Some(false);
        if name.eq_ignore_ascii_case("LIBPROCESS_SSL_ENABLED") && !is_off {
            return Some(format!(
                "environment variable {name} is not supported: unset it, and use --tls-cert, \
                 --tls-key and --tls-ca"
            ));
        }
        warnings.push(format!("environment variable {name} is ignored"));
    }
    None
}

#[cfg(test)]
mod tests;
