//! Opens the TCP connections to masters and agents, so that a failover depends neither on a name
//! server nor on each address of a name. Addresses are `host:port`, and all share one cache.
//!
//! A caller with a connect timeout awaits [`resolve`] before it starts that timeout. A process
//! calls [`prefetch`] for the names that it would need in a failover.
//!
//! - `cache.rs`: the last good addresses of each name, and the lookups that refresh them
//! - `listener.rs`: the other side, on both IP versions
//! - `race.rs`: staggered attempts at all addresses of a name

mod cache;
mod listener;
mod race;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::net::TcpStream;

use self::cache::Cache;
pub use self::listener::{accept, listen};
use crate::host;

/// The age at which a name is looked up again when it is used.
const REFRESH_AGE: Duration = Duration::from_secs(10);
/// The same for a new connection, which is often needed because its peer has moved.
const RECONNECT_AGE: Duration = Duration::from_secs(1);
/// Holds the agents of the largest supported cluster.
const NAMES_MAX: usize = 100_000;

static CACHE: LazyLock<Arc<Cache>> =
    LazyLock::new(|| Cache::new(NAMES_MAX, |name| Ok((name, 0).to_socket_addrs()?.collect())));

/// Connects with `TCP_NODELAY` to the first address that answers. It has no timeout, and dropping
/// the future does not cancel a lookup.
///
/// # Errors
/// Fails if the name has never been resolved, or if no address accepts the connection.
pub async fn tcp(address: &str) -> io::Result<TcpStream> {
    let found = addresses(address, RECONNECT_AGE).await?;
    let stream = match found[..] {
        [only] => TcpStream::connect(only).await?,
        _ => Box::pin(race::connect(&CACHE, host(address), &found, TcpStream::connect)).await?.1,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns the address that [`tcp`] would use, for a library that opens its own sockets. If the
/// name has several, this costs a connection.
///
/// # Errors
/// See [`tcp`].
pub async fn choose(address: &str) -> io::Result<SocketAddr> {
    let found = addresses(address, RECONNECT_AGE).await?;
    match found[..] {
        [only] => Ok(only),
        _ => Ok(race::connect(&CACHE, host(address), &found, TcpStream::connect).await?.0),
    }
}

/// Returns all addresses, the last good one first. Only a name's first lookup is awaited in full.
///
/// # Errors
/// Fails if the name has never been resolved.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    addresses(address, REFRESH_AGE).await
}

/// Looks up a name without a port. If that fails or takes `limit`, returns the last good addresses.
///
/// # Errors
/// Fails if the name has never been resolved.
pub async fn resolve_again(name: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    CACHE.resolve_again(name, limit).await
}

/// Starts a lookup in the background, unless there is a recent one.
pub fn prefetch(address: &str) {
    if host(address).parse::<IpAddr>().is_err() {
        CACHE.refresh(host(address), REFRESH_AGE);
    }
}

/// Returns the cached addresses of a name, for [`restore`] in a later process.
#[must_use]
pub fn cached(address: &str) -> Vec<IpAddr> {
    CACHE.addresses(host(address)).unwrap_or_default().iter().map(SocketAddr::ip).collect()
}

/// Returns the cached addresses of a name that several hosts share, the last good one first. A name
/// with one address of each IP version counts as one host, and has none.
#[must_use]
pub fn shared(address: &str) -> Vec<IpAddr> {
    if host(address).parse::<IpAddr>().is_ok() {
        return Vec::new();
    }
    let all = cached(address);
    let v4 = all.iter().filter(|ip| ip.is_ipv4()).count();
    if v4.max(all.len() - v4) > 1 { all } else { Vec::new() }
}

/// Makes new connections try this address of a name first.
pub fn prefer(address: &str, ip: IpAddr) {
    CACHE.set_good(host(address), Some(ip));
}

/// Provides addresses for the case that a name's first lookup is slow or fails. They may be long
/// outdated, so the caller must verify its peer.
pub fn restore(address: &str, saved: &[IpAddr]) {
    CACHE.restore(host(address), saved.iter().map(|ip| SocketAddr::new(*ip, 0)).collect());
}

/// Returns whether a name has other addresses than those that [`resolve`] returned. If they came
/// from [`restore`], this waits for the lookup.
pub async fn has_moved(address: &str, tried: &[SocketAddr]) -> bool {
    CACHE.first_lookup(host(address)).await;
    cached(address).iter().any(|ip| tried.iter().all(|old| old.ip() != *ip))
}

async fn addresses(address: &str, age_max: Duration) -> io::Result<Vec<SocketAddr>> {
    let Some(port) = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()) else {
        let message = format!("'{address}': expected host:port");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    };
    if let Ok(ip) = host(address).parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut found = Box::pin(CACHE.resolve(host(address), age_max)).await?;
    found.iter_mut().for_each(|it| it.set_port(port));
    Ok(found)
}
