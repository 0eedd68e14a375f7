//! Tests durability under disk errors and power failures.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raft::adapter::env::{OsNetwork, TaskExecutor};
use raft::{Environment, Leadership, Limits, Node, NodeConfig, StartError};
use raft_test_support::disk::SimDisk;
use raft_test_support::recorder::Recorder;
use raft_test_support::register::{Register, put};
use resources::types::id::MasterId;

/// A timeout longer than any operation takes in paused time.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn start(disk: &SimDisk, fatal: &Recorder) -> Result<Node<Register>, StartError> {
    let environment = Environment {
        network: Arc::new(OsNetwork),
        disk: Arc::new(disk.clone()),
        executor: Arc::new(TaskExecutor),
        fatal: Arc::new(fatal.clone()),
    };
    // Small enough that a few groups fill a segment.
    let limits = Limits { kept_entries: 1, journal_bytes: 5 << 10, ..Limits::default() };
    Node::start_in(config(limits), environment).await
}

/// Returns the settings of a cluster's only node, for a simulated disk.
pub(crate) fn config(limits: Limits) -> NodeConfig {
    NodeConfig {
        id: MasterId(1),
        peers: BTreeMap::from([(MasterId(1), "127.0.0.1:1".to_owned())]),
        listen: "127.0.0.1:0".to_owned(),
        addresses: raft::PeerAddresses::default(),
        work_dir: PathBuf::from("disk"),
        advertise: "public:1".to_owned(),
        heartbeat: NodeConfig::HEARTBEAT,
        election_timeout: NodeConfig::ELECTION_TIMEOUT,
        limits,
    }
}

async fn wait_until_leader(node: &Node<Register>) -> bool {
    let mut leadership = node.leadership();
    let leading = leadership.wait_for(|now| matches!(now, Leadership::Leading { .. }));
    matches!(tokio::time::timeout(TIMEOUT, leading).await, Ok(Ok(_)))
}

/// Writes keys until one fails, with periodic snapshots. Returns the acknowledged keys.
async fn write(node: &Node<Register>, keys: std::ops::Range<u64>) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    for key in keys {
        let result = tokio::time::timeout(TIMEOUT, node.propose(put(key, key))).await;
        match result.expect("a proposal completes even if the disk fails") {
            Ok(_) => acknowledged.push(key),
            Err(_) => break,
        }
        if key % 4 == 3 && tokio::time::timeout(TIMEOUT, node.build_snapshot()).await.is_err() {
            break;
        }
    }
    acknowledged
}

/// Injects a fault at the n-th write, resize or sync, for every n. Checks that the fatal hook runs
/// and that acknowledged writes survive a subsequent power failure.
async fn inject_at_every_step(inject: fn(&SimDisk, u64), has_fired: fn(&SimDisk) -> bool) {
    let mut fired = 0;
    for n in 1.. {
        let (disk, fatal) = (SimDisk::default(), Recorder::default());
        inject(&disk, n);
        let mut acknowledged = Vec::new();
        let started = start(&disk, &fatal).await;
        if let Ok(node) = &started
            && wait_until_leader(node).await
        {
            acknowledged = write(node, 0..6).await;
        }
        if !has_fired(&disk) {
            assert!(fatal.errors().is_empty(), "{:?}", fatal.errors());
            assert_eq!(acknowledged.len(), 6);
            break;
        }
        fired = n;
        if let Ok(node) = started {
            assert!(!fatal.errors().is_empty(), "operation {n} failed unnoticed");
            disk.cut_power(n);
            node.shutdown().await;
        }
        disk.cut_power(n + 1_000_000);

        let fresh = Recorder::default();
        let node = start(&disk, &fresh).await.unwrap_or_else(|error| panic!("{n}: {error}"));
        assert!(wait_until_leader(&node).await, "{n}");
        node.read_barrier().await.unwrap();
        for key in acknowledged {
            assert!(node.read(|register| register.get(key)).is_some(), "{n}: lost {key}");
        }
        assert_eq!(write(&node, 100..102).await.len(), 2, "{n}");
        node.shutdown().await;
    }
    assert!(fired > 50, "only {fired} operations");
}

#[tokio::test(start_paused = true)]
async fn write_error_is_fatal_and_loses_no_acknowledged_write() {
    inject_at_every_step(SimDisk::fail_at, SimDisk::has_failed).await;
}

#[tokio::test(start_paused = true)]
async fn power_failure_at_any_step_loses_no_acknowledged_write() {
    inject_at_every_step(SimDisk::fail_power_after, SimDisk::is_off).await;
}

/// Cuts the power between writes: unsynced data is lost and no file is closed.
#[tokio::test(start_paused = true)]
async fn killed_node_keeps_every_acknowledged_write() {
    let disk = SimDisk::default();
    let mut acknowledged = Vec::new();
    for round in 0..20_u64 {
        let fatal = Recorder::default();
        let node = start(&disk, &fatal).await.unwrap();
        assert!(wait_until_leader(&node).await);
        node.read_barrier().await.unwrap();
        for key in &acknowledged {
            assert!(node.read(|register| register.get(*key)).is_some(), "{round}: lost {key}");
        }
        acknowledged.extend(write(&node, round * 10..round * 10 + 5).await);
        // A proposal is in flight when the power fails.
        let in_flight = tokio::spawn({
            let node = node.clone();
            async move { node.propose(put(round * 10 + 9, 0)).await }
        });
        tokio::task::yield_now().await;
        disk.cut_power(round);
        in_flight.abort();
        drop(in_flight.await);
        node.shutdown().await;
    }
    assert_eq!(acknowledged.len(), 100);
}
