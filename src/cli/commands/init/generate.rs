//! Brings the output directory in line with the inventory. Keys and secrets are written once, and
//! edits to configurations, ACLs and lists of credentials are kept.

use std::time::Duration;

use edge::auth::Action;
use serde_json::{Map, Value};
use tls::join::{Authorities, Grant, Subject};

use super::access::{self, Credential, Credentials, client_file, pretty, read_credential};
use super::authority::{self, Authority, Certificates};
use super::configs::{self, Joining};
use super::directory::Directory;
use super::edits::{self, COMMON_FILES, Edits};
use super::inventory::{Host, Inventory};
use super::settings::Settings;
use super::{framework, prometheus};
use crate::exit::Failure;
use crate::flags::ConfigFile;
use crate::flags::shared::Kind;

/// The operator's context.
pub(super) const CONTEXT: &str = "clients/context.toml";
const CLIENT_CA: &str = "authorities/ca";
const CLIENT_CA_TITLE: &str = "Holdfast client CA";
const ISSUER: &str = "authorities/issuer";
const PEER_CA: &str = "authorities/peer-ca";
const PEER_ISSUER: &str = "authorities/peer-issuer";

/// A master whose place a new one takes.
pub(super) struct Replaced {
    pub(super) id: u32,
    pub(super) edits: Edits,
}

/// Writes the hosts' files with a cluster's two authorities and its shared settings.
pub(super) struct Generator {
    clients: Authority,
    peers: Authority,
    pub(super) settings: Settings,
}

impl Generator {
    /// Loads the authorities. They and the clients' secrets are created only for a new cluster: if
    /// they are missing later, new ones would lock everybody out.
    pub(super) fn open(dir: &mut Directory, settings: Settings) -> Result<Self, Failure> {
        if !dir.has("hosts") && !dir.has(CONTEXT) {
            Authority::create(dir, CLIENT_CA, CLIENT_CA_TITLE)?;
            Authority::create(dir, PEER_CA, "Holdfast peer CA")?;
            for principal in access::clients(Kind::Master) {
                let credential = access::credential(principal);
                dir.write_once(&client_file(principal), |_| Ok(pretty(&credential)))?;
            }
        }
        Ok(Self {
            clients: Authority::load(dir, CLIENT_CA)?,
            peers: Authority::load(dir, PEER_CA)?,
            settings,
        })
    }

    pub(super) fn write(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
        certificates: Certificates,
    ) -> Result<(), Failure> {
        if !dir.has(CONTEXT) && !dir.has("hosts") {
            self.convert(dir, inventory)?;
        }
        let mut agents = Vec::new();
        for host in &inventory.agents {
            let file = format!("{}/credential.json", Kind::Agent.folder(host));
            dir.write_once(&file, |_| Ok(pretty(&access::agent_credential(host))))?;
            agents.push(read_credential(dir, &file)?);
        }
        write_secrets_key(dir, inventory)?;
        for (kind, host) in inventory.processes() {
            self.write_certificates(dir, inventory, (kind, host), certificates)?;
            write_access(dir, inventory, kind, host, &agents)?;
            self.write_config(dir, inventory, kind, host, None)?;
        }
        framework::write_all(dir, inventory, &self.clients, certificates)?;
        dir.write_once("clients/ca.pem", |_| Ok(self.clients.pem.clone()))?;
        // A cluster that has no issuer gets one only with a renewal, which reaches all masters.
        if !dir.has(CONTEXT) || certificates == Certificates::Renew {
            allow_issuer(dir, inventory)?;
            self.clients.delegate(dir, ISSUER, "Holdfast agent CA")?;
        }
        if dir.has(&format!("{ISSUER}.pem")) {
            write_issuer(dir, inventory)?;
        }
        let shared = self.settings.of(Kind::Agent);
        let shared = format!("# Maintained by `holdfast init`, for agents that join.\n{shared}");
        for host in inventory.masters.keys() {
            let folder = format!("{}/issuer", Kind::Master.folder(host));
            if dir.has(&folder) {
                dir.write(&format!("{folder}/agent-settings.toml"), &shared)?;
            }
        }
        prometheus::write(dir, inventory)?;
        let context = configs::context(dir.name(), inventory);
        dir.write(CONTEXT, &context)
    }

    /// Makes the cluster self-managed: it gets an issuer for the Raft port, and the operator gets
    /// the rights that go with it.
    pub(super) fn convert(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
    ) -> Result<(), Failure> {
        let generated = access::acls(Kind::Master);
        for host in inventory.masters.keys() {
            let file = format!("{}/acls.json", Kind::Master.folder(host));
            if dir.has(&file) {
                let mut acls: Map<String, Value> =
                    dir.parse(&file, |it| serde_json::from_str(it))?;
                for key in Action::SELF_MANAGEMENT.map(Action::key) {
                    acls.entry(key).or_insert_with(|| generated[key].clone());
                }
                dir.write(&file, &pretty(&acls))?;
            }
        }
        self.peers.delegate(dir, PEER_ISSUER, "Holdfast peer CA issuer")
    }

    fn write_certificates(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
        (kind, host): (Kind, &Host),
        certificates: Certificates,
    ) -> Result<(), Failure> {
        let (folder, is_master) = (kind.folder(host), kind == Kind::Master);
        let shared = inventory.api_names.iter().filter(|it| is_master && *it != host);
        let names: Vec<_> = [host].into_iter().chain(shared).map(ToString::to_string).collect();
        let seconds = inventory.certificate_seconds.map(|it| Duration::from_secs(it.into()));
        let lifetime = seconds.unwrap_or_else(|| inventory.validity());
        let peer = is_master.then_some((&self.peers, "peer-ca", "peer", &names[..1]));
        let public = (&self.clients, "ca", "host", &names[..]);
        for (authority, ca, name, names) in [public].into_iter().chain(peer) {
            dir.write_once(&format!("{folder}/{ca}.pem"), |_| Ok(authority.pem.clone()))?;
            let name = format!("{folder}/{name}");
            if !certificates.is_due(dir, &name) {
                continue;
            }
            let subject = match kind {
                _ if !is_self_managed(dir) => Subject::Other(names, lifetime),
                Kind::Master => Subject::Master(names, lifetime),
                // The masters revoke by this id, so all certificates for one key share it.
                Kind::Agent => Subject::InitAgent(&Grant {
                    token_id: authority::public_key(dir, &name)?.key()[..16].to_owned(),
                    principal: read_credential(dir, &format!("{folder}/credential.json"))?
                        .principal,
                    host: host.to_string(),
                    lifetime,
                }),
            };
            authority.issue(dir, &name, subject)?;
        }
        Ok(())
    }

    /// Gives a new master the edits and files of the one that it replaces, which is archived.
    pub(super) fn write_successor(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
        host: &Host,
        old: &Replaced,
    ) -> Result<(), Failure> {
        // The other masters' key file comes first, because a lost master misses a rotation.
        if inventory.masters.keys().any(|it| dir.has(&key_file(it))) {
            write_secrets_key(dir, inventory)?;
        }
        for name in COMMON_FILES {
            if let Some(source) = dir.latest(&old.edits.host, &format!("master/{name}")) {
                let file = format!("{}/{name}", Kind::Master.folder(host));
                dir.write_once(&file, |dir| dir.read(&source))?;
            }
        }
        self.write_config(dir, inventory, Kind::Master, host, Some(old))
    }

    fn write_config(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
        kind: Kind,
        host: &Host,
        old: Option<&Replaced>,
    ) -> Result<(), Failure> {
        let file = kind.config(host);
        let (text, inherited) = if dir.has(&file) {
            // The command has warned of it.
            if edits::check(dir, &file).is_err() {
                return Ok(());
            }
            (dir.read(&file)?, toml::Table::new())
        } else {
            new_config(dir, inventory, kind, host, old)?
        };
        let mut defaults = configs::generated(dir, inventory, kind, host, None);
        if let Some(address) = configs::zk_listen(inventory, host) {
            defaults.push_str(&format!("zk-listen = \"{address}\"\n"));
        }
        let text = ConfigFile::parse(&text).and_then(|mut config| {
            config.shared.clone_from(self.settings.of(kind));
            config.inherited.extend(inherited);
            let text = config.render(kind.process(), &defaults);
            if kind == Kind::Agent { configs::with_masters(&text, inventory) } else { Ok(text) }
        });
        let text = text.map_err(|reason| dir.failure(&file, reason))?;
        dir.write(&file, &text)
    }
}

pub(super) fn is_self_managed(dir: &Directory) -> bool {
    dir.has(&format!("{PEER_ISSUER}.pem"))
}

/// Signs a root of release 0.2.0 again, because OpenSSL and Go enforce its ban on intermediates.
/// The key and the name stay, so both versions verify the same certificates.
fn allow_issuer(dir: &mut Directory, inventory: &Inventory) -> Result<(), Failure> {
    let root = format!("{CLIENT_CA}.pem");
    let old = dir.parse(&root, Authorities::parse)?;
    if !old.forbids_intermediates(CLIENT_CA_TITLE) {
        return Ok(());
    }
    let pem = authority::sign_root(dir, CLIENT_CA, CLIENT_CA_TITLE)?;
    let copies = inventory.processes().map(|(kind, host)| format!("{}/ca.pem", kind.folder(host)));
    // The original comes last, so that a repeated command finds the work unfinished.
    for file in copies.chain(["clients/ca.pem".to_owned(), root]) {
        if dir.parse(&file, Authorities::parse).is_ok_and(|it| it.pin() == old.pin()) {
            dir.write(&file, &pem)?;
        }
    }
    Ok(())
}

/// Gives each master the issuers, and the credentials and ACLs that it passes on to joining agents.
fn write_issuer(dir: &mut Directory, inventory: &Inventory) -> Result<(), Failure> {
    let folders = inventory.masters.keys().map(|it| format!("{}/issuer", Kind::Master.folder(it)));
    let mut sources: Vec<String> = folders.clone().collect();
    sources.extend(inventory.agents.iter().map(|host| Kind::Agent.folder(host)));
    for folder in folders {
        for suffix in ["-key.pem", ".pem"] {
            let text = dir.read(&format!("{ISSUER}{suffix}"))?;
            dir.write(&format!("{folder}/issuer{suffix}"), &text)?;
            if is_self_managed(dir) {
                let text = dir.read(&format!("{PEER_ISSUER}{suffix}"))?;
                dir.write(&format!("{folder}/peer-issuer{suffix}"), &text)?;
            }
        }
        copy_access(dir, Kind::Agent, &folder, &sources)?;
    }
    Ok(())
}

/// Writes the ACLs and credentials that a folder lacks, from the first of `sources` that has them.
fn copy_access(
    dir: &mut Directory,
    kind: Kind,
    folder: &str,
    sources: &[String],
) -> Result<(), Failure> {
    let existing = |dir: &Directory, name: &str| {
        let mut files = sources.iter().map(|source| format!("{source}/{name}"));
        files.find(|file| dir.has(file)).map(|file| dir.read(&file))
    };
    dir.write_once(&format!("{folder}/acls.json"), |dir| {
        existing(dir, "acls.json").unwrap_or_else(|| Ok(pretty(&access::acls(kind))))
    })?;
    dir.write_once(&format!("{folder}/credentials.json"), |dir| {
        existing(dir, "credentials.json").unwrap_or_else(|| hashed_clients(dir, kind))
    })
}

fn key_file(host: &Host) -> String {
    format!("{}/{}", Kind::Master.folder(host), configs::SECRETS_KEY)
}

/// Copies the key file for secrets to the masters that lack it. Only a new cluster gets a new key,
/// because an existing one may have secrets under a key that is not in this directory.
fn write_secrets_key(dir: &mut Directory, inventory: &Inventory) -> Result<(), Failure> {
    let files: Vec<String> = inventory.masters.keys().map(key_file).collect();
    let text = match files.iter().find(|file| dir.has(file)) {
        Some(file) => dir.read(file)?,
        None if dir.has(CONTEXT) => return Ok(()),
        None => master::keyring::generate(),
    };
    files.iter().try_for_each(|file| dir.write_once(file, |_| Ok(text.clone())))
}

/// Writes the ACLs and accepted credentials of a process. They start as copies from another process
/// of its kind, which may have the operator's additions.
fn write_access(
    dir: &mut Directory,
    inventory: &Inventory,
    kind: Kind,
    host: &Host,
    agents: &[Credential],
) -> Result<(), Failure> {
    let others = inventory.processes().filter(|(other, _)| *other == kind);
    let mut sources: Vec<String> = others.map(|(_, host)| kind.folder(host)).collect();
    if kind == Kind::Agent {
        // `doctor` can compare two hashes of a secret only if one is a copy of the other.
        let masters = inventory.masters.keys();
        sources.extend(masters.map(|it| format!("{}/issuer", Kind::Master.folder(it))));
    }
    copy_access(dir, kind, &kind.folder(host), &sources)?;
    let file = format!("{}/credentials.json", kind.folder(host));
    if kind == Kind::Master {
        let mut credentials: Credentials = dir.parse(&file, |text| serde_json::from_str(text))?;
        if credentials.set_agents(agents) {
            dir.write(&file, &pretty(&credentials))?;
        }
    }
    Ok(())
}

/// Returns the configuration of a new host, and the edits that it inherits.
fn new_config(
    dir: &Directory,
    inventory: &Inventory,
    kind: Kind,
    host: &Host,
    old: Option<&Replaced>,
) -> Result<(String, toml::Table), Failure> {
    let joins =
        kind == Kind::Master && inventory.masters[host] as usize > inventory.initial_masters.len();
    let credential = joins.then(|| read_credential(dir, &client_file(access::JOIN))).transpose()?;
    let replaces = old.map(|it| (&it.edits.host, it.id));
    let join = credential.map(|credential| Joining { credential, replaces });
    let mut inherited = edits::common(&Edits::read_all(dir, inventory, kind)?, None);
    if let Some(old) = old {
        inherited.extend(edits::common(std::slice::from_ref(&old.edits), Some(host)));
    }
    Ok((configs::generated(dir, inventory, kind, host, join), inherited))
}

fn hashed_clients(dir: &Directory, kind: Kind) -> Result<String, Failure> {
    let mut credentials = Vec::new();
    for principal in access::clients(kind) {
        let plain = read_credential(dir, &client_file(principal))?;
        credentials.push(Credential { secret: edge::auth::hash(&plain.secret), ..plain });
    }
    Ok(pretty(&Credentials { credentials }))
}
