//! Resolves a master's advertised host name, because some clients use only the IP address.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;

use crate::config::Address;

/// The longest wait for a name's first lookup, which continues afterwards.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// Resolves an address, preferring IPv4, which all clients support.
pub(crate) async fn ip(address: &Address) -> Option<IpAddr> {
    if let Some(ip) = address.ipv4() {
        return Some(ip.into());
    }
    let address = address.to_string();
    let found = timeout(LOOKUP_TIME_MAX, tls::connect::resolve(&address)).await.ok()?.ok()?;
    found.iter().find(|it| it.is_ipv4()).or(found.first()).map(SocketAddr::ip)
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
