//! The hosts and settings of a cluster, from which its files are derived.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::flags::shared::Kind;

/// The distance of the Raft port from a master's public port, as in the default `--peer-listen`.
pub(super) const PEER_PORT_OFFSET: u16 = 1000;
pub(super) const PORT_MAX: u16 = u16::MAX - PEER_PORT_OFFSET;
pub(super) const DAYS_MAX: u16 = 3650;
/// The range of `--certificate-ttl`.
pub(super) const SECONDS: std::ops::RangeInclusive<u32> = 5..=365 * 24 * 3600;

/// A DNS name or an IP address in canonical form. It is safe as a file name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Host(String);

impl Host {
    pub(super) fn address(&self, port: u16) -> String {
        edge::address::Address { host: self.0.clone(), port }.to_string()
    }

    /// Returns the host as `scp` and `rsync` take it, for which a bare colon starts the path.
    pub(super) fn for_copying(&self) -> String {
        if self.0.contains(':') { format!("[{self}]") } else { self.0.clone() }
    }

    /// Returns whether the host means the same address on every machine, whatever its resolver.
    pub(super) fn is_literal(&self) -> bool {
        self.0 == "localhost" || self.0.parse::<IpAddr>().is_ok()
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            if ip.is_unspecified() || ip.is_multicast() {
                return Err("expected an address at which the other hosts can reach this one");
            }
            return Ok(Self(ip.to_string()));
        }
        if text.contains(':') {
            return Err("expected a host without a scheme or port; set the port with --port");
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.trim_matches('-') == label
                && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        // A numeric last label indicates a mistyped IP address.
        let is_numeric = name.chars().rev().take_while(|c| *c != '.').all(|c| c.is_ascii_digit());
        if name.len() > 253 || is_numeric || !name.split('.').all(is_label) {
            return Err("expected a host name or an IP address");
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for Host {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Ipv4Addr> for Host {
    fn from(ip: Ipv4Addr) -> Self {
        Self(ip.to_string())
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.0
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Kind {
    /// Lists the masters and then the agents, each with its kind.
    pub(super) fn label<'a>(
        masters: impl IntoIterator<Item = &'a Host>,
        agents: impl IntoIterator<Item = &'a Host>,
    ) -> impl Iterator<Item = (Self, &'a Host)> {
        let masters = masters.into_iter().map(|host| (Self::Master, host));
        masters.chain(agents.into_iter().map(|host| (Self::Agent, host)))
    }

    /// The folder of a process in the output directory.
    pub(super) fn folder(self, host: &Host) -> String {
        format!("hosts/{host}/{self}")
    }

    /// The configuration of a process in the output directory.
    pub(super) fn config(self, host: &Host) -> String {
        format!("{}.toml", self.folder(host))
    }
}

/// A framework's principal. It is safe as a file name, and cannot be that of an agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct FrameworkName(String);

impl FrameworkName {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of its credential and of its folder on a host.
    pub(super) fn file_name(&self) -> String {
        format!("framework-{self}")
    }
}

impl TryFrom<String> for FrameworkName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if !(1..=63).contains(&text.len()) || !text.chars().all(is_allowed) {
            return Err("expected 1 to 63 letters, digits, '-' or '_'");
        }
        Ok(Self(text))
    }
}

impl From<FrameworkName> for String {
    fn from(name: FrameworkName) -> Self {
        name.0
    }
}

impl fmt::Display for FrameworkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The permissions and hosts of a framework.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Framework {
    pub(super) roles: BTreeSet<String>,
    pub(super) users: BTreeSet<String>,
    /// The hosts of its schedulers, if they use libmesos.
    pub(super) hosts: BTreeSet<Ipv4Addr>,
}

/// The contents of `cluster.toml`.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Inventory {
    pub(super) port: u16,
    pub(super) days: u16,
    /// Takes the place of `days` for the certificates that hosts renew themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) certificate_seconds: Option<u32>,
    pub(super) in_place: bool,
    /// Whether new masters get `--forward-to-leader`. Absent in clusters of earlier releases.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) forward_to_leader: bool,
    /// Whether new masters get `--agent-timeout-spans-elections`. Absent in those clusters too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) timeout_spans_elections: bool,
    /// Further names in the public certificate of every master.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) api_names: BTreeSet<Host>,
    /// The masters that formed the cluster, with ids from 1. Later ones join it.
    pub(super) initial_masters: Vec<Host>,
    /// Counts removed masters too, because an id must never be reused.
    pub(super) last_master_id: u32,
    pub(super) agents: BTreeSet<Host>,
    /// The current masters and their ids.
    pub(super) masters: BTreeMap<Host, u32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) frameworks: BTreeMap<FrameworkName, Framework>,
}

impl Inventory {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let inventory: Self = toml::from_str(text)
            .map_err(|error| toml_error(text, error.span(), error.message()))?;
        let limits = [("port", inventory.port, PORT_MAX), ("days", inventory.days, DAYS_MAX)];
        for (key, value, max) in limits {
            if !(1..=max).contains(&value) {
                return Err(format!("{key} is {value}; expected 1 to {max}"));
            }
        }
        if let Some(seconds) = inventory.certificate_seconds.filter(|it| !SECONDS.contains(it)) {
            return Err(format!("certificate-seconds is {seconds}; expected {SECONDS:?}"));
        }
        let issued = 1..=inventory.last_master_id;
        let ids: BTreeSet<_> =
            inventory.masters.values().filter(|id| issued.contains(*id)).collect();
        if ids.is_empty() || ids.len() != inventory.masters.len() {
            return Err("expected masters with distinct ids from 1 to last-master-id".to_owned());
        }
        Ok(inventory)
    }

    /// The lifetime of a certificate that `init renew` has to renew.
    pub(super) fn validity(&self) -> Duration {
        Duration::from_secs(u64::from(self.days) * 24 * 3600)
    }

    /// Adds the hosts that are not present yet.
    pub(super) fn add(&mut self, masters: &[Host], agents: &[Host]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        if let Some((kind, host)) = Kind::label(masters, agents).find(|it| !seen.insert(*it)) {
            return Err(format!("--{kind}s lists {host} twice"));
        }
        for host in masters {
            if !self.masters.contains_key(host) {
                self.last_master_id = self.last_master_id.checked_add(1).ok_or("no id is left")?;
                self.masters.insert(host.clone(), self.last_master_id);
            }
        }
        self.agents.extend(agents.iter().cloned());
        Ok(())
    }

    /// Removes hosts, and returns the ids of the masters among them.
    pub(super) fn remove(&mut self, masters: &[Host], agents: &[Host]) -> Result<Vec<u32>, String> {
        let mut ids = Vec::new();
        for host in masters {
            ids.push(self.masters.remove(host).ok_or_else(|| format!("{host} is not a master"))?);
        }
        for host in agents {
            self.agents.take(host).ok_or_else(|| format!("{host} is not an agent"))?;
        }
        if self.masters.is_empty() {
            return Err("cannot remove the last master; add another one first".to_owned());
        }
        Ok(ids)
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = (Kind, &Host)> {
        Kind::label(self.masters.keys(), &self.agents)
    }

    /// Returns whether a framework uses libmesos, and so needs `zk-listen`.
    pub(super) fn has_drivers(&self) -> bool {
        self.frameworks.values().any(|it| !it.hosts.is_empty())
    }

    /// The public addresses of the masters, oldest first.
    pub(super) fn master_addresses(&self) -> Vec<String> {
        let by_id: BTreeMap<_, _> = self.masters.iter().map(|(host, id)| (id, host)).collect();
        by_id.values().map(|host| host.address(self.port)).collect()
    }
}

/// Describes a TOML error in one line.
pub(super) fn toml_error(text: &str, span: Option<std::ops::Range<usize>>, error: &str) -> String {
    let before = span.and_then(|span| text.get(..span.start)).unwrap_or_default();
    format!("line {}: {error}", before.matches('\n').count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_go_to_an_ipv6_address_in_brackets() {
        for (host, expected) in [("fd00::1", "[fd00::1]"), ("10.0.0.1", "10.0.0.1"), ("m1", "m1")] {
            assert_eq!(host.parse::<Host>().unwrap().for_copying(), expected);
        }
    }
}
