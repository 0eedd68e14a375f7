//! A virtual network for a cluster on one machine. Each process runs in its own network namespace
//! with its usual addresses, and each pair is joined by a proxied link that can be cut, delayed or
//! made one-way. An nftables filter can drop packets to a port.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::namespace::{self, Namespace};
use crate::cluster::proxy::{LinkState, NetnsHandle, Upstream};
use crate::cluster::{Cluster, Member, proxy};

/// One end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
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
pub struct Network {
    hosts: BTreeMap<Member, (Namespace, NetnsHandle)>,
    /// Link states by (caller, callee).
    link_states: BTreeMap<(Endpoint, Endpoint), watch::Sender<LinkState>>,
    proxies: JoinSet<()>,
    has_filter: bool,
}

impl Network {
    /// Creates the namespaces and links. No process of the cluster may be running.
    ///
    /// # Errors
    /// Fails if namespaces are unavailable or an address is in use.
    pub async fn create(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut hosts = BTreeMap::new();
        for member in cluster.members() {
            let namespace = Namespace::with_own_network()?;
            let handle = NetnsHandle::enter(&namespace)?;
            hosts.insert(member, (namespace, handle));
        }
        let (link_states, proxies) = (BTreeMap::new(), JoinSet::new());
        let mut network = Self { hosts, link_states, proxies, has_filter: false };
        network.has_filter = network.filter(NO_FILTER).is_ok();
        let ends = cluster.members().map(Endpoint::Process).chain([Endpoint::Outside]);
        for from in ends {
            for to in cluster.members().filter(|to| Endpoint::Process(*to) != from) {
                network.add_link(from, to, &reachable_addresses(cluster, from, to)).await?;
            }
        }
        Ok(network)
    }

    /// Lets the masters connect to an agent, whose port is otherwise closed to them.
    ///
    /// # Errors
    /// Fails if it is open already.
    pub async fn open_port(&mut self, cluster: &Cluster, agent: Member) -> anyhow::Result<()> {
        for master in cluster.members().filter(|it| matches!(it, Member::Master(_))) {
            self.add_link(Endpoint::Process(master), agent, &cluster.listen_addresses(agent))
                .await?;
        }
        Ok(())
    }

    async fn add_link(
        &mut self,
        from: Endpoint,
        to: Member,
        addresses: &[&str],
    ) -> anyhow::Result<()> {
        let state = watch::Sender::new(LinkState::Open);
        for address in addresses {
            let listener = match from {
                Endpoint::Outside => {
                    TcpListener::bind(address).await.with_context(|| (*address).to_owned())?
                }
                Endpoint::Process(member) => self.hosts[&member].1.listen(address).await?,
            };
            let route = Upstream::Namespaced(self.hosts[&to].1.clone(), (*address).to_owned());
            self.proxies.spawn(proxy::serve(listener, state.subscribe(), route));
        }
        self.link_states.insert((from, Endpoint::Process(to)), state);
        Ok(())
    }

    /// Returns the command prefix that runs a program in the namespace of `member`.
    #[must_use]
    pub fn wrapper(&self, member: Member) -> Vec<String> {
        self.hosts[&member].0.wrapper()
    }

    /// Sets the state of the link between two ends, as seen from `from`: with `CallerOnly` only its
    /// data passes, whichever end opened the connection.
    pub fn set(&self, from: Endpoint, to: Endpoint, state: LinkState) {
        for (route, state) in [((from, to), state), ((to, from), state.reversed())] {
            if let Some(sender) = self.link_states.get(&route) {
                sender.send_replace(state);
            }
        }
    }

    /// Restores all links. Unlike [`Self::heal`], this runs no program and takes no time.
    pub fn open_links(&self) {
        for state in self.link_states.values() {
            state.send_replace(LinkState::Open);
        }
    }

    /// Restores all links and removes the packet filter.
    ///
    /// # Errors
    /// Fails if the packet filter cannot be changed.
    pub fn heal(&self) -> anyhow::Result<()> {
        self.open_links();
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
        self.filter(&drop_rule(address, "")?)
    }

    /// Like [`Self::drop_packets_to`], but established connections keep working.
    pub(crate) async fn drop_new_connections_to(&self, address: &str) -> anyhow::Result<()> {
        self.filter_at_once(&drop_rule(address, "tcp flags syn")?).await
    }

    /// Removes the packet filter without blocking the caller's task.
    pub(crate) async fn open_ports(&self) -> anyhow::Result<()> {
        self.filter_at_once(NO_FILTER).await
    }

    /// Changes all namespaces concurrently, for a caller that measures time.
    async fn filter_at_once(&self, rules: &str) -> anyhow::Result<()> {
        let mut changes = JoinSet::new();
        for (namespace, _) in self.hosts.values() {
            let command = namespace.command(NFT, &[rules]);
            changes.spawn_blocking(move || namespace::run(command, NFT));
        }
        changes.join_all().await.into_iter().collect()
    }

    /// Like [`Self::drop_packets_to`], but only for the packets of one process.
    ///
    /// # Errors
    /// Fails if nftables is unavailable.
    pub fn drop_packets_between(&self, from: Member, address: &str) -> anyhow::Result<()> {
        self.hosts[&from].0.run(NFT, &[&drop_rule(address, "")?])?;
        Ok(())
    }

    fn filter(&self, rules: &str) -> anyhow::Result<()> {
        for (namespace, _) in self.hosts.values() {
            namespace.run(NFT, &[rules])?;
        }
        Ok(())
    }

    /// Closes all links and releases their addresses.
    pub async fn shutdown(mut self) {
        self.proxies.shutdown().await;
    }
}

/// Returns nftables rules that drop packets to the port of `address` if they match `condition`.
fn drop_rule(address: &str, condition: &str) -> anyhow::Result<String> {
    let port = address.rsplit(':').next().context("an address without a port")?;
    Ok(format!("{FILTER}; add rule inet drill arrives tcp dport {port} {condition} drop"))
}

/// Returns the addresses of `to` that `from` connects to.
fn reachable_addresses(cluster: &Cluster, from: Endpoint, to: Member) -> Vec<&str> {
    let listens = cluster.listen_addresses(to);
    match (from, to) {
        (Endpoint::Process(Member::Master(_)), Member::Master(_)) => listens,
        (Endpoint::Process(_), Member::Agent(_)) => Vec::new(),
        (Endpoint::Outside | Endpoint::Process(Member::Agent(_)), _) => listens[..1].to_vec(),
    }
}
