//! A framework's principal, and the files that a scheduler on libmesos needs on its host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::{Map, Value};
use tls::join::Subject;

use super::access::{self, Credential, Credentials, pretty};
use super::authority::{Authority, Certificates};
use super::configs;
use super::directory::Directory;
use super::inventory::{Framework, FrameworkName, Host, Inventory};
use crate::exit::Failure;
use crate::flags::shared::Kind;

/// The ACLs and credentials of one master.
struct MasterAccess {
    folder: String,
    acls: Map<String, Value>,
    credentials: Credentials,
}

impl MasterAccess {
    fn read_all(dir: &Directory, inventory: &Inventory) -> Result<Vec<Self>, Failure> {
        let mut all = Vec::new();
        for folder in inventory.masters.keys().map(|host| Kind::Master.folder(host)) {
            let acls = dir.parse(&format!("{folder}/acls.json"), |it| serde_json::from_str(it))?;
            let credentials =
                dir.parse(&format!("{folder}/credentials.json"), |it| serde_json::from_str(it))?;
            all.push(Self { folder, acls, credentials });
        }
        Ok(all)
    }

    fn credential(&self, name: &FrameworkName) -> Option<&Credential> {
        self.credentials.credentials.iter().find(|it| it.principal == name.as_str())
    }

    fn write_credential(
        &mut self,
        dir: &mut Directory,
        name: &FrameworkName,
        credential: Option<Credential>,
    ) -> Result<(), Failure> {
        self.credentials.credentials.retain(|it| it.principal != name.as_str());
        self.credentials.credentials.extend(credential);
        dir.write(&format!("{}/credentials.json", self.folder), &pretty(&self.credentials))
    }

    fn write_acls(&self, dir: &mut Directory) -> Result<(), Failure> {
        dir.write(&format!("{}/acls.json", self.folder), &pretty(&self.acls))
    }
}

/// The folder of a framework on one of its hosts.
fn folder(name: &FrameworkName, host: Ipv4Addr) -> String {
    format!("hosts/{host}/{}", name.file_name())
}

pub(super) fn credential_file(name: &FrameworkName) -> String {
    access::client_file(&name.file_name())
}

/// Checks a new definition of a framework, or its removal, and withdraws what only the old one had.
/// The caller saves the inventory afterwards, because a repeated command must find the old one.
pub(super) fn redefine(
    dir: &mut Directory,
    inventory: &mut Inventory,
    name: &FrameworkName,
    new: Option<Framework>,
) -> Result<(), Failure> {
    let masters = MasterAccess::read_all(dir, inventory)?;
    if new.as_ref().is_some_and(|it| !it.hosts.is_empty()) {
        zk_configs(dir, inventory)?;
    }
    if let Some(old) = inventory.frameworks.remove(name) {
        if new.as_ref().is_none_or(|new| new.roles != old.roles || new.users != old.users) {
            for mut master in masters {
                master.write_credential(dir, name, None)?;
                access::remove_rules(&mut master.acls, name, &old);
                master.write_acls(dir)?;
            }
        }
        let kept: BTreeSet<_> = new.iter().flat_map(|it| &it.hosts).collect();
        for &host in old.hosts.iter().filter(|host| !kept.contains(host)) {
            dir.archive(name.file_name(), &Host::from(host))?;
        }
        if new.is_none() {
            dir.remove(&credential_file(name))?;
        }
    } else if let Some(master) = masters.iter().find(|it| it.credential(name).is_some()) {
        let text = format!(
            "the principal '{name}' is not from `holdfast init framework`; choose another name, or \
             remove it from this file"
        );
        return Err(dir.failure(&format!("{}/credentials.json", master.folder), text));
    }
    inventory.frameworks.extend(new.map(|new| (name.clone(), new)));
    Ok(())
}

/// Writes what the masters and the frameworks' hosts lack.
pub(super) fn write_all(
    dir: &mut Directory,
    inventory: &Inventory,
    authority: &Authority,
    certificates: Certificates,
) -> Result<(), Failure> {
    let mut servers = Vec::new();
    if inventory.has_drivers() {
        for ZkConfig { file, text, address } in zk_configs(dir, inventory)? {
            dir.write(&file, &text)?;
            servers.push(address);
        }
    }
    for (name, framework) in &inventory.frameworks {
        let file = credential_file(name);
        dir.write_once(&file, |_| Ok(pretty(&access::credential(name.as_str()))))?;
        let secret = access::read_credential(dir, &file)?.secret;
        // CRAM-MD5 cannot be verified against a hash.
        let credential = Credential { principal: name.to_string(), secret };
        for mut master in MasterAccess::read_all(dir, inventory)? {
            // The rules precede the credential and are added only with it, so edits to them last.
            if master.credential(name).is_none() {
                access::add_rules(&mut master.acls, name, framework);
                master.write_acls(dir)?;
            }
            if master.credential(name) != Some(&credential) {
                master.write_credential(dir, name, Some(credential.clone()))?;
            }
        }
        for &host in &framework.hosts {
            let folder = folder(name, host);
            dir.write_once(&format!("{folder}/ca.pem"), |_| Ok(authority.pem.clone()))?;
            let certificate = format!("{folder}/host");
            if certificates.is_due(dir, &certificate) {
                let names = [host.to_string()];
                authority.issue(dir, &certificate, Subject::Other(&names, inventory.validity()))?;
            }
            // Marathon would take a line feed as part of the secret.
            dir.write(&format!("{folder}/secret"), &credential.secret)?;
            let files = if inventory.in_place {
                dir.path(&folder)
            } else {
                format!("/etc/holdfast/{}", name.file_name())
            };
            dir.write(&format!("{folder}/driver.env"), &configs::driver(host, &files, &servers))?;
        }
    }
    Ok(())
}

/// A master's configuration with `zk-listen`, and the address at which drivers reach that.
struct ZkConfig {
    file: String,
    text: String,
    address: String,
}

fn zk_configs(dir: &Directory, inventory: &Inventory) -> Result<Vec<ZkConfig>, Failure> {
    let mut all = Vec::new();
    for host in inventory.masters.keys() {
        let file = Kind::Master.config(host);
        let (text, port) = dir.parse(&file, |it| configs::with_zk_listen(it, inventory, host))?;
        all.push(ZkConfig { file, text, address: host.address(port) });
    }
    Ok(all)
}

/// The steps for the schedulers whose files have changed. libmesos reads them only at its start.
pub(super) fn restart_steps(dir: &Directory, inventory: &Inventory) -> Vec<String> {
    let mut steps = Vec::new();
    for (name, framework) in &inventory.frameworks {
        for &host in &framework.hosts {
            let folder = format!("{}/", folder(name, host));
            if dir.written().iter().any(|file| file.starts_with(&folder)) {
                let files = dir.path(&folder);
                steps.push(format!("On {host}: start or restart {name} with the files of {files}"));
            }
        }
    }
    steps
}
