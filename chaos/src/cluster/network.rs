//! A network for a whole cluster on one machine: each process gets a host of its own, with every
//! address as before, and every pair of them a line that can be cut, slowed down or made one-way. A
//! packet filter can drop what is sent to a port, as a firewall would. Must not know what is
//! drilled. Next: `record.rs`.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::namespace::Namespace;
use crate::cluster::proxy::{Door, Line, Way};
use crate::cluster::{Cluster, Member, proxy};

/// One end of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// Where this process is, and whoever else calls the cluster.
    Outside,
    /// A process of the cluster.
    Process(Member),
}

/// Program that sets the kernel's packet filter.
const NFT: &str = "nft";

/// What drops packets, in every host; and its end, also where it never was.
const FILTER: &str = "add table inet drill; \
    add chain inet drill arrives { type filter hook input priority 0 ; }";
const NO_FILTER: &str = "add table inet drill; delete table inet drill";

/// The network. It ends with this value.
#[derive(Debug)]
pub struct Web {
    hosts: BTreeMap<Member, (Namespace, Door)>,
    /// By who calls, and who is called.
    lines: BTreeMap<(End, End), watch::Sender<Line>>,
    links: JoinSet<()>,
    has_filter: bool,
}

impl Web {
    /// Lays the lines between the processes of a cluster, none of which may run yet.
    ///
    /// # Errors
    /// When this machine gives no namespaces, or an address is taken.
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

    /// Words before a command that let it run on the host of `member`.
    #[must_use]
    pub fn wrapper(&self, member: Member) -> Vec<String> {
        self.hosts[&member].0.wrapper()
    }

    /// Changes what passes between two ends, seen from the first: with [`Line::CallerOnly`] only
    /// what it says is heard, whoever called.
    pub fn set(&self, from: End, to: End, line: Line) {
        for (way, line) in [((from, to), line), ((to, from), line.seen_from_the_other_side())] {
            if let Some(known) = self.lines.get(&way) {
                known.send_replace(line);
            }
        }
    }

    /// Opens every line and drops nothing any more.
    ///
    /// # Errors
    /// When the packet filter cannot be changed.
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

    /// Drops all packets to a port, on every host: those who sent them are told nothing.
    ///
    /// # Errors
    /// When there is no packet filter on this machine.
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

    /// Ends all lines, and gives their addresses back.
    pub async fn end(mut self) {
        self.links.shutdown().await;
    }
}

/// The addresses of a process that another end calls.
fn called(cluster: &Cluster, from: End, to: Member) -> Vec<&str> {
    let listens = cluster.listens(to);
    match (from, to) {
        (End::Process(Member::Master(_)), Member::Master(_)) => listens,
        (End::Process(_), Member::Agent(_)) => Vec::new(),
        (End::Outside | End::Process(Member::Agent(_)), _) => listens[..1].to_vec(),
    }
}
