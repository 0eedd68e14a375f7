//! A virtual network for a cluster on one machine. Each process runs in its own network namespace
//! with its usual addresses, and each pair is joined by a proxied link that can be cut, delayed or
//! made one-way. An nftables filter can drop packets to a port.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::namespace::Namespace;
use crate::cluster::proxy::{Door, Line, Way};
use crate::cluster::{Cluster, Member, proxy};

/// One end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// The host's own namespace, with the drill and any other clients.
    Outside,
    /// A process of the cluster.
    Process(Member),
}

/// Program that sets the kernel's packet filter.
const NFT: &str = "nft";

/// The nftables rules that create the filter chain, and that remove it even if it is absent.
const FILTER: &str = "add table inet drill; \
    add chain inet drill arrives { type filter hook input priority 0 ; }";
const NO_FILTER: &str = "add table inet drill; delete table inet drill";

/// The virtual network; dropping it closes all links.
#[derive(Debug)]
pub struct Web {
    hosts: BTreeMap<Member, (Namespace, Door)>,
    /// Link states by (caller, callee).
    lines: BTreeMap<(End, End), watch::Sender<Line>>,
    links: JoinSet<()>,
    has_filter: bool,
}

impl Web {
    /// Creates the namespaces and links. No process of the cluster may be running.
    ///
    /// # Errors
    /// Fails if namespaces are unavailable or an address is in use.
    pub async fn lay(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut hosts = BTreeMap::new();
        for member in cluster.members() {
            let namespace = Namespace::with_own_network()?;
            let door = Door::into(&namespace)?;
            hosts.insert(member, (namespace, door));
        }
        let (lines, links) = (BTreeMap::new(), JoinSet::new());
        let mut web = Self { hosts, lines, links, has_filter: false };
        web.has_filter = web.filter(NO_FILTER).is_ok();
        let ends = cluster.members().map(End::Process).chain([End::Outside]);
        for from in ends {
            for to in cluster.members().filter(|to| End::Process(*to) != from) {
                web.lay_line(from, to, &called(cluster, from, to)).await?;
            }
        }
        Ok(web)
    }

    async fn lay_line(&mut self, from: End, to: Member, called: &[&str]) -> anyhow::Result<()> {
        let line = watch::Sender::new(Line::Open);
        for address in called {
            let listener = match from {
                End::Outside => {
                    TcpListener::bind(address).await.with_context(|| (*address).to_owned())?
                }
                End::Process(member) => self.hosts[&member].1.listen(address).await?,
            };
            let way = Way::Behind(self.hosts[&to].1.clone(), (*address).to_owned());
            self.links.spawn(proxy::serve(listener, line.subscribe(), way));
        }
        self.lines.insert((from, End::Process(to)), line);
        Ok(())
    }

    /// Returns the command prefix that runs a program in the namespace of `member`.
    #[must_use]
    pub fn wrapper(&self, member: Member) -> Vec<String> {
        self.hosts[&member].0.wrapper()
    }

    /// Sets the state of the link between two ends, as seen from `from`: with `CallerOnly` only its
    /// data passes, whichever end opened the connection.
    pub fn set(&self, from: End, to: End, line: Line) {
        for (way, line) in [((from, to), line), ((to, from), line.seen_from_the_other_side())] {
            if let Some(known) = self.lines.get(&way) {
                known.send_replace(line);
            }
        }
    }

    /// Restores all links and removes the packet filter.
    ///
    /// # Errors
    /// Fails if the packet filter cannot be changed.
    pub fn heal(&self) -> anyhow::Result<()> {
        for line in self.lines.values() {
            line.send_replace(Line::Open);
        }
        if self.has_filter { self.filter(NO_FILTER) } else { Ok(()) }
    }

    /// Whether this machine can drop packets.
    #[must_use]
    pub fn has_filter(&self) -> bool {
        self.has_filter
    }

    /// Silently drops all packets to the port of `address`, in every namespace.
    ///
    /// # Errors
    /// Fails if nftables is unavailable.
    pub fn drop_packets_to(&self, address: &str) -> anyhow::Result<()> {
        let port = address.rsplit(':').next().context("an address without a port")?;
        self.filter(&format!("{FILTER}; add rule inet drill arrives tcp dport {port} drop"))
    }

    fn filter(&self, rules: &str) -> anyhow::Result<()> {
        for (namespace, _) in self.hosts.values() {
            namespace.run(NFT, &[rules])?;
        }
        Ok(())
    }

    /// Closes all links and releases their addresses.
    pub async fn end(mut self) {
        self.links.shutdown().await;
    }
}

/// Returns the addresses of `to` that `from` connects to.
fn called(cluster: &Cluster, from: End, to: Member) -> Vec<&str> {
    let listens = cluster.listens(to);
    match (from, to) {
        (End::Process(Member::Master(_)), Member::Master(_)) => listens,
        (End::Process(_), Member::Agent(_)) => Vec::new(),
        (End::Outside | End::Process(Member::Agent(_)), _) => listens[..1].to_vec(),
    }
}
