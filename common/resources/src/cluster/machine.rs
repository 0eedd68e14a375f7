//! Machines and their maintenance windows.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::truncate;

/// Identifies a machine by host name, IP address or both.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MachineId {
    /// Lowercased, because host names are case-insensitive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ip: Option<Ipv4Addr>,
}

/// A period during which machines are out of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unavailability {
    /// Start, in nanoseconds since the Unix epoch.
    pub start_ns: i64,
    /// Length in nanoseconds. `None` means indefinitely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ns: Option<i64>,
}

/// A maintenance window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The affected machines.
    pub machines: Vec<MachineId>,
    /// The period of the maintenance.
    pub unavailability: Unavailability,
}

/// An invalid maintenance schedule or machine list.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum InvalidSchedule {
    /// Neither a host name nor an address.
    #[error("a machine has neither 'hostname' nor 'ip'")]
    Nameless,
    /// The address is not valid IPv4.
    #[error("'{}' is no IPv4 address of a machine", truncate::text(.0))]
    Ip(String),
    /// The host name is too long, or contains whitespace or a control character.
    #[error("'{}' is no host name of a machine", truncate::text(.0))]
    Hostname(String),
    /// The machine list is empty.
    #[error("a list of machines is empty")]
    Empty,
    /// A machine is listed twice.
    #[error("machine {0} is listed twice")]
    Duplicate(MachineId),
    /// The duration is negative.
    #[error("a duration of {0} ns is negative")]
    Negative(i64),
}

impl MachineId {
    /// Parses a machine id. Empty strings count as unset.
    ///
    /// # Errors
    /// Fails if both parts are unset or one is malformed.
    pub fn parse(hostname: Option<&str>, ip: Option<&str>) -> Result<Self, InvalidSchedule> {
        let hostname = hostname.filter(|name| !name.is_empty());
        let ip = ip.filter(|ip| !ip.is_empty());
        if let Some(name) =
            hostname.filter(|name| name.len() > 255 || name.contains(is_invalid_in_hostname))
        {
            return Err(InvalidSchedule::Hostname(name.to_owned()));
        }
        let parsed = ip.map(|ip| ip.parse().map_err(|_| InvalidSchedule::Ip(ip.to_owned())));
        let (hostname, ip) = (hostname.map(str::to_lowercase), parsed.transpose()?);
        if hostname.is_none() && ip.is_none() {
            return Err(InvalidSchedule::Nameless);
        }
        Ok(Self { hostname, ip })
    }
    /// Returns the lowercased host name.
    #[must_use]
    pub fn hostname(&self) -> Option<&str> {
        self.hostname.as_deref()
    }
    /// Returns the IP address.
    #[must_use]
    pub const fn ip(&self) -> Option<Ipv4Addr> {
        self.ip
    }
    /// Returns whether an agent with this host name and address runs on the machine. Every field
    /// that is set must match.
    #[must_use]
    pub fn matches_agent(&self, hostname: &str, host: &str) -> bool {
        let name_matches = |name: &String| *name == hostname.to_lowercase();
        let ip_matches = |ip: Ipv4Addr| host.parse().is_ok_and(|host: Ipv4Addr| host == ip);
        self.hostname.as_ref().is_none_or(name_matches) && self.ip.is_none_or(ip_matches)
    }

    /// Returns the ids for which [`Self::matches_agent`] is true, in ascending order. Looking these
    /// up in a set replaces a scan of all scheduled machines.
    pub fn of_agent(hostname: &str, host: &str) -> impl Iterator<Item = Self> + use<> {
        let (hostname, ip) = (Some(hostname.to_lowercase()), host.parse().ok());
        let by_ip = ip.map(|_| Self { hostname: None, ip });
        let by_both = ip.map(|_| Self { hostname: hostname.clone(), ip });
        [by_ip, Some(Self { hostname, ip: None }), by_both].into_iter().flatten()
    }
}

fn is_invalid_in_hostname(character: char) -> bool {
    character.is_control() || character.is_whitespace()
}

impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.hostname, self.ip) {
            (Some(hostname), Some(ip)) => write!(f, "{} ({ip})", truncate::text(hostname)),
            (Some(hostname), None) => write!(f, "{}", truncate::text(hostname)),
            (None, Some(ip)) => write!(f, "{ip}"),
            (None, None) => f.write_str("?"),
        }
    }
}

/// Checks that a machine list is non-empty and has no duplicates.
///
/// # Errors
/// Returns the first violation.
pub fn check_machines(machines: &[MachineId]) -> Result<(), InvalidSchedule> {
    let mut seen = BTreeSet::new();
    if machines.is_empty() {
        return Err(InvalidSchedule::Empty);
    }
    match machines.iter().find(|machine| !seen.insert(*machine)) {
        Some(machine) => Err(InvalidSchedule::Duplicate(machine.clone())),
        None => Ok(()),
    }
}

/// Checks that a schedule has no empty window, duplicate machine or negative duration.
///
/// # Errors
/// Returns the first violation.
pub fn check_schedule(windows: &[Window]) -> Result<(), InvalidSchedule> {
    let mut seen = BTreeSet::new();
    for window in windows {
        if window.machines.is_empty() {
            return Err(InvalidSchedule::Empty);
        }
        if let Some(machine) = window.machines.iter().find(|machine| !seen.insert(*machine)) {
            return Err(InvalidSchedule::Duplicate(machine.clone()));
        }
        if let Some(duration) = window.unavailability.duration_ns.filter(|duration| *duration < 0) {
            return Err(InvalidSchedule::Negative(duration));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_and_agents() {
        let machine = |hostname, ip| MachineId::parse(hostname, ip).unwrap();
        assert!(machine(Some("Web1"), None).matches_agent("wEB1", "10.0.0.1"));
        assert!(machine(None, Some("10.0.0.1")).matches_agent("x", "10.0.0.1"));
        assert!(!machine(Some("web1"), Some("10.0.0.2")).matches_agent("web1", "10.0.0.1"));
        assert_eq!(machine(Some("Web1"), Some("10.0.0.2")).to_string(), "web1 (10.0.0.2)");
        for (hostname, ip) in
            [(None, None), (Some(""), Some("")), (None, Some("::1")), (Some("a b"), None)]
        {
            assert!(MachineId::parse(hostname, ip).is_err(), "{hostname:?} {ip:?}");
        }
    }

    #[test]
    fn ids_of_an_agent_are_exactly_those_that_match_it() {
        let names = [None, Some("web1"), Some("web2")];
        let ips = [None, Some("10.0.0.1"), Some("10.0.0.2")];
        let pairs = names.into_iter().flat_map(|name| ips.map(|ip| (name, ip)));
        let all: BTreeSet<_> =
            pairs.filter_map(|(name, ip)| MachineId::parse(name, ip).ok()).collect();
        for host in ["10.0.0.1", "web1.example"] {
            let matching: Vec<_> =
                all.iter().filter(|id| id.matches_agent("WEB1", host)).cloned().collect();
            assert_eq!(MachineId::of_agent("WEB1", host).collect::<Vec<_>>(), matching);
        }
    }

    #[test]
    fn schedules() {
        let machine = |name: &str| MachineId::parse(Some(name), None).unwrap();
        let window = |names: &[&str], duration_ns| Window {
            machines: names.iter().map(|name| machine(name)).collect(),
            unavailability: Unavailability { start_ns: 1, duration_ns },
        };
        assert_eq!(check_schedule(&[]), Ok(()));
        assert_eq!(check_schedule(&[window(&["a", "b"], Some(0)), window(&["c"], None)]), Ok(()));
        assert_eq!(check_schedule(&[window(&[], None)]), Err(InvalidSchedule::Empty));
        let twice = check_schedule(&[window(&["a"], None), window(&["A"], None)]);
        assert_eq!(twice, Err(InvalidSchedule::Duplicate(machine("a"))));
        let negative = check_schedule(&[window(&["a"], Some(-1))]);
        assert_eq!(negative, Err(InvalidSchedule::Negative(-1)));
        assert_eq!(check_machines(&[]), Err(InvalidSchedule::Empty));
    }
}
