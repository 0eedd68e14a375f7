//! Resolves the host names that agents advertise. A CNAME would not do, because such a name may
//! exist only in `/etc/hosts` or under a search domain.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::forward::connect_udp;
use crate::config::Address;

/// Maximum number of simultaneous lookups, each of which takes a thread.
const LOOKUPS_MAX: usize = 16;
/// How long a launch or a `members` command waits for a name server.
const LAUNCH_WAIT: Duration = Duration::from_secs(2);

/// Finds the IP addresses that tasks get in their variables.
#[derive(Debug)]
pub(crate) struct HostAddresses {
    masters: Vec<Address>,
}

impl HostAddresses {
    pub(crate) fn new(masters: &[Address]) -> Arc<Self> {
        Arc::new(Self { masters: masters.to_vec() })
    }

    /// Returns the address at which other hosts reach an agent's host. Prefers IPv4.
    pub(crate) async fn of(&self, host: &str) -> Option<IpAddr> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Some(address);
        }
        let found = resolve_one(host.to_owned(), &self.masters, LAUNCH_WAIT).await;
        let address = found.and_then(|(_, addresses)| addresses.first().copied());
        if address.is_none() {
            warn!(host, "cannot resolve a host; a task does not get its IP address");
        }
        address
    }
}

/// Returns the hosts that could be resolved within `limit`.
pub(super) async fn resolve(
    names: BTreeSet<String>,
    masters: &[Address],
    limit: Duration,
) -> Vec<(String, Vec<IpAddr>)> {
    let lookups = stream::iter(names).map(|name| resolve_one(name, masters, limit));
    let found = lookups.buffer_unordered(LOOKUPS_MAX).take_until(sleep(limit));
    found.filter_map(std::future::ready).collect().await
}

async fn resolve_one(
    name: String,
    masters: &[Address],
    limit: Duration,
) -> Option<(String, Vec<IpAddr>)> {
    let found = tls::connect::resolve_again(&name, limit).await.ok()?;
    let found: BTreeSet<IpAddr> = found.into_iter().filter(is_unscoped).map(|it| it.ip()).collect();
    let (local, mut addresses): (Vec<_>, Vec<_>) = found.into_iter().partition(IpAddr::is_loopback);
    // Many distributions resolve a machine's own name to a loopback address, which is of no use to
    // outside clients or to a server that binds to its name.
    if addresses.is_empty() && !local.is_empty() {
        addresses = own_address(masters).await.map_or(local, |address| vec![address]);
    }
    (!addresses.is_empty()).then_some((name, addresses))
}

/// A DNS record cannot carry the interface of a link-local address.
fn is_unscoped(address: &SocketAddr) -> bool {
    !matches!(address, SocketAddr::V6(it) if it.scope_id() != 0)
}

/// Returns the address from which this host reaches a remote master. Sends no packet.
async fn own_address(masters: &[Address]) -> Option<IpAddr> {
    for master in masters {
        let found = timeout(LAUNCH_WAIT, tls::connect::resolve(&master.to_string())).await;
        let Ok(Ok(found)) = found else { continue };
        for address in found.into_iter().filter(is_unscoped) {
            let own = connect_udp(address).await.and_then(|socket| socket.local_addr());
            if let Some(own) = own.ok().filter(|it| !it.ip().is_loopback()) {
                return Some(own.ip());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_advertised_address_is_taken_as_it_is() {
        for (host, expected) in [("127.0.0.7", "127.0.0.7"), ("[::1]", "::1"), ("::1", "::1")] {
            assert_eq!(HostAddresses::new(&[]).of(host).await, expected.parse().ok());
        }
    }

    #[test]
    fn a_lookup_takes_no_thread_of_the_blocking_pool() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().max_blocking_threads(1).build().unwrap().block_on(async {
            let (_release, held) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || held.recv());
            let found = resolve(["localhost".to_owned()].into(), &[], LAUNCH_WAIT * 100).await;
            assert_eq!(found[0].1[0], IpAddr::from([127, 0, 0, 1]));
        });
    }
}
