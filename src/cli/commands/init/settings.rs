//! `settings.toml`: the flags that all masters or all agents share. They are checked with the
//! parsers of those processes.

use std::io::ErrorKind;
use std::path::Path;

use clap::Args;
use edge::input;
use edge::settings::CHECKPOINTED;
use toml::{Table, Value};
use toml_edit::DocumentMut;

use super::inventory::{Kind, toml_error};
use crate::document;
use crate::exit::{self, Failure};

pub(super) const SETTINGS: &str = "settings.toml";

const TEMPLATE: &str = "\
# Flags of all masters and of all agents. After an edit, run `holdfast init set`.
[master]

[agent]
";

/// Flags that give a host its place in the cluster, or that apply to one start.
pub(super) const MEMBERSHIP: &str =
    "id peers join replaces master join-cluster import-mesos rebuild-checkpoint recover boot-id";
/// A host's addresses, and the files that `init` writes for it.
const LOCATIONS: &str = "listen advertise peer-listen ip port advertise-ip advertise-port hostname \
                         work-dir tls-cert tls-key tls-ca peer-tls-cert peer-tls-key peer-tls-ca \
                         issuer-dir credential credentials http-credentials acls secrets-key";
/// Flags that every host can have only with a wildcard or loopback address.
const LISTENERS: &str = "zk-listen dns-listen";

/// Flags of `init set`.
#[derive(Debug, Default, Args)]
pub(super) struct Changes {
    /// Flag for all masters, also later ones; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) master_flag: Vec<String>,
    /// Flag for all agents, also those that join; may be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) agent_flag: Vec<String>,
    /// Return a flag of the masters to its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) unset_master_flag: Vec<String>,
    /// Return a flag of the agents to its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) unset_agent_flag: Vec<String>,
}

/// Valid settings, by the canonical names of their flags.
pub(super) struct Settings {
    /// The file, with the operator's comments.
    pub(super) text: String,
    master: Table,
    agent: Table,
}

impl Settings {
    /// Reads the settings of an output directory, which may have none, and applies `changes`.
    pub(super) fn read(out: &Path, changes: &Changes) -> Result<Self, Failure> {
        let path = out.join(SETTINGS);
        let text = match input::read_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(TEMPLATE.to_owned()),
            other => other.map_err(|error| error.to_string()),
        };
        text.and_then(|text| Self::parse(&text, changes)).map_err(|reason| {
            Failure::Usage(format!("init: shared settings ({}): {reason}", path.display()))
        })
    }

    fn parse(text: &str, changes: &Changes) -> Result<Self, String> {
        let file = text.parse::<DocumentMut>();
        let mut file = file.map_err(|it| toml_error(text, it.span(), it.message()))?;
        change(&mut file, Kind::Master, &changes.master_flag, &changes.unset_master_flag)?;
        change(&mut file, Kind::Agent, &changes.agent_flag, &changes.unset_agent_flag)?;
        let mut new = Self { text: file.to_string(), master: Table::new(), agent: Table::new() };
        for (key, value) in document::toml(&new.text)? {
            match (key.as_str(), value) {
                ("master", Value::Table(table)) => new.master = check(Kind::Master, table)?,
                ("agent", Value::Table(table)) => new.agent = check(Kind::Agent, table)?,
                _ => {
                    return Err(format!("found '{key}'; expected flags below [master] or [agent]"));
                }
            }
        }
        Ok(new)
    }

    /// Names the changes from `old` that may surprise. It quotes no value, which may be secret.
    pub(super) fn notes(&self, old: &Self) -> Vec<String> {
        let mut notes = Vec::new();
        for kind in [Kind::Master, Kind::Agent] {
            for (name, value) in old.of(kind) {
                if self.of(kind).get(name).is_some_and(|new| new != value) {
                    notes.push(format!(
                        "The {kind}s' earlier {name} is replaced. To extend a list, give all items."
                    ));
                }
            }
        }
        for name in CHECKPOINTED.into_iter().filter(|it| self.agent.get(*it) != old.agent.get(*it))
        {
            notes.push(format!(
                "Try one agent first: one that has run may refuse to restart after a change of \
                 {name}; see its --reconfiguration-policy."
            ));
        }
        notes
    }

    pub(super) fn of(&self, kind: Kind) -> &Table {
        match kind {
            Kind::Master => &self.master,
            Kind::Agent => &self.agent,
        }
    }
}

/// Names the settings that differ, as in `gc-delay set, isolation removed`.
pub(super) fn differences(old: &Table, new: &Table) -> String {
    let set = new.keys().filter(|name| old.get(*name) != new.get(*name));
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    let all = set.map(|it| format!("{it} set")).chain(removed.map(|it| format!("{it} removed")));
    all.collect::<Vec<_>>().join(", ")
}

pub(super) fn is_among(list: &str, name: &str) -> bool {
    list.split(' ').any(|it| it == name)
}

/// Returns whether a setting would be wrong on another host.
pub(super) fn is_per_host(name: &str, value: &Value) -> bool {
    let is_common = |text: &str| {
        ["0.0.0.0", "[::]", "127.0.0.1", "localhost"]
            .iter()
            .any(|host| text == *host || text.starts_with(&format!("{host}:")))
    };
    is_among(MEMBERSHIP, name)
        || is_among(LOCATIONS, name)
        || (is_among(LISTENERS, name) && !value.as_str().is_some_and(is_common))
}

pub(super) fn definition(kind: Kind) -> clap::Command {
    match kind {
        Kind::Master => kind.process().command::<master::config::Flags>(),
        Kind::Agent => kind.process().command::<agent::Flags>(),
    }
}

fn change(
    file: &mut DocumentMut,
    kind: Kind,
    set: &[String],
    unset: &[String],
) -> Result<(), String> {
    let (process, command) = (kind.process(), definition(kind));
    let mut all = Vec::new();
    for flag in set {
        let (name, value) = parse_flag(kind, &command, flag)?;
        all.push((name, Some(value)));
    }
    all.extend(unset.iter().map(|name| (process.canonical(name), None)));
    for (name, value) in &all {
        if all.iter().any(|other| other.0 == *name && other.1 != *value) {
            return Err(format!("{kind}: '{name}' is given twice; a list takes commas"));
        }
        let table = file.entry(&kind.to_string()).or_insert(toml_edit::table());
        let table = table.as_table_like_mut().ok_or_else(|| format!("expected [{kind}]"))?;
        let key = table.iter().map(|it| it.0.to_owned()).find(|it| process.canonical(it) == *name);
        match (value, key) {
            (Some(value), key) => {
                let item =
                    table.entry(key.as_ref().unwrap_or(name)).or_insert(toml_edit::value(""));
                let mut new = typed(value);
                *new.decor_mut() = item.as_value().map(|it| it.decor().clone()).unwrap_or_default();
                *item = toml_edit::Item::Value(new);
            }
            (None, Some(key)) => drop(table.remove(&key)),
            // A repeated removal succeeds, but a misspelled one must not.
            (None, None) => {
                process
                    .portable_arguments(&command, Table::from_iter([(name.clone(), "".into())]))?;
            }
        }
    }
    Ok(())
}

/// Splits `NAME=VALUE`. A boolean can also be `NAME` or `no-NAME`.
pub(super) fn parse_flag(
    kind: Kind,
    command: &clap::Command,
    flag: &str,
) -> Result<(String, String), String> {
    if let Some((name, value)) = flag.split_once('=') {
        return Ok((kind.process().canonical(name), input::trim(value).to_owned()));
    }
    let written = kind.process().canonical(flag);
    let name = written.strip_prefix("no-").unwrap_or(&written);
    let argument = command.get_arguments().find(|it| it.get_long() == Some(name));
    if argument.is_some_and(|it| !crate::flags::is_switch(it)) {
        return Err(format!("--{kind}-flag {flag}: expected {name}=VALUE"));
    }
    Ok((name.to_owned(), (name == written).to_string()))
}

fn typed(text: &str) -> toml_edit::Value {
    match (text.parse::<bool>(), text.parse::<i64>()) {
        (Ok(is_on), _) => is_on.into(),
        (_, Ok(number)) if number.to_string() == text => number.into(),
        _ => text.into(),
    }
}

/// Checks names and values, and returns the settings by their canonical names.
pub(super) fn check(kind: Kind, written: Table) -> Result<Table, String> {
    let (process, mut table) = (kind.process(), Table::new());
    let arguments = process.portable_arguments(&definition(kind), written.clone())?;
    for (key, value) in written {
        let name = process.canonical(&key);
        if is_per_host(&name, &value) {
            let other = if is_among(LISTENERS, &name) { ", or use 0.0.0.0:PORT" } else { "" };
            return Err(format!(
                "{kind}: '{key}' belongs to one host; set it in that host's {kind}.toml{other}"
            ));
        }
        table.insert(name, value);
    }
    match kind {
        Kind::Master => check_master(arguments)?,
        Kind::Agent => check_agent(arguments)?,
    }
    Ok(table)
}

fn check_master(mut argv: Vec<String>) -> Result<(), String> {
    argv.extend(["--id=1", "--peers=1=127.0.0.1:6050", "--work-dir=/"].map(String::from));
    let (flags, warnings) = crate::MASTER.parse_alone::<master::config::Flags>(&argv)?;
    if let Some(dir) = flags.snapshots.snapshot_dir.as_ref().filter(|it| it.is_relative()) {
        return Err(format!("master: --snapshot-dir {}: expected an absolute path", dir.display()));
    }
    // These only need the credentials and certificates that every host has.
    let mut flags = master::config::Flags {
        authenticate_http: false,
        authenticate_http_readonly: false,
        authenticate_http_readwrite: false,
        authenticate_http_frameworks: false,
        authenticate_frameworks: false,
        authenticate_agents: false,
        ..flags
    };
    flags.tls.zk_tls = false;
    flags.into_config().map_err(|error| format!("master: {}", exit::error_chain(error)))?;
    warnings.into_iter().next().map_or(Ok(()), Err)
}

fn check_agent(mut argv: Vec<String>) -> Result<(), String> {
    argv.extend(["--master=127.0.0.1:5050", "--work-dir=/"].map(String::from));
    if !argv.iter().any(|it| it.starts_with("--isolation=")) {
        argv.push("--isolation=auto".to_owned());
    }
    let (mut flags, warnings) = crate::AGENT.parse_alone::<agent::Flags>(&argv)?;
    flags.access.authenticate_http_readonly = false;
    flags.access.authenticate_http_readwrite = false;
    flags.into_config().map_err(|error| format!("agent: {error}"))?;
    warnings.into_iter().next().map_or(Ok(()), Err)
}
