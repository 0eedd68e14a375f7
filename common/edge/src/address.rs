//! The `host:port` form used in flags and in addresses advertised to clients.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use thiserror::Error;

/// An unresolved `host:port` address. [`FromStr`] requires a port other than zero, and brackets
/// around an IPv6 address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A host name or IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// The reason why a string is not a valid [`Address`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidAddress {
    /// There is no colon before a port.
    #[error("expected host:port")]
    NoPort,
    /// The host is empty or contains invalid characters.
    #[error("expected a host name or an IP address before the port")]
    Host,
    /// The part after the colon is not a port.
    #[error("expected a port from 1 to 65535")]
    Port,
}

impl Address {
    /// Parses an address as agents do. Unlike [`FromStr`], it accepts port 0 (any free port),
    /// surrounding whitespace and an IPv6 address without brackets.
    #[must_use]
    pub fn parse_lenient(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() || host.contains(|c: char| c.is_whitespace() || "/,@".contains(c)) {
            return None;
        }
        Some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }
    /// Returns the host, without the brackets of an IPv6 address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }
    /// Returns the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
    /// Returns whether the host means all interfaces, which clients cannot connect to.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }
    /// Returns the same host with another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        Self { host: self.host.clone(), port }
    }
    /// Returns the IPv4 address of a literal or of `localhost`, without a DNS lookup.
    #[must_use]
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        if self.host == "localhost" { Some(Ipv4Addr::LOCALHOST) } else { self.host.parse().ok() }
    }
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress::NoPort)?;
        let port = port.parse().map_err(|_| InvalidAddress::Port)?;
        if port == 0 {
            return Err(InvalidAddress::Port);
        }
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let is_clean = |host: &str| {
            !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "[]/@".contains(c))
        };
        match bracketed {
            Some(inner) if inner.parse::<std::net::Ipv6Addr>().is_ok() => {
                Ok(Self { host: inner.to_owned(), port })
            }
            None if is_clean(host) && !host.contains(':') => {
                Ok(Self { host: host.to_owned(), port })
            }
            _ => Err(InvalidAddress::Host),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_addresses() {
        for text in ["127.0.0.1:5050", "master-1.example:1", "[::1]:65535", "localhost:80"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        for (text, reason) in [
            ("", InvalidAddress::NoPort),
            ("host", InvalidAddress::NoPort),
            (":5050", InvalidAddress::Host),
            ("::1:5050", InvalidAddress::Host),
            ("a b:1", InvalidAddress::Host),
            ("http://x:1", InvalidAddress::Host),
            ("host:", InvalidAddress::Port),
            ("host:0", InvalidAddress::Port),
            ("host:65536", InvalidAddress::Port),
        ] {
            assert_eq!(text.parse::<Address>(), Err(reason), "{text}");
        }
        assert!("0.0.0.0:1".parse::<Address>().unwrap().is_wildcard());
        assert!("[::]:1".parse::<Address>().unwrap().is_wildcard());
        assert!(!"127.0.0.1:1".parse::<Address>().unwrap().is_wildcard());
    }

    #[test]
    fn lenient_parsing() {
        for (text, expected) in [("h:0", "h:0"), (" [::1]:1 ", "[::1]:1"), ("::1:1", "[::1]:1")] {
            assert_eq!(Address::parse_lenient(text).unwrap().to_string(), expected);
        }
        for text in ["", "h", "h:", ":1", "h:70000", "a b:1", "a,b:1", "http://h:1"] {
            assert_eq!(Address::parse_lenient(text), None, "{text}");
        }
    }
}
