//! The IP address of a master whose name clients are told: some of them take the one and not the
//! other. Must not know who asks.

use std::net::IpAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::config::Address;

/// How long a name may be looked up.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// IPv4 first, which all clients can read.
pub(crate) async fn ip(address: &Address) -> Option<IpAddr> {
    if let Some(ip) = address.ipv4() {
        return Some(ip.into());
    }
    let found = timeout(LOOKUP_TIME_MAX, lookup_host((address.host(), address.port()))).await;
    let found: Vec<IpAddr> = match found {
        Ok(Ok(found)) => found.map(|place| place.ip()).collect(),
        Ok(Err(_)) | Err(_) => {
            tracing::warn!(%address, "the name of a master has no address here");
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
