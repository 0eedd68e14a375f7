//! `holdfast server readdress`: writes new hosts to a master's config file. It works offline, and
//! the masters update their membership when they have restarted. With `--prepare`, it only tells
//! the running cluster the hosts, so that clients learn them beforehand.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use clap::Args;
use edge::address::Address;
use master::config::Join;
use schema::{AnnounceAddresses, build, routes};
use serde_json::json;
use toml_edit::{DocumentMut, Item, Value};

use super::timers;
use crate::MASTER;
use crate::cli::client::store::store;
use crate::cli::client::{Client, decode};
use crate::cli::output::{Output, escape, print, print_data};
use crate::exit::Failure;
use crate::flags::ConfigFile;

/// The distance of the default `peer-listen` from the public port.
const PEER_PORT_OFFSET: u16 = 1000;

/// The new host of each master, by id.
type Hosts = BTreeMap<u64, String>;

/// Flags of `server readdress`.
#[derive(Debug, Args)]
pub(crate) struct Readdress {
    /// Every master's id with its name or IP address from now on; the ports stay
    #[arg(value_name = "ID=HOST,…", value_parser = hosts)]
    hosts: Hosts,
    /// Config file of the master on this host
    #[arg(long, value_name = "FILE", default_value = "/etc/holdfast/master.toml")]
    config: PathBuf,
    /// Show what would change without writing the file
    #[arg(long)]
    dry_run: bool,
    /// Only announce the hosts to the running cluster, so that contexts and timers learn them
    #[arg(long, conflicts_with_all = ["config", "dry_run"])]
    prepare: bool,
}

fn hosts(text: &str) -> Result<Hosts, String> {
    let mut hosts = Hosts::new();
    for entry in text.split(',') {
        let (id, host) = entry.trim().split_once('=').unwrap_or_default();
        let id = id.parse().ok().filter(|id| *id > 0);
        let Some((id, host)) = id.zip(tls::canonical_host(host)) else {
            return Err(format!(
                "'{entry}': expected a master's id, '=' and a host without a port"
            ));
        };
        if hosts.contains_key(&id) || hosts.values().any(|it| *it == host) {
            return Err(format!("'{entry}': its id or its host is listed twice"));
        }
        hosts.insert(id, host);
    }
    Ok(hosts)
}

/// Runs the command.
pub(super) async fn run(
    client: &mut Client,
    output: Output,
    flags: &Readdress,
) -> Result<(), Failure> {
    if flags.prepare { prepare(client, output, &flags.hosts).await } else { edit(output, flags) }
}

async fn prepare(client: &mut Client, output: Output, hosts: &Hosts) -> Result<(), Failure> {
    let hosts = hosts.iter().map(|(id, host)| (id.to_string(), host.clone())).collect();
    let call = routes::announce_addresses(&build!(AnnounceAddresses { hosts }));
    let response = client.execute(call.into()).await?;
    let masters = decode::<schema::ConnectionSettings>(response)?.value.announced;
    let mut next = Vec::new();
    if !masters.is_empty() {
        next = timers::steps(client).await;
        let others = [
            "Use each other context once. Any command that reaches the leader saves the addresses.",
            "Check `holdfast context timers`, and then move the hosts.",
            "On each master, run this command without --prepare.",
        ];
        next.extend(others.map(str::to_owned));
    }
    if output.is_data() {
        return print_data(output, &json!({"masters": masters, "next": next}));
    }
    if masters.is_empty() {
        return print("the masters already have these addresses, so none are announced\n");
    }
    print(&format!("announced {}\n", masters.join(",")))?;
    timers::print_steps(&next)
}

fn edit(output: Output, flags: &Readdress) -> Result<(), Failure> {
    let path = flags.config.display();
    let refused = |reason: String| Failure::Refused(format!("{path}: {reason}"));
    let old = edge::input::read_file(&flags.config).map_err(|it| refused(it.to_string()))?;
    let mut config = Config::parse(&old).map_err(refused)?;
    let own = config.readdress(&flags.hosts).map_err(refused)?;
    let is_written = !flags.dry_run && !config.changed.is_empty();
    if is_written {
        store(&flags.config, config.render(&own), 0o600).map_err(|it| refused(it.to_string()))?;
    }
    let masters = addresses(flags.hosts.values(), own.port);
    if output.is_data() {
        let result = json!({"written": is_written, "changed": config.changed, "masters": masters});
        return print_data(output, &result);
    }
    let mut lines: Vec<_> =
        config.changed.iter().map(|(key, it)| format!("{key} = {it}")).collect();
    if flags.dry_run {
        lines.push("nothing was changed".to_owned());
    } else {
        let result = if is_written { "was updated" } else { "already has these addresses" };
        lines.push(format!("{path} {result}. Next:"));
        lines.extend(next_steps(&config, &own, &masters.join(",")));
    }
    lines.iter().try_for_each(|line| print(&format!("{}\n", escape::line(line))))
}

fn next_steps(config: &Config, own: &Address, masters: &str) -> Vec<String> {
    let mut steps = vec!["Run the same command on the other masters".to_owned()];
    let file = |flag| config.text(flag).map(|it| Path::new(edge::flag_value::path(it)));
    let issuer = file("tls-cert").map(|it| it.with_file_name("issuer"));
    let issuer = file("issuer-dir").map(Path::to_owned).or(issuer);
    let is_self_managed = issuer.is_some_and(|it| it.join("peer-issuer.pem").exists());
    if !is_self_managed && file("tls-cert").or(file("peer-tls-cert")).is_some() {
        steps.push(format!("Give this master certificates that name {}", own.host));
    }
    steps.push("On each master: systemctl restart holdfast-master".to_owned());
    steps.push(format!(
        "For each context that has not learned the addresses: holdfast context update --master \
         {masters}"
    ));
    steps.push(
        "List the timers that heal, drill or back up volumes, with the repair for each that has \
         not learned the addresses: holdfast context timers"
            .to_owned(),
    );
    if is_self_managed {
        steps.push(format!(
            "Agents follow by themselves. One whose own address has changed joins again: holdfast \
             token create, then on its host: holdfast join {own} --token TOKEN"
        ));
    } else {
        steps.push(format!("If all masters move at once, restart agents with: --master {masters}"));
    }
    steps.push("For Prometheus: holdfast context prometheus --out DIR".to_owned());
    steps.iter().zip(1..).map(|(step, number)| format!("  {number}. {step}")).collect()
}

fn addresses<'a>(hosts: impl Iterator<Item = &'a String>, port: u16) -> Vec<String> {
    hosts.map(|host| Address { host: host.clone(), port }.to_string()).collect()
}

/// A master's config file.
struct Config {
    document: DocumentMut,
    /// The new values by flag, without credentials.
    changed: BTreeMap<&'static str, String>,
}

impl Config {
    fn parse(text: &str) -> Result<Self, String> {
        let document = ConfigFile::parse(text)?.render(MASTER, "").parse::<DocumentMut>();
        let document = document.map_err(|error| error.message().to_owned())?;
        Ok(Self { document, changed: BTreeMap::new() })
    }

    /// Returns the text, with the new host in a generated first line.
    fn render(&self, own: &Address) -> String {
        let text = self.document.to_string();
        let header = text.strip_prefix("# The master on ").and_then(|it| it.split_once(". Each "));
        match header.filter(|(host, _)| !host.contains(char::is_whitespace)) {
            Some((_, rest)) => format!("# The master on {}. Each {rest}", own.host),
            None => text,
        }
    }

    fn get(&self, flag: &str) -> Option<(&str, &Item)> {
        self.document.iter().find(|(key, _)| MASTER.canonical(key) == flag)
    }

    fn text(&self, flag: &str) -> Option<&str> {
        self.get(flag)?.1.as_str()
    }

    /// Returns a value as it would be on a command line.
    fn value(&self, flag: &str) -> Option<String> {
        let scalar = |it: &Value| {
            it.as_str().map_or_else(|| it.clone().decorated("", "").to_string(), str::to_owned)
        };
        Some(match self.get(flag)?.1.as_value()? {
            Value::Array(all) => all.iter().map(scalar).collect::<Vec<_>>().join(","),
            value => scalar(value),
        })
    }

    fn address(&self, flag: &str) -> Result<Option<Address>, String> {
        let address = self.value(flag).map(|it| it.parse::<Address>());
        address.transpose().map_err(|error| format!("{flag}: {error}"))
    }

    fn set(&mut self, flag: &'static str, text: &str) {
        if self.value(flag).as_deref() == Some(text) {
            return;
        }
        let (key, old) = self.get(flag).unwrap_or((flag, &Item::None));
        let (key, mut new) = (key.to_owned(), Value::from(text));
        if let Some(old) = old.as_value() {
            new.decor_mut().clone_from(old.decor());
        }
        self.document[&key] = Item::Value(new);
        self.changed.insert(flag, text.rsplit('@').next().unwrap_or_default().to_owned());
    }

    /// Applies the hosts, and returns this master's new public address.
    fn readdress(&mut self, hosts: &Hosts) -> Result<Address, String> {
        let mesos_flags = ["ip", "port", "advertise-ip", "advertise-port"];
        if let Some(flag) = mesos_flags.iter().find(|flag| self.get(flag).is_some()) {
            return Err(format!("{flag} is not supported here; edit the addresses by hand"));
        }
        let id = self.value("id").and_then(|id| id.parse::<u64>().ok());
        let (id, listen) =
            id.zip(self.address("listen")?).ok_or("expected a master's id and listen")?;
        let host =
            hosts.get(&id).ok_or(format!("this is master {id}; add {id}=HOST to the list"))?;
        let old = self.address("advertise")?.unwrap_or_else(|| listen.clone());
        let new = Address { host: host.clone(), port: old.port };
        if new != old {
            self.move_listeners(&old, &new)?;
        }
        if let Some(join) = self.value("join") {
            join.parse::<Join>().map_err(|error| format!("join: {error}"))?;
            let start =
                join.rfind('@').or(join.find("://").map(|at| at + 2)).map_or(0, |at| at + 1);
            let others = addresses(hosts.values().filter(|it| *it != host), new.port);
            if !others.is_empty() {
                self.set("join", &format!("{}{}", &join[..start], others.join(",")));
            }
        } else if hosts.len() > 1 || self.get("peers").is_some() {
            let port = self.address("peer-listen")?.map(|it| it.port);
            self.move_peers(hosts, port.unwrap_or(listen.port.saturating_add(PEER_PORT_OFFSET)))?;
        }
        Ok(new)
    }

    fn move_listeners(&mut self, old: &Address, new: &Address) -> Result<(), String> {
        for flag in ["listen", "peer-listen", "zk-listen"] {
            let Some(Address { host, port }) = self.address(flag)? else { continue };
            let is_wildcard = host.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified());
            let host = if host == old.host {
                // Many distributions resolve a machine's own name to a loopback address.
                if new.host.parse::<IpAddr>().is_ok() { &new.host } else { "::" }
            } else if flag == "zk-listen" {
                continue;
            } else if is_wildcard {
                if new.host.parse::<Ipv4Addr>().is_ok() { &host } else { "::" }
            } else {
                return Err(format!(
                    "{flag} is on {host}, but the master advertises {}; edit the addresses by hand",
                    old.host
                ));
            };
            self.set(flag, &Address { host: host.to_owned(), port }.to_string());
        }
        if self.get("advertise").is_some() || self.address("listen")?.as_ref() != Some(new) {
            self.set("advertise", &new.to_string());
        }
        if self.text("hostname") == Some(&old.host) {
            self.set("hostname", &new.host);
        }
        Ok(())
    }

    /// Keeps the entries of other ids, because a wiped master must have somebody to ask.
    fn move_peers(&mut self, hosts: &Hosts, default_port: u16) -> Result<(), String> {
        let mut peers = BTreeMap::<u64, Address>::new();
        for entry in edge::input::list(&self.value("peers").unwrap_or_default()) {
            let (id, address) = entry.split_once('=').unwrap_or_default();
            let peer = id.trim().parse().ok().zip(address.trim().parse().ok());
            let (id, address) = peer.ok_or(format!("peers '{entry}': expected id=host:port"))?;
            peers.insert(id, address);
        }
        for (id, host) in hosts {
            let port = peers.get(id).map_or(default_port, |old| old.port);
            peers.insert(*id, Address { host: host.clone(), port });
        }
        let peers: Vec<_> = peers.iter().map(|(id, address)| format!("{id}={address}")).collect();
        self.set("peers", &peers.join(","));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str, list: &str) -> Result<String, String> {
        let mut config = Config::parse(&format!("id = 1\n{}\n", text.replace("; ", "\n")))?;
        let own = config.readdress(&hosts(list)?)?;
        assert!(config.changed.values().all(|it| !it.contains("secret")));
        Ok(config.render(&own).lines().skip(1).collect::<Vec<_>>().join("; ").replace('"', "'"))
    }

    #[test]
    fn edits_are_repeatable_and_keep_the_rest() {
        for (old, list, new) in [
            (
                "# Why; listen = '1.0.0.1:5' # So; peers = ['1=1.0.0.1:6', '2=1.0.0.2:7', '3=c:8']",
                "1=1.0.0.2,2=1.0.0.1",
                "# Why; listen = '1.0.0.2:5' # So; peers = '1=1.0.0.2:6,2=1.0.0.1:7,3=c:8'",
            ),
            (
                "listen = '1.0.0.1:5'; join = 'https://a:secret@x:5'",
                "1=a,2=b,3=fd00::3",
                "listen = '[::]:5'; join = 'https://a:secret@b:5,[fd00::3]:5'; advertise = 'a:5'",
            ),
            (
                "listen = '0.0.0.0:5'; advertise = 'a:9'; zk_listen = 'a:7'; hostname = 'a'",
                "1=::2",
                "listen = '[::]:5'; advertise = '[::2]:9'; zk_listen = '[::2]:7'; hostname = '::2'",
            ),
            ("listen = 'a:5'", "1=a,2=b", "listen = 'a:5'; peers = '1=a:1005,2=b:1005'"),
        ] {
            assert_eq!(edited(old, list).unwrap(), new);
            assert_eq!(edited(new, list).unwrap(), new);
        }
    }

    #[test]
    fn unsupported_input_is_refused_by_name() {
        for (old, list, reason) in [
            ("listen = 'a:5'", "2=b", "add 1=HOST"),
            ("listen = 'a:5'", "1=b:5", "without a port"),
            ("listen = 'a:5'", "1=0.0.0.0", "'1=0.0.0.0'"),
            ("listen = 'a:5'", "1=b,2=B", "listed twice"),
            ("listen = 'a:5'; peer-listen = 'c:6'", "1=b", "peer-listen is on c"),
            ("listen = 'a:5'; peers = 'a'", "1=b", "peers 'a'"),
            ("ip = '1.0.0.1'", "1=b", "ip is not supported"),
        ] {
            let error = edited(old, list).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
