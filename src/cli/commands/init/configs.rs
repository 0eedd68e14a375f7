//! The configurations of masters, agents, drivers and the operator.

use std::net::Ipv4Addr;

use ::master::state::services::ports::fixable_ports;
use edge::address::Address;
use toml_edit::{Array, DocumentMut, Key, value};

use super::access::{Credential, OPERATOR};
use super::directory::Directory;
use super::inventory::{Host, Inventory, PEER_PORT_OFFSET, toml_error};
use crate::flags::ConfigFile;
use crate::flags::shared::Kind;

/// A master's key file for secrets.
pub(super) const SECRETS_KEY: &str = "secrets.key";
/// The distance of `zk-listen` from the public port. A framework's own ZooKeeper may have 2181.
const ZK_PORT_OFFSET: u16 = 2000;
const MASTER_PORT: u16 = 5050;

/// The directories of a process on its host.
pub(super) struct Paths {
    /// Holds its certificates, credentials and ACLs.
    pub(super) files: String,
    pub(super) work_dir: String,
}

/// The way into the cluster for a master that is added later.
pub(super) struct Joining<'a> {
    pub(super) credential: Credential,
    /// The host and the id of the master whose place it takes.
    pub(super) replaces: Option<(&'a Host, u32)>,
}

/// Returns the configuration of a process, without shared settings.
pub(super) fn generated(
    dir: &Directory,
    inventory: &Inventory,
    kind: Kind,
    host: &Host,
    join: Option<Joining<'_>>,
) -> String {
    let (files, work_dir) = if inventory.in_place {
        (dir.path(&kind.folder(host)), dir.path(&format!("data/{host}/{kind}")))
    } else {
        (format!("/etc/holdfast/{kind}"), format!("/var/lib/holdfast/{kind}"))
    };
    let paths = Paths { files, work_dir };
    match kind {
        Kind::Master => {
            let has_key = dir.latest(host, &format!("master/{SECRETS_KEY}")).is_some();
            master(inventory, host, &paths, join, has_key)
        }
        Kind::Agent => agent(inventory, host, &paths),
    }
}

/// Returns a master's configuration.
pub(super) fn master(
    inventory: &Inventory,
    host: &Host,
    paths: &Paths,
    join: Option<Joining<'_>>,
    has_secrets_key: bool,
) -> String {
    let mut config = DocumentMut::new();
    config["id"] = value(i64::from(inventory.masters[host]));
    if let Some(Joining { credential: Credential { principal, secret }, replaces }) = join {
        let mut masters = inventory.master_addresses();
        masters.retain(|it| *it != host.address(inventory.port));
        if masters.is_empty() {
            masters.push(replaces.map_or(host, |(old, _)| old).address(inventory.port));
        }
        config["join"] = value(format!("https://{principal}:{secret}@{}", masters.join(",")));
        if let Some((_, id)) = replaces {
            config["replaces"] = value(i64::from(id));
        }
    } else {
        let port = inventory.port + PEER_PORT_OFFSET;
        let peers = inventory.initial_masters.iter().zip(1..);
        let peers: Vec<_> =
            peers.map(|(host, id)| format!("{id}={}", host.address(port))).collect();
        config["peers"] = value(peers.join(","));
    }
    listen(&mut config, inventory, host, inventory.port);
    if inventory.forward_to_leader {
        config["forward-to-leader"] = value(true);
    }
    if inventory.timeout_spans_elections {
        config["agent-timeout-spans-elections"] = value(true);
    }
    let files = [
        ("peer-tls-cert", "peer.pem"),
        ("peer-tls-key", "peer-key.pem"),
        ("peer-tls-ca", "peer-ca.pem"),
        ("credentials", "credentials.json"),
    ];
    secure(&mut config, paths, &files, &["http", "frameworks", "agents"]);
    if has_secrets_key {
        config["secrets-key"] = value(format!("{}/{SECRETS_KEY}", paths.files));
    }
    with_header(Kind::Master, host, config)
}

/// Returns an agent's configuration.
pub(super) fn agent(inventory: &Inventory, host: &Host, paths: &Paths) -> String {
    let mut config = DocumentMut::new();
    config["master"] = value(inventory.master_addresses().join(","));
    config["hostname"] = value(host.to_string());
    listen(&mut config, inventory, host, inventory.port + 1);
    if !inventory.in_place {
        config["isolation"] = value("auto");
    }
    config["default-ports"] =
        value(fixable_ports([0, 1, PEER_PORT_OFFSET].map(|it| inventory.port.saturating_add(it))));
    config["allowed-host-paths"] = value("none");
    let files = [("credential", "credential.json"), ("http-credentials", "credentials.json")];
    secure(&mut config, paths, &files, &["http-readonly", "http-readwrite", "http-executors"]);
    with_header(Kind::Agent, host, config)
}

/// Parses a configuration, without the shared lines that the host overrides.
pub(super) fn editable(kind: Kind, text: &str) -> Result<DocumentMut, String> {
    let text = ConfigFile::parse(text)?.render(kind.process(), "");
    text.parse::<DocumentMut>().map_err(|it| toml_error(&text, it.span(), it.message()))
}

/// Updates the masters in an agent's configuration, and keeps the rest of it.
pub(super) fn with_masters(text: &str, inventory: &Inventory) -> Result<String, String> {
    let mut config = editable(Kind::Agent, text)?;
    let masters = inventory.master_addresses().join(",");
    if config.get("master").and_then(|old| old.as_str()) == Some(masters.as_str()) {
        return Ok(text.to_owned());
    }
    config["master"] = value(masters);
    Ok(config.to_string())
}

/// Returns the `zk-listen` that a master gets for drivers, unless its port would be too high.
pub(super) fn zk_listen(inventory: &Inventory, host: &Host) -> Option<String> {
    let address = listen_address(inventory, host, inventory.port.checked_add(ZK_PORT_OFFSET)?);
    // The port needs no credentials, and drivers use only IPv4.
    Some(address.replace("[::]", "0.0.0.0"))
}

/// Adds `zk-listen` to a master's configuration unless it has its own. Also returns the port.
pub(super) fn with_zk_listen(
    text: &str,
    inventory: &Inventory,
    host: &Host,
) -> Result<(String, u16), String> {
    let mut config = editable(Kind::Master, text)?;
    if let Some(own) = config.get("zk-listen").or_else(|| config.get("zk_listen")) {
        let address = own.as_str().unwrap_or_default().parse::<Address>();
        return Ok((text.to_owned(), address.map_err(|error| format!("zk-listen: {error}"))?.port));
    }
    let address = zk_listen(inventory, host);
    let address =
        address.ok_or("the default port of zk-listen would exceed 65535; set zk-listen")?;
    config["zk-listen"] = value(address);
    Ok((config.to_string(), inventory.port + ZK_PORT_OFFSET))
}

/// Returns the environment of a scheduler on libmesos, which both systemd and a shell can read.
pub(super) fn driver(host: Ipv4Addr, files: &str, zk_servers: &[String]) -> String {
    format!(
        "# Maintained by `holdfast init`.\n\
         MASTER_URL=zk://{}/mesos\n\
         LIBPROCESS_IP={host}\n\
         LIBPROCESS_SSL_ENABLED=true\n\
         LIBPROCESS_SSL_CERT_FILE=\"{files}/host.pem\"\n\
         LIBPROCESS_SSL_KEY_FILE=\"{files}/host-key.pem\"\n\
         LIBPROCESS_SSL_CA_FILE=\"{files}/ca.pem\"\n\
         {}\n\
         LIBPROCESS_SSL_VERIFY_SERVER_CERT=true\n\
         LIBPROCESS_SSL_HOSTNAME_VALIDATION_SCHEME=openssl\n\
         LIBPROCESS_SSL_VERIFY_IPADD=true\n",
        zk_servers.join(","),
        tls::LIBMESOS_CIPHERS
    )
}

/// Returns the operator's context.
pub(super) fn context(name: &str, inventory: &Inventory) -> String {
    let masters: Array = inventory.master_addresses().into_iter().collect();
    format!(
        "# For `holdfast context import`. Paths are relative to this file.\n\
         [context.{}]\n\
         master = {masters}\n\
         credential = \"{OPERATOR}.json\"\n\
         tls-ca = \"ca.pem\"\n",
        Key::new(name)
    )
}

fn listen(config: &mut DocumentMut, inventory: &Inventory, host: &Host, port: u16) {
    let address = listen_address(inventory, host, port);
    config["listen"] = value(&address);
    if address != host.address(port) {
        config["advertise"] = value(host.address(port));
    }
}

fn listen_address(inventory: &Inventory, host: &Host, port: u16) -> String {
    if host.is_literal() || inventory.in_place {
        return host.address(port);
    }
    // Many distributions resolve a machine's own name to a loopback address.
    format!("[::]:{port}")
}

/// Sets the paths that all processes have, those in `files`, and the `authenticate-` flags.
fn secure(config: &mut DocumentMut, paths: &Paths, files: &[(&str, &str)], callers: &[&str]) {
    config["work-dir"] = value(&paths.work_dir);
    let tls = [("tls-cert", "host.pem"), ("tls-key", "host-key.pem"), ("tls-ca", "ca.pem")];
    for &(flag, file) in tls.iter().chain(files).chain(&[("acls", "acls.json")]) {
        config[flag] = value(format!("{}/{file}", paths.files));
    }
    for caller in callers {
        config[format!("authenticate-{caller}").as_str()] = value(true);
    }
}

/// Updates the first line of an agent's configuration, if it is the generated one.
pub(super) fn with_host_in_header(text: &str, host: &Host) -> String {
    match text.split_once('\n').filter(|(first, _)| first.starts_with("# The agent on ")) {
        Some((_, rest)) => with_header(Kind::Agent, host, rest),
        None => text.to_owned(),
    }
}

fn with_header(kind: Kind, host: &Host, config: impl std::fmt::Display) -> String {
    format!("# The {kind} on {host}. Each key is a flag of `holdfast {kind}`.\n{config}")
}

/// Returns the generated lines that a shared setting supersedes.
pub(crate) fn superseded_lines(kind: Kind, listen: &str) -> String {
    let listen = Address::parse_lenient(listen);
    if kind == Kind::Master {
        let zk = listen.map(|it| it.with_port(it.port.saturating_add(ZK_PORT_OFFSET)));
        let switches = [
            "forward-to-leader",
            "authenticate-frameworks",
            "authenticate-agents",
            "agent-timeout-spans-elections",
        ];
        let zk = zk.map(|it| format!("zk-listen = \"{it}\"\n")).unwrap_or_default();
        return zk.replace("[::]", "0.0.0.0")
            + &switches.map(|it| format!("{it} = true\n")).concat();
    }
    // Of the lines that can be shared, only the ports depend on the host.
    let port = listen.map_or(MASTER_PORT, |it| it.port.saturating_sub(1));
    let paths = Paths { files: String::new(), work_dir: String::new() };
    agent(&Inventory { port, ..Inventory::default() }, &Ipv4Addr::LOCALHOST.into(), &paths)
}
