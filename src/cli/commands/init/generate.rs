//! Brings the output directory in line with the inventory. Keys and secrets are written once, and
//! edits to configurations, ACLs and lists of credentials are kept.

use serde::Serialize;
use serde_json::json;

use super::access::{self, Credential, Credentials};
use super::authority::Authority;
use super::configs::{self, Paths};
use super::directory::Directory;
use super::inventory::{Host, Inventory, Kind};
use crate::exit::Failure;

/// The operator's context.
pub(super) const CONTEXT: &str = "clients/context.toml";
const CLIENT_CA: &str = "authorities/ca";
const PEER_CA: &str = "authorities/peer-ca";

/// The treatment of existing certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Certificates {
    Keep,
    Renew,
}

/// Writes the hosts' files with a cluster's two authorities.
pub(super) struct Generator {
    clients: Authority,
    peers: Authority,
}

impl Generator {
    /// Loads the authorities. They and the clients' secrets are created only for a new cluster: if
    /// they are missing later, new ones would lock everybody out.
    pub(super) fn open(dir: &mut Directory) -> Result<Self, Failure> {
        if !dir.has("hosts") && !dir.has(CONTEXT) {
            Authority::create(dir, CLIENT_CA, "Holdfast client CA")?;
            Authority::create(dir, PEER_CA, "Holdfast peer CA")?;
            for principal in access::clients(Kind::Master) {
                let credential = access::credential(principal);
                dir.write_once(&client_file(principal), |_| Ok(pretty(&credential)))?;
            }
        }
        Ok(Self {
            clients: Authority::load(dir, CLIENT_CA)?,
            peers: Authority::load(dir, PEER_CA)?,
        })
    }

    pub(super) fn write(
        &self,
        dir: &mut Directory,
        inventory: &Inventory,
        certificates: Certificates,
    ) -> Result<(), Failure> {
        let mut agents = Vec::new();
        for host in &inventory.agents {
            let file = format!("{}/credential.json", Kind::Agent.folder(host));
            dir.write_once(&file, |_| Ok(pretty(&access::agent_credential(host))))?;
            agents.push(read_credential(dir, &file)?);
        }
        for (kind, host) in inventory.processes() {
            let folder = kind.folder(host);
            let peer = (kind == Kind::Master).then_some((&self.peers, "peer-ca", "peer"));
            for (authority, ca, name) in [(&self.clients, "ca", "host")].into_iter().chain(peer) {
                dir.write_once(&format!("{folder}/{ca}.pem"), |_| Ok(authority.pem.clone()))?;
                let name = format!("{folder}/{name}");
                let exists = dir.has(&format!("{name}.pem")) && dir.has(&format!("{name}-key.pem"));
                if !exists || certificates == Certificates::Renew {
                    authority.issue(dir, &name, host, inventory.days)?;
                }
            }
            write_access(dir, inventory, kind, host, &agents)?;
            write_config(dir, inventory, kind, host)?;
        }
        dir.write_once("clients/ca.pem", |_| Ok(self.clients.pem.clone()))?;
        let context = configs::context(dir.name(), inventory);
        dir.write(CONTEXT, &context)
    }
}

/// Moves the files of a process to `removed/`, so that adding its host again starts afresh.
pub(super) fn archive(dir: &mut Directory, kind: Kind, host: &Host) -> Result<(), Failure> {
    let mut number = 1;
    while dir.has(&format!("removed/{host}/{number}")) {
        number += 1;
    }
    for suffix in [".toml", ""] {
        let from = format!("{}{suffix}", kind.folder(host));
        if dir.has(&from) {
            dir.rename(&from, &format!("removed/{host}/{number}/{kind}{suffix}"))?;
        }
    }
    // Fails, as intended, if the host still has another process.
    let _ = std::fs::remove_dir(dir.path(&format!("hosts/{host}")));
    Ok(())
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
    let existing = |dir: &Directory, name: &str| {
        let others = inventory.processes().filter(|(other, _)| *other == kind);
        let mut files = others.map(|(_, host)| format!("{}/{name}", kind.folder(host)));
        files.find(|file| dir.has(file)).map(|file| dir.read(&file))
    };
    dir.write_once(&format!("{}/acls.json", kind.folder(host)), |dir| {
        existing(dir, "acls.json").unwrap_or_else(|| Ok(pretty(&access::acls(kind))))
    })?;
    let file = format!("{}/credentials.json", kind.folder(host));
    dir.write_once(&file, |dir| {
        existing(dir, "credentials.json").unwrap_or_else(|| hashed_clients(dir, kind))
    })?;
    if kind == Kind::Master {
        let mut credentials: Credentials = dir.parse(&file, |text| serde_json::from_str(text))?;
        if credentials.set_agents(agents) {
            dir.write(&file, &pretty(&credentials))?;
        }
    }
    Ok(())
}

fn write_config(
    dir: &mut Directory,
    inventory: &Inventory,
    kind: Kind,
    host: &Host,
) -> Result<(), Failure> {
    let (files, work_dir) = if inventory.in_place {
        (dir.path(&kind.folder(host)), dir.path(&format!("data/{host}/{kind}")))
    } else {
        (format!("/etc/holdfast/{kind}"), format!("/var/lib/holdfast/{kind}"))
    };
    let (paths, file) = (Paths { files, work_dir }, format!("{}.toml", kind.folder(host)));
    match kind {
        Kind::Master => dir.write_once(&file, |dir| {
            let joins = inventory.masters[host] as usize > inventory.initial_masters.len();
            let join = joins.then(|| read_credential(dir, &client_file(access::JOIN)));
            Ok(configs::master(inventory, host, &paths, join.transpose()?))
        }),
        Kind::Agent => {
            dir.write_once(&file, |_| Ok(configs::agent(inventory, host, &paths)))?;
            let text = dir.parse(&file, |text| configs::with_masters(text, inventory))?;
            dir.write(&file, &text)
        }
    }
}

fn hashed_clients(dir: &Directory, kind: Kind) -> Result<String, Failure> {
    let mut credentials = Vec::new();
    for principal in access::clients(kind) {
        let plain = read_credential(dir, &client_file(principal))?;
        credentials.push(Credential { secret: edge::auth::hash(&plain.secret), ..plain });
    }
    Ok(pretty(&Credentials { credentials }))
}

fn client_file(principal: &str) -> String {
    format!("clients/{principal}.json")
}

fn read_credential(dir: &Directory, file: &str) -> Result<Credential, Failure> {
    dir.parse(file, |text| serde_json::from_str(text))
}

fn pretty(value: &impl Serialize) -> String {
    format!("{:#}\n", json!(value))
}
