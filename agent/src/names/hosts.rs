//! Resolves the host names that agents advertise. A CNAME would not do, because such a name may
//! exist only in `/etc/hosts` or under a search domain.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::net::lookup_host;
use tokio::time::sleep;
use tracing::debug;

use super::forward::connect_udp;
use crate::config::Address;

/// Maximum number of simultaneous lookups, each of which takes a thread.
const LOOKUPS_MAX: usize = 16;

/// Returns the hosts that could be resolved within `limit`.
pub(super) async fn resolve(
    names: BTreeSet<String>,
    masters: &[Address],
    limit: Duration,
) -> Vec<(String, Vec<IpAddr>)> {
    let lookups = stream::iter(names).map(|name| resolve_one(name, masters));
    let found = lookups.buffer_unordered(LOOKUPS_MAX).take_until(sleep(limit));
    found.filter_map(std::future::ready).collect().await
}

async fn resolve_one(name: String, masters: &[Address]) -> Option<(String, Vec<IpAddr>)> {
    let found: BTreeSet<IpAddr> = lookup(&name, 0).await.iter().map(SocketAddr::ip).collect();
    let (local, mut addresses): (Vec<_>, Vec<_>) = found.into_iter().partition(IpAddr::is_loopback);
    // Many distributions resolve a machine's own name to a loopback address, which is of no use to
    // outside clients or to a server that binds to its name.
    if addresses.is_empty() && !local.is_empty() {
        addresses = own_address(masters).await.map_or(local, |address| vec![address]);
    }
    (!addresses.is_empty()).then_some((name, addresses))
}

async fn lookup(host: &str, port: u16) -> Vec<SocketAddr> {
    let found = lookup_host((host, port)).await;
    let found = found.inspect_err(|error| debug!(host, %error, "cannot resolve a host"));
    // A DNS record cannot carry the interface of a link-local address.
    let is_scoped = |it: &SocketAddr| matches!(it, SocketAddr::V6(it) if it.scope_id() != 0);
    found.into_iter().flatten().filter(|it| !is_scoped(it)).collect()
}

/// Returns the address from which this host reaches a remote master. Sends no packet.
async fn own_address(masters: &[Address]) -> Option<IpAddr> {
    for master in masters {
        for address in lookup(&master.host, master.port).await {
            let own = connect_udp(address).await.and_then(|socket| socket.local_addr());
            if let Some(own) = own.ok().filter(|it| !it.ip().is_loopback()) {
                return Some(own.ip());
            }
        }
    }
    None
}
