//! Two records that guard a restore: the clusters that a host has been in, and the masters that
//! must stay stopped.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use raft::WorkDir;

/// In `--issuer-dir`, which outlasts the work directory's disk and is passed on to new masters.
pub const CLUSTERS: &str = "clusters.json";
/// In the work directory, from a restore until the first start.
const LEFT_BEHIND: &str = "restored-without";
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the ids of the clusters that have used these keys.
#[must_use]
pub fn clusters(issuer_dir: &Path) -> Vec<String> {
    let text = fs::read(issuer_dir.join(CLUSTERS)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Adds a cluster, and returns the one before it. That one stays on record, because masters on
/// empty disks form a new cluster by themselves.
pub(crate) fn record_cluster(issuer_dir: &Path, id: &String) -> io::Result<Option<String>> {
    let mut all = clusters(issuer_dir);
    if !all.contains(id) {
        all.push(id.clone());
        durable::write(issuer_dir.join(CLUSTERS), serde_json::to_vec(&all)?, 0o600)?;
    }
    Ok(all.into_iter().take_while(|it| it != id).last())
}

/// Returns whether anything accepts connections at an address.
#[must_use]
pub fn is_listening(address: &str) -> bool {
    let mut addresses = address.to_socket_addrs().into_iter().flatten();
    addresses.any(|it| TcpStream::connect_timeout(&it, CONNECT_TIMEOUT).is_ok())
}

/// Returns the first address that accepts connections. All are tried at once, because each one of a
/// lost machine takes the whole timeout.
#[must_use]
pub fn first_listening(addresses: &[String]) -> Option<&String> {
    std::thread::scope(|scope| {
        let probes: Vec<_> = addresses.iter().map(|it| scope.spawn(|| is_listening(it))).collect();
        let results = probes.into_iter().map(|it| it.join().unwrap_or(false));
        addresses.iter().zip(results).find_map(|(it, is_open)| is_open.then_some(it))
    })
}

/// Stores the Raft addresses of the former masters, for the first start.
///
/// # Errors
/// Any I/O error.
pub fn record_left_behind(work_dir: &Path, peers: &[String]) -> io::Result<()> {
    durable::write(work_dir.join(LEFT_BEHIND), peers.join("\n"), 0o600)
}

/// Refuses the first start after a restore if a former master runs. An operator who has restored
/// every master by itself would otherwise get several clusters that compete for the agents.
pub(crate) fn check_left_behind(work_dir: &Path) -> io::Result<()> {
    let path = work_dir.join(LEFT_BEHIND);
    if !path.exists() {
        return Ok(());
    }
    let peers = fs::read_to_string(&path)?;
    let Some(peer) = peers.lines().find(|it| is_listening(it)) else {
        return durable::remove_file(path);
    };
    // The service manager keeps trying, and would succeed while the other master restarts.
    WorkDir(work_dir).block().map_err(io::Error::other)?;
    Err(io::Error::other(format!(
        "this master was restored as the only one, but another runs at {peer}. If that one serves \
         the restored cluster, add this host with `holdfast join`. Otherwise stop all masters, \
         and restore only one"
    )))
}
