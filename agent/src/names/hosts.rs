//! Resolves the host names that agents advertise. A CNAME would not do, because such a name may
//! exist only in `/etc/hosts` or under a search domain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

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
    /// The last answer for each host name, so at most one for each agent.
    known: Mutex<BTreeMap<String, IpAddr>>,
}

impl HostAddresses {
    pub(crate) fn new(masters: &[Address]) -> Arc<Self> {
        Arc::new(Self { masters: masters.to_vec(), known: Mutex::default() })
    }

    /// Returns the address at which other hosts reach an agent's host. Prefers IPv4.
    pub(crate) async fn of(self: &Arc<Self>, host: &str) -> Option<IpAddr> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return Some(address);
        }
        let (this, name) = (Arc::clone(self), host.to_owned());
        // The lookup outlasts the wait, so that a slow answer serves the next attempt.
        let lookup = tokio::spawn(async move {
            let (name, addresses) = resolve_one(name, &this.masters).await?;
            this.known.lock().insert(name, *addresses.first()?)
        });
        drop(timeout(LAUNCH_WAIT, lookup).await);
        let address = self.known.lock().get(host).copied();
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
    fn a_lookup_that_hangs_gives_the_last_answer() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().max_blocking_threads(1).build().unwrap().block_on(async {
            let (used, new) = (HostAddresses::new(&[]), HostAddresses::new(&[]));
            while used.of("localhost").await.is_none() {}
            let first = Some([127, 0, 0, 1].into());
            // This takes the only thread for lookups.
            let (_release, held) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || held.recv());
            assert_eq!(tokio::join!(used.of("localhost"), new.of("localhost")), (first, None));
        });
    }
}
