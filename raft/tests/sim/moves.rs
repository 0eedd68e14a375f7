//! Moves and copies work directories between hosts. Node N starts on host N.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use raft::adapter::env::TaskExecutor;
use raft::adapter::runtime::SeedGuard;
use raft::{Environment, Leadership, Node, NodeConfig};
use raft_test_support::disk::SimDisk;
use raft_test_support::network::SimNetwork;
use raft_test_support::recorder::Recorder;
use raft_test_support::register::put;
use resources::types::id::MasterId;
use tokio::runtime::Handle;

use crate::checks::{self, Acknowledged, Nodes, Running};
use crate::machine::{self, address};
use crate::world::name;

/// The other nodes in a node's configuration.
#[derive(Debug, Clone, Copy)]
enum Others<'a> {
    /// The hosts of all nodes, in the order of their ids.
    Peers(&'a [u64]),
    /// Some hosts, as on a node that has joined.
    Seeds(&'a [u64]),
}
use Others::{Peers, Seeds};

const FIRST: Others<'_> = Peers(&[1, 2, 3]);

/// Six hosts. All maps are by host.
struct Site {
    sim: turmoil::Sim<'static>,
    installed: Arc<Mutex<BTreeMap<u64, (NodeConfig, SimDisk)>>>,
    nodes: Arc<Mutex<Nodes>>,
    fatal: Recorder,
    acknowledged: Vec<Acknowledged>,
    _seeded: SeedGuard,
}

impl Site {
    fn new(seed: u64, size: usize) -> Self {
        let mut site = Self {
            _seeded: SeedGuard::new(seed),
            sim: turmoil::Builder::new()
                .rng_seed(seed)
                .simulation_duration(Duration::from_secs(600))
                .tick_duration(Duration::from_millis(5))
                .tcp_capacity(1 << 16)
                .max_message_latency(Duration::from_millis(10))
                .build(),
            installed: Arc::default(),
            nodes: Arc::default(),
            fatal: Recorder::default(),
            acknowledged: Vec::new(),
        };
        (1..=6).for_each(|host| site.add_host(host));
        let hosts: Vec<u64> = (1..).take(size).collect();
        hosts.iter().for_each(|id| site.start(*id, *id, SimDisk::default(), Peers(&hosts)));
        site.expect_members_at(&hosts);
        site
    }

    fn add_host(&mut self, host: u64) {
        let shared = (self.installed.clone(), self.nodes.clone(), self.fatal.clone());
        self.sim.host(name(host), move || {
            let (installed, nodes, fatal) = shared.clone();
            async move {
                let installed = installed.lock().get(&host).cloned();
                if let Some((config, disk)) = installed {
                    let environment = Environment {
                        network: Arc::new(SimNetwork { refused_addresses: Arc::default() }),
                        disk: Arc::new(disk),
                        executor: Arc::new(TaskExecutor),
                        fatal: Arc::new(fatal.clone()),
                    };
                    let runtime = Handle::current();
                    match Node::start_in(config, environment).await {
                        Ok(node) => drop(nodes.lock().insert(host, Running { node, runtime })),
                        Err(error) => fatal.record(error.to_string()),
                    }
                }
                std::future::pending().await
            }
        });
    }

    fn start(&mut self, id: u64, host: u64, disk: SimDisk, others: Others<'_>) {
        let mut config = NodeConfig { id: MasterId(id), ..machine::config(host, 0) };
        let (Peers(hosts) | Seeds(hosts)) = others;
        let addresses = hosts.iter().copied().map(address);
        match others {
            Peers(_) => config.peers = (1..).map(MasterId).zip(addresses).collect(),
            Seeds(_) => config.addresses.seeds = addresses.collect(),
        }
        self.installed.lock().insert(host, (config, disk));
        self.sim.bounce(name(host));
    }

    fn copy(&self, host: u64) -> SimDisk {
        self.installed.lock()[&host].1.copy()
    }

    fn stop(&mut self, host: u64) -> SimDisk {
        let disk = self.copy(host);
        self.installed.lock().remove(&host);
        self.sim.bounce(name(host));
        self.nodes.lock().remove(&host);
        disk
    }

    #[track_caller]
    fn until<T>(&mut self, mut find: impl FnMut(&Self) -> Option<T>) -> T {
        let end = self.sim.elapsed() + Duration::from_secs(30);
        loop {
            if let Some(found) = find(self) {
                return found;
            }
            assert!(self.sim.elapsed() < end, "not reached; {:?}", self.fatal.errors());
            self.sim.step().unwrap();
        }
    }

    fn run_on<F>(&mut self, host: u64, call: impl FnOnce(Running) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let node = self.nodes.lock()[&host].clone();
        let mut task = node.runtime.clone().spawn(call(node));
        self.until(|_| (&mut task).now_or_never()).unwrap()
    }

    /// Waits until all running nodes list these hosts, then checks the old writes and adds one.
    #[track_caller]
    fn expect_members_at(&mut self, hosts: &[u64]) {
        let addresses: Vec<String> = hosts.iter().copied().map(address).collect();
        let agrees = |node: &Running| node.membership().iter().map(|it| &it.address).eq(&addresses);
        let leads = |node: &Running| matches!(node.status().leadership, Leadership::Leading { .. });
        let leader = self.until(|site| {
            let nodes = site.nodes.lock();
            let is_done = nodes.len() == site.installed.lock().len()
                && nodes.values().all(agrees)
                && checks::is_converged(&nodes);
            nodes.iter().find(|(_, node)| is_done && leads(node)).map(|(host, _)| *host)
        });
        checks::check_durability(&self.acknowledged, &self.nodes.lock()).unwrap();
        let key = self.acknowledged.len() as u64;
        let written = self.run_on(leader, |node| async move { node.propose(put(key, key)).await });
        self.acknowledged.push(Acknowledged { key, value: key, index: written.unwrap().index });
    }

    fn expect_duplicate(&mut self, count: usize, at: u64) {
        let error = self.until(|site| site.fatal.errors().get(count - 1).cloned());
        assert!(error.contains(&format!("already runs at {}", address(at))), "{error}");
    }
}

#[test]
fn members_keep_their_data_at_new_addresses() {
    let cases: [(&[u64], Others<'_>); 8] = [
        (&[4], Peers(&[4])),
        (&[4], Seeds(&[])),
        (&[4, 2, 3], FIRST),
        (&[4, 5, 3], FIRST),
        (&[4, 5, 6], Peers(&[4, 5, 6])),
        (&[4, 5, 6], Seeds(&[4])),
        (&[2, 1, 3], Peers(&[2, 1, 3])),
        (&[2, 3, 1], Seeds(&[])),
    ];
    for ((hosts, others), seed) in cases.into_iter().zip(900..) {
        println!("{hosts:?} with {others:?}");
        let mut site = Site::new(seed, hosts.len());
        let moves = (1..).zip(hosts.iter().copied()).filter(|(id, host)| id != host);
        let moves: Vec<_> = moves.map(|(id, host)| (id, host, site.stop(id))).collect();
        moves.into_iter().for_each(|(id, host, disk)| site.start(id, host, disk, others));
        site.expect_members_at(hosts);
        assert_eq!(site.fatal.errors(), [""; 0]);
    }
}

#[test]
fn stale_peers_move_nobody_back() {
    let mut site = Site::new(910, 3);
    let [one, two, three] = [1, 2, 3].map(|host| site.stop(host));
    site.start(1, 4, one, Peers(&[4, 5, 3]));
    site.start(2, 5, two, FIRST);
    site.expect_members_at(&[4, 5, 3]);
    let one = site.stop(4);
    site.start(3, 3, three, FIRST);
    site.expect_members_at(&[4, 5, 3]);
    site.start(1, 4, one, FIRST);
    site.expect_members_at(&[4, 5, 3]);
}

#[test]
fn a_copy_does_not_start_beside_its_original_or_after_it() {
    let mut site = Site::new(911, 1);
    site.start(1, 4, site.copy(1), Peers(&[4]));
    site.expect_duplicate(1, 1);
    site.stop(1);
    site.sim.bounce(name(4));
    site.expect_duplicate(2, 1);
    assert!(site.nodes.lock().is_empty());
}

#[test]
fn members_refuse_a_copy_that_cannot_reach_its_original() {
    let mut site = Site::new(912, 3);
    site.sim.partition(name(1), name(4));
    site.start(1, 4, site.copy(1), Peers(&[4, 2, 3]));
    let end = site.sim.elapsed() + Duration::from_secs(8);
    site.until(|site| (site.sim.elapsed() > end).then_some(()));
    let two = site.nodes.lock()[&2].clone();
    two.serve_member_calls(Arc::new(|request| Box::pin(async { Ok(request) })));
    let call = |node: Running| async move { node.call_member(MasterId(2), vec![7]).await };
    assert_eq!(site.run_on(1, call), Ok(vec![7]));
    assert!(site.run_on(4, call).unwrap_err().contains("not verified"));
    assert_eq!(two.peer_advertise(MasterId(1)).unwrap(), "n1:5050");
    site.stop(4);
    site.expect_members_at(&[1, 2, 3]);
}

#[test]
fn the_directory_that_a_move_left_behind_is_dismissed() {
    let mut site = Site::new(913, 3);
    let disk = site.stop(1);
    site.start(1, 4, disk.copy(), FIRST);
    site.expect_members_at(&[4, 2, 3]);
    site.start(1, 1, disk, FIRST);
    site.expect_duplicate(1, 4);
    site.stop(1);
    site.expect_members_at(&[4, 2, 3]);
}
