//! Resolves a master's advertised host name, because some clients use only the IP address.

use std::net::IpAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::config::Address;

/// Timeout of a DNS lookup.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// Resolves an address, preferring IPv4, which all clients support.
pub(crate) async fn ip(address: &Address) -> Option<IpAddr> {
    if let Some(ip) = address.ipv4() {
        return Some(ip.into());
    }
    let found = timeout(LOOKUP_TIME_MAX, lookup_host((address.host(), address.port()))).await;
    let found: Vec<IpAddr> = match found {
        Ok(Ok(found)) => found.map(|socket_address| socket_address.ip()).collect(),
        Ok(Err(_)) | Err(_) => {
            tracing::warn!(%address, "cannot resolve a master's host name");
            Vec::new()
        }
    };
    found.iter().find(|ip| ip.is_ipv4()).or(found.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_and_addresses() {
        for (address, expected) in [
            ("10.0.0.7:5050", Some("10.0.0.7")),
            ("localhost:5050", Some("127.0.0.1")),
            ("[::1]:5050", Some("::1")),
            ("nobody.invalid:5050", None),
        ] {
            let found = ip(&address.parse().unwrap()).await;
            assert_eq!(found, expected.map(|ip| ip.parse().unwrap()), "{address}");
        }
    }
}
