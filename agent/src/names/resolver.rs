//! The addresses at which tasks resolve names, and the configuration files that point at them.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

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

    pub(super) fn forwarder(&self) -> Arc<Forwarder> {
        Arc::new(Forwarder::new(self.upstreams.clone()))
    }

    /// Returns a task's `resolv.conf`, given the host's file and name. `domains` are searched after
    /// those of the host, whose short names thus keep their meaning.
    pub(crate) fn resolv_conf(&self, [of_host, hostname]: [&str; 2], domains: &[String]) -> String {
        let mut lines =
            Vec::from([self.primary, self.standby].map(|it| format!("nameserver {}\n", it.ip())));
        for mut words in of_host.lines().map(words) {
            if let Some(key @ ("options" | "sortlist")) = words.next() {
                // These two concern the host's servers, which the forwarder tries in turn.
                let kept = words.filter(|it| *it != "rotate" && !it.starts_with("timeout:"));
                lines.extend(kept.map(|word| format!("{key} {word}\n")));
            }
        }
        let mut search = search_list(of_host, hostname);
        for domain in domains {
            search.extend((!search.contains(&domain.as_str())).then_some(domain.as_str()));
        }
        lines.extend(search.first().map(|_| format!("search {}\n", search.join(" "))));
        lines.concat()
    }
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split_whitespace().take_while(|it| !it.starts_with(['#', ';']))
}

/// Returns the search domains of a `resolv.conf`. Without any, the C library takes the hostname's.
fn search_list<'a>(text: &'a str, hostname: &'a str) -> Vec<&'a str> {
    let mut lists = text.lines().map(words).filter_map(|mut words| {
        matches!(words.next(), Some("search" | "domain")).then(|| words.collect())
    });
    lists.next_back().unwrap_or_else(|| Vec::from_iter(hostname.split_once('.').map(|it| it.1)))
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns whether the host's resolver appends this domain to names.
pub(super) fn is_searched(domain: &str) -> bool {
    let (file, hostname) = (host_file("resolv.conf"), host_name());
    search_list(&file, &hostname)
        .iter()
        .any(|it| it.trim_end_matches('.').eq_ignore_ascii_case(domain))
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
