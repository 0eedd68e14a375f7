//! The operator's edits to the hosts' own files. A new host inherits those that cannot be wrong for
//! it, and the command names the others. No note quotes a value, which may be secret.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::configs;
use super::directory::Directory;
use super::inventory::{Host, Inventory};
use super::settings::Settings;
use crate::document;
use crate::exit::Failure;
use crate::flags::ConfigFile;
use crate::flags::shared::{Kind, MEMBERSHIP, is_among, is_per_host};

/// Flags that describe one machine, though a uniform cluster can share them.
pub(super) const MACHINE: &str = "resources attributes domain external-log-file";
/// The files that all processes of a kind should have alike.
pub(super) const COMMON_FILES: [&str; 9] = [
    "acls.json",
    "credentials.json",
    "ca.pem",
    "peer-ca.pem",
    configs::SECRETS_KEY,
    "issuer/acls.json",
    "issuer/credentials.json",
    "issuer/issuer.pem",
    "issuer/issuer-key.pem",
];

/// The flags in which a configuration differs from a generated one. `None` is a deleted line.
pub(super) struct Edits {
    pub(super) host: Host,
    flags: BTreeMap<String, Option<Value>>,
}

impl Edits {
    pub(super) fn read(
        dir: &Directory,
        inventory: &Inventory,
        kind: Kind,
        host: &Host,
        file: &str,
    ) -> Result<Self, Failure> {
        let generated = configs::generated(dir, inventory, kind, host, None);
        if check(dir, file).is_err() {
            return Ok(Self { host: host.clone(), flags: BTreeMap::new() });
        }
        dir.parse(file, |text| {
            let ConfigFile { own, shared, inherited, .. } = ConfigFile::parse(text)?;
            let mut flags = BTreeMap::new();
            for (key, value) in inherited.into_iter().chain(own) {
                flags.insert(kind.process().canonical(&key), Some(value));
            }
            for (name, value) in document::toml(&generated)? {
                if flags.get(&name) == Some(&Some(value)) {
                    flags.remove(&name);
                } else if !shared.contains_key(&name) {
                    flags.entry(name).or_insert(None);
                }
            }
            let zk = configs::zk_listen(inventory, host).filter(|_| inventory.has_drivers());
            let zk = zk.map(Value::String);
            flags.retain(|name, value| {
                let is_for_drivers = name == "zk-listen" && *value == zk;
                !(is_among(MEMBERSHIP, name) || is_for_drivers)
            });
            Ok::<_, String>(Self { host: host.clone(), flags })
        })
    }

    /// Reads the edits of all processes of a kind that have a valid configuration.
    pub(super) fn read_all(
        dir: &Directory,
        inventory: &Inventory,
        kind: Kind,
    ) -> Result<Vec<Self>, Failure> {
        let hosts = inventory
            .processes()
            .filter(|it| it.0 == kind && check(dir, &kind.config(it.1)).is_ok());
        hosts.map(|(_, host)| Self::read(dir, inventory, kind, host, &kind.config(host))).collect()
    }
}

/// Checks the syntax of a configuration, and returns its shared settings.
pub(super) fn check(dir: &Directory, file: &str) -> Result<Table, Failure> {
    dir.parse(file, |text| ConfigFile::parse(text).map(|it| it.shared))
}

/// Returns the edits that all of `sources` have and that fit `host`, or any host for `None`.
pub(super) fn common(sources: &[Edits], host: Option<&Host>) -> Table {
    let Some(first) = sources.first() else { return Table::new() };
    let agreed = first.flags.iter().filter_map(|(name, edit)| {
        let value = edit.as_ref()?;
        let is_local = is_per_host(name, value) || is_among(MACHINE, name);
        let fits = host == Some(&first.host) || !is_local;
        let is_agreed = sources.iter().all(|it| it.flags.get(name) == Some(edit));
        (fits && is_agreed).then(|| (name.clone(), value.clone()))
    });
    agreed.collect()
}

/// Names what a new host has inherited, and where it differs from the others and from `replaced`.
pub(super) fn new_host_notes(
    dir: &Directory,
    inventory: &Inventory,
    kind: Kind,
    host: &Host,
    replaced: Option<&Edits>,
) -> Result<Vec<String>, Failure> {
    let (file, all) = (kind.config(host), Edits::read_all(dir, inventory, kind)?);
    let own = Edits::read(dir, inventory, kind, host, &file)?;
    let (shared, inherited) = dir
        .parse(&file, |text| ConfigFile::parse(text).map(|it| (it.shared, it.inherited)))
        .unwrap_or_default();
    let mut notes = Vec::new();
    if !inherited.is_empty() {
        let names = list(inherited.keys());
        notes.push(format!("Review {file}, which inherits these edits: {names}."));
    }
    let mut lacking = BTreeMap::new();
    for other in all.iter().chain(replaced) {
        for (name, edit) in &other.flags {
            let is_shared = edit.is_some() && shared.get(name) == edit.as_ref();
            if own.flags.get(name) != Some(edit) && !is_shared {
                lacking.insert(name, format!("{name} (on {})", other.host));
            }
        }
    }
    if !lacking.is_empty() {
        let names = list(lacking.values());
        notes.push(format!("Review {file}, which lacks these edits: {names}."));
    }
    for name in COMMON_FILES {
        let path = |host: &Host| format!("{}/{name}", kind.folder(host));
        if let Some(other) = all.iter().find(|it| differ(dir, &path(&it.host), &path(host))) {
            notes.push(format!("Review {}, which differs from {}.", path(host), path(&other.host)));
        }
    }
    Ok(notes)
}

/// Compares two files, as JSON if they are. Hashed secrets with other salts count as different.
fn differ(dir: &Directory, first: &str, second: &str) -> bool {
    let [first, second] = [first, second].map(|file| {
        let text = dir.read(file).ok()?;
        Some(serde_json::from_str::<serde_json::Value>(&text).unwrap_or_else(|_| text.into()))
    });
    first != second
}

/// Names the hosts that override a shared setting, and the edits that joining agents do not get.
pub(super) fn notes(
    dir: &Directory,
    inventory: &Inventory,
    settings: &Settings,
) -> Result<Vec<String>, Failure> {
    let mut notes = Vec::new();
    for (kind, host) in inventory.processes().filter(|it| dir.has(&it.0.config(it.1))) {
        let file = kind.config(host);
        let Ok(shared) = check(dir, &file) else { continue };
        let names = list(settings.of(kind).keys().filter(|it| !shared.contains_key(*it)));
        if !names.is_empty() {
            notes.push(format!("To follow the shared settings, delete from {file}: {names}."));
        }
    }
    let edits = common(&Edits::read_all(dir, inventory, Kind::Agent)?, None);
    let names = list(edits.keys().filter(|it| !settings.of(Kind::Agent).contains_key(*it)));
    if !names.is_empty() {
        notes.push(format!(
            "Share with `holdfast init set --agent-flag`, or agents that join will lack: {names}."
        ));
    }
    Ok(notes)
}

fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(String::as_str).collect::<Vec<_>>().join(", ")
}
