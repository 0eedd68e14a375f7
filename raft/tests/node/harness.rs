//! Runs test clusters on loopback, with files in temporary directories. Each node has its own
//! runtime, so that it can be killed: its sockets close without a graceful shutdown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::adapter::env::{Disk, OsDisk, OsNetwork};
use raft::{Environment, FailoverCounts, Leadership, Limits, Node, NodeConfig, StartError, Status};
use raft_test_support::disk::SimDisk;
use raft_test_support::faulty::{Faults, FaultyNetwork};
use raft_test_support::recorder::Recorder;
use raft_test_support::register::{Register, put};
use raft_test_support::stall::{Gate, StallingDisk};
use resources::types::id::{MasterId, Term};
use tempfile::TempDir;
use test_support::ports::free_address;
use tokio::runtime::{Builder, Runtime};

/// A timeout far above what any test needs, so that only a bug triggers it.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Cluster {
    dirs: BTreeMap<u64, TempDir>,
    addresses: BTreeMap<MasterId, String>,
    limits: Limits,
    pub(crate) nodes: BTreeMap<u64, Node<Register>>,
    pub(crate) faults: BTreeMap<u64, Arc<Faults>>,
    runtimes: BTreeMap<u64, Runtime>,
    fatal: BTreeMap<u64, Recorder>,
    pub(crate) gates: BTreeMap<u64, Arc<Gate>>,
    /// The nodes that use a simulated disk instead of their directory.
    pub(crate) disks: BTreeMap<u64, SimDisk>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.gates.values().for_each(|gate| gate.open());
        // Dropping a runtime blocks, which is not allowed inside the test's runtime.
        let runtimes = std::mem::take(&mut self.runtimes);
        runtimes.into_values().for_each(Runtime::shutdown_background);
    }
}

/// Builds a single-threaded runtime, so that during a kill no task can react to the end of another.
fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

pub(crate) fn config(
    id: u64,
    dir: &TempDir,
    peers: &BTreeMap<MasterId, String>,
    limits: Limits,
) -> NodeConfig {
    NodeConfig {
        id: MasterId(id),
        peers: peers.clone(),
        listen: peers.get(&MasterId(id)).cloned().unwrap_or_else(free_address),
        addresses: raft::PeerAddresses::default(),
        work_dir: dir.path().join("raft"),
        advertise: format!("public{id}:5050"),
        heartbeat: NodeConfig::HEARTBEAT,
        // Longer than the default, so that a busy machine does not change leaders in a test.
        election_timeout: Duration::from_secs(1),
        limits,
    }
}

impl Cluster {
    /// Starts `size` nodes.
    pub(crate) async fn start(size: u64, limits: Limits) -> Self {
        let mut cluster = Self::new(size, limits);
        for id in 1..=size {
            cluster.start_node(id).await;
        }
        cluster
    }

    /// Creates a cluster without starting any node.
    pub(crate) fn new(size: u64, limits: Limits) -> Self {
        let addresses = (1..=size).map(|id| (MasterId(id), free_address())).collect();
        let dirs = (1..=size).map(|id| (id, tempfile::tempdir().unwrap())).collect();
        let faults = (1..=size).map(|id| (id, Arc::default())).collect();
        let (nodes, runtimes) = (BTreeMap::new(), BTreeMap::new());
        let (fatal, gates) = (BTreeMap::new(), BTreeMap::new());
        Self {
            dirs,
            addresses,
            limits,
            nodes,
            faults,
            runtimes,
            fatal,
            gates,
            disks: BTreeMap::new(),
        }
    }

    pub(crate) fn config(&self, id: u64) -> NodeConfig {
        config(id, &self.dirs[&id], &self.addresses, self.limits.clone())
    }

    /// Starts a node as soon as its previous run has released the file locks.
    pub(crate) async fn start_node(&mut self, id: u64) {
        let starting = async {
            loop {
                match self.try_start_node(id).await {
                    Err(StartError::InUse { .. }) => tokio::task::yield_now().await,
                    started => return started.unwrap(),
                }
            }
        };
        with_timeout("the release of the file locks", starting).await;
    }

    pub(crate) async fn try_start_node(&mut self, id: u64) -> Result<(), StartError> {
        self.try_start_with(self.config(id)).await
    }

    pub(crate) async fn try_start_with(&mut self, config: NodeConfig) -> Result<(), StartError> {
        let id = config.id.0;
        let (runtime, environment) = (runtime(), self.environment(id));
        let starting = runtime.spawn(Node::start_in(config, environment));
        let started = starting.await.unwrap();
        self.register_started(id, started, runtime)
    }

    /// Starts a joining node with its own address and directory.
    pub(crate) async fn join_node(&mut self, id: u64) {
        self.addresses.entry(MasterId(id)).or_insert_with(free_address);
        self.dirs.entry(id).or_insert_with(|| tempfile::tempdir().unwrap());
        self.faults.entry(id).or_default();
        let (runtime, environment) = (runtime(), self.environment(id));
        let starting = runtime.spawn(Node::join_in(self.config(id), environment));
        let started = starting.await.unwrap();
        self.register_started(id, started, runtime).unwrap();
    }

    /// Returns a node's peer address.
    pub(crate) fn address(&self, id: u64) -> &str {
        &self.addresses[&MasterId(id)]
    }

    /// Assigns a new address for the node's next start, and returns it.
    pub(crate) fn move_node(&mut self, id: u64) -> String {
        let address = free_address();
        self.addresses.insert(MasterId(id), address.clone());
        address
    }

    fn environment(&mut self, id: u64) -> Environment {
        let network = Arc::new(FaultyNetwork::new(OsNetwork, &self.faults[&id]));
        let fatal = Recorder::default();
        self.fatal.insert(id, fatal.clone());
        let gate = self.gates.entry(id).or_default().clone();
        let disk: Arc<dyn Disk> = match self.disks.get(&id) {
            Some(disk) => Arc::new(disk.clone()),
            None => Arc::new(StallingDisk { disk: OsDisk, gate }),
        };
        Environment { network, disk, fatal: Arc::new(fatal), ..Environment::os() }
    }

    fn register_started(
        &mut self,
        id: u64,
        started: Result<Node<Register>, StartError>,
        runtime: Runtime,
    ) -> Result<(), StartError> {
        match started {
            Ok(node) => {
                self.nodes.insert(id, node);
                self.runtimes.insert(id, runtime);
                Ok(())
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Deletes the work directory of a stopped node.
    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.config(id).work_dir).unwrap();
    }

    /// Returns the fatal errors of a node's latest run.
    pub(crate) fn fatal(&self, id: u64) -> Vec<String> {
        self.fatal[&id].errors()
    }

    pub(crate) async fn stop_node(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().shutdown().await;
        self.runtimes.remove(&id).unwrap().shutdown_background();
    }

    /// Kills a node by dropping its runtime, which closes its sockets.
    pub(crate) fn kill(&mut self, id: u64) {
        self.runtimes.remove(&id).unwrap().shutdown_background();
        self.nodes.remove(&id).unwrap();
    }

    /// Returns the failover counters of the running nodes, ordered by id.
    pub(crate) fn failovers(&self) -> Vec<FailoverCounts> {
        self.nodes.values().map(|node| node.status().failover).collect()
    }

    /// Waits until some node leads a term above `after` and the others follow it.
    pub(crate) async fn leader_after(&self, after: u64) -> (u64, Term) {
        let settled = || {
            let leads = |node: &Node<Register>| match *node.leadership().borrow() {
                Leadership::Leading { term } if term.0 > after => Some(term),
                _ => None,
            };
            let (id, term) = self.nodes.iter().find_map(|(id, n)| Some((*id, leads(n)?)))?;
            let following = Leadership::Following { leader: MasterId(id), term };
            self.nodes
                .iter()
                .all(|(other, node)| *other == id || *node.leadership().borrow() == following)
                .then_some((id, term))
        };
        eventually("a leader that all follow", settled).await
    }

    /// Waits for a leader and returns that of the newest term. A deposed one may still claim to
    /// lead.
    pub(crate) async fn newest_leader(&self) -> Node<Register> {
        let term = |node: &Node<Register>| match *node.leadership().borrow() {
            Leadership::Leading { term } => Some(term),
            Leadership::Following { .. } | Leadership::Unknown { .. } => None,
        };
        let leading = || {
            let leaders = self.nodes.values().filter_map(|node| Some((term(node)?, node)));
            leaders.max_by_key(|(term, _)| *term).map(|(_, node)| node.clone())
        };
        eventually("a leader", leading).await
    }

    /// Retries a write on the current leader until it is acknowledged.
    pub(crate) async fn write(&self, key: u64) {
        let writing = async {
            loop {
                match self.newest_leader().await.propose(put(key, key)).await {
                    Ok(_) => return,
                    Err(error) => assert!(error.is_retryable() || !error.is_definite(), "{error}"),
                }
            }
        };
        with_timeout("an acknowledged write", writing).await;
    }

    pub(crate) async fn leader(&self) -> (&Node<Register>, Term) {
        let (id, term) = self.leader_after(0).await;
        (&self.nodes[&id], term)
    }

    /// Returns the id of a follower.
    pub(crate) async fn follower(&self) -> u64 {
        let (leader, _) = self.leader_after(0).await;
        *self.nodes.keys().find(|id| **id != leader).unwrap()
    }

    /// Waits until all nodes have applied the same entry, and compares their digests.
    pub(crate) async fn converge(&self) -> Vec<Status> {
        let statuses = eventually("equal applied positions", || {
            let statuses: Vec<Status> = self.nodes.values().map(Node::status).collect();
            let first = &statuses[0];
            statuses
                .iter()
                .all(|status| status.applied == first.last_log && status.digest.0 == first.digest.0)
                .then_some(statuses)
        })
        .await;
        for status in &statuses {
            assert_eq!(status.digest, statuses[0].digest, "digest of {}", status.id);
        }
        statuses
    }
}

/// Polls until `poll` returns a value.
pub(crate) async fn eventually<T>(description: &str, poll: impl Fn() -> Option<T>) -> T {
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    let waiting = async {
        loop {
            ticks.tick().await;
            if let Some(found) = poll() {
                return found;
            }
        }
    };
    with_timeout(description, waiting).await
}

/// Awaits a future, and fails the test on timeout.
pub(crate) async fn with_timeout<T>(description: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for {description}"),
    }
}
