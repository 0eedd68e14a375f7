//! The flags that all masters or all agents may share. They are checked with the parsers of those
//! processes.

use std::fmt;

use edge::input;
use toml::{Table, Value};

use super::{Process, is_switch};
use crate::exit;

/// Flags that give a host its place in the cluster, or that apply to one start.
pub(crate) const MEMBERSHIP: &str =
    "id peers join replaces master join-cluster import-mesos rebuild-checkpoint recover boot-id";
/// A host's addresses, and the files that `init` writes for it.
const LOCATIONS: &str = "listen advertise peer-listen ip port advertise-ip advertise-port hostname \
                         work-dir tls-cert tls-key tls-ca peer-tls-cert peer-tls-key peer-tls-ca \
                         issuer-dir credential credentials http-credentials acls secrets-key";
/// Flags that every host can have only with a wildcard or loopback address.
const LISTENERS: &str = "zk-listen dns-listen";

/// A kind of process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Master,
    Agent,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Master => "master",
            Self::Agent => "agent",
        })
    }
}

impl Kind {
    pub(crate) fn process(self) -> Process {
        match self {
            Self::Master => crate::MASTER,
            Self::Agent => crate::AGENT,
        }
    }
}

/// Names the settings that differ, as in `gc-delay set, isolation removed`.
pub(crate) fn differences(old: &Table, new: &Table) -> String {
    let set = new.keys().filter(|name| old.get(*name) != new.get(*name));
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    let all = set.map(|it| format!("{it} set")).chain(removed.map(|it| format!("{it} removed")));
    all.collect::<Vec<_>>().join(", ")
}

pub(crate) fn is_among(list: &str, name: &str) -> bool {
    list.split(' ').any(|it| it == name)
}

/// Returns whether a setting would be wrong on another host.
pub(crate) fn is_per_host(name: &str, value: &Value) -> bool {
    let is_common = |text: &str| {
        ["0.0.0.0", "[::]", "127.0.0.1", "localhost"]
            .iter()
            .any(|host| text == *host || text.starts_with(&format!("{host}:")))
    };
    is_among(MEMBERSHIP, name)
        || is_among(LOCATIONS, name)
        || (is_among(LISTENERS, name) && !value.as_str().is_some_and(is_common))
}

pub(crate) fn definition(kind: Kind) -> clap::Command {
    match kind {
        Kind::Master => kind.process().command::<master::config::Flags>(),
        Kind::Agent => kind.process().command::<agent::Flags>(),
    }
}

/// Splits `NAME=VALUE`. A boolean can also be `NAME` or `no-NAME`.
pub(crate) fn parse_flag(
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
    if argument.is_some_and(|it| !is_switch(it)) {
        return Err(format!("--{kind}-flag {flag}: expected {name}=VALUE"));
    }
    Ok((name.to_owned(), (name == written).to_string()))
}

/// Checks names and values, and returns the settings by their canonical names.
pub(crate) fn check(kind: Kind, written: Table) -> Result<Table, String> {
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
