//! The addresses at which tasks resolve names, and the configuration files that point at them.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use resources::types::id::CheckpointId;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::forward::Forwarder;
use crate::config::dns::PORT;

/// The C library ignores further servers.
const SERVERS_MAX: usize = 3;

/// The DNS settings of an agent's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resolver {
    pub(super) primary: SocketAddr,
    pub(super) standby: SocketAddr,
    upstreams: Option<Vec<SocketAddr>>,
    pub(crate) work_dir: PathBuf,
}

impl Resolver {
    /// Derives addresses that outlast a restart and differ between the agents of one host. Running
    /// tasks depend on them, so the formula must not change.
    pub(super) fn new(
        work_dir: &Path,
        checkpoint_id: &CheckpointId,
        upstreams: Option<Vec<SocketAddr>>,
    ) -> Self {
        let hash = digest(&SHA256, format!("{checkpoint_id}:{}", work_dir.display()).as_bytes());
        let hash = hash.as_ref();
        let address = |last: u8| {
            SocketAddr::from(([127, 16 + hash[0] % 224, hash[1], (hash[2] & 0xfc) + last], PORT))
        };
        Self { primary: address(1), standby: address(2), upstreams, work_dir: work_dir.to_owned() }
    }

    pub(super) fn forwarder(&self) -> Forwarder {
        Forwarder::new(self.upstreams.clone())
    }

    /// Returns a task's `resolv.conf`, given that of the host. `hostnames` are the host's and the
    /// task's, if it has one.
    pub(crate) fn resolv_conf(&self, of_host: &str, hostnames: Option<[&str; 2]>) -> String {
        let mut lines =
            Vec::from([self.primary, self.standby].map(|it| format!("nameserver {}\n", it.ip())));
        let mut search = None;
        for line in of_host.lines() {
            let mut words = line.split_whitespace().take_while(|it| !it.starts_with(['#', ';']));
            match words.next() {
                Some("search" | "domain") => search = Some(words.collect::<Vec<_>>()),
                Some(key @ ("options" | "sortlist")) => {
                    // These two concern the host's servers, which the forwarder tries in turn.
                    let kept = words.filter(|it| *it != "rotate" && !it.starts_with("timeout:"));
                    lines.extend(kept.map(|word| format!("{key} {word}\n")));
                }
                Some(_) | None => {}
            }
        }
        if let Some(hostnames) = hostnames {
            // Without a list, the C library searches the domain of the hostname. The task's own
            // domain makes its short name resolve.
            let [of_host, own] = hostnames.map(|name| name.split_once('.').map(|(_, it)| it));
            search.get_or_insert_with(|| Vec::from_iter(of_host)).extend(own);
        }
        lines.extend(search.map(|domains| format!("search {}\n", domains.join(" "))));
        lines.concat()
    }
}

/// Reads a file in `/etc`. A missing one counts as empty.
pub(crate) fn host_file(name: &str) -> String {
    let bytes = fs::read(Path::new("/etc").join(name)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(super) fn host_servers() -> Vec<SocketAddr> {
    servers(&host_file("resolv.conf"))
}

/// Returns the servers of a `resolv.conf`, with the C library's default if it lists none.
pub(super) fn servers(text: &str) -> Vec<SocketAddr> {
    let listed = text.lines().filter_map(|line| {
        let word = line.strip_prefix("nameserver")?.split(['#', ';']).next()?;
        let word = word.split_whitespace().next()?;
        word.split('%').next()?.parse::<IpAddr>().ok()?;
        // This translates the interface of a link-local address, and makes no query.
        (word, PORT).to_socket_addrs().ok()?.next()
    });
    let listed: Vec<_> = listed.take(SERVERS_MAX).collect();
    if listed.is_empty() { vec![(Ipv4Addr::LOCALHOST, PORT).into()] } else { listed }
}

/// Returns a replacement for an `nsswitch.conf` that asks systemd-resolved directly, and so would
/// bypass the task's `resolv.conf`.
pub(crate) fn nsswitch_conf(of_host: &str) -> Option<String> {
    let line = of_host.lines().find(|line| line.trim_start().starts_with("hosts:"))?;
    let mut words: Vec<&str> = line.split_whitespace().collect();
    let at = words.iter().position(|word| *word == "resolve")?;
    if words[..at].contains(&"dns") {
        return None;
    }
    // systemd-resolved reads `/etc/hosts` first, and so must its replacement.
    words.insert(at, "files dns");
    Some(of_host.replace(line, &words.join(" ")))
}
