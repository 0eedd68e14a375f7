//! Tests a state machine that panics.

use std::sync::Arc;
use std::time::Duration;

use raft::adapter::env::{OsNetwork, TaskExecutor};
use raft::{
    Batch, Chunk, CorruptSnapshot, Environment, Leadership, Limits, Machine, Node, NodeConfig,
};
use raft_test_support::disk::SimDisk;
use raft_test_support::recorder::Recorder;
use resources::types::id::{LogIndex, MasterId};
use resources::types::time::Timestamp;

use crate::harness::eventually;

/// A machine whose `apply` panics.
#[derive(Default)]
struct PanickingMachine;

impl Machine for PanickingMachine {
    type Command = ();
    type Response = ();
    type Effect = ();
    type Snapshot = ();

    fn apply(&mut self, _: LogIndex, _: &Batch<()>, _: impl Fn()) -> Vec<((), Vec<()>)> {
        panic!("the machine is broken on purpose")
    }
    fn snapshot(&self) {}
    fn chunks((): &()) -> impl Iterator<Item = Chunk> {
        std::iter::empty()
    }
    fn from_chunks(_: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        Ok(Self)
    }
}

/// A node with a dead core must exit, or its open connections would delay the failover.
#[tokio::test(start_paused = true)]
async fn panicking_core_ends_the_process() {
    let fatal = Recorder::default();
    let environment = Environment {
        network: Arc::new(OsNetwork),
        disk: Arc::new(SimDisk::default()),
        executor: Arc::new(TaskExecutor),
        fatal: Arc::new(fatal.clone()),
    };
    let address = "127.0.0.1:1".to_owned();
    let config = NodeConfig {
        id: MasterId(1),
        peers: [(MasterId(1), address)].into(),
        listen: "127.0.0.1:0".to_owned(),
        addresses: raft::PeerAddresses::default(),
        work_dir: "disk".into(),
        advertise: "public:1".to_owned(),
        heartbeat: NodeConfig::HEARTBEAT,
        election_timeout: NodeConfig::ELECTION_TIMEOUT,
        limits: Limits::default(),
    };
    let node = Node::<PanickingMachine>::start_in(config, environment).await.unwrap();
    let mut leadership = node.leadership();
    leadership.wait_for(|now| matches!(now, Leadership::Leading { .. })).await.unwrap();
    let at = Timestamp::from_nanos(0);
    let timeout = Duration::from_secs(60);
    let batch = Batch { at, wall: at, commands: vec![()] };
    let result = tokio::time::timeout(timeout, node.propose(batch)).await;
    assert!(result.unwrap().is_err());
    eventually("a fatal error", || fatal.errors().first().cloned()).await;
    node.shutdown().await;
}
