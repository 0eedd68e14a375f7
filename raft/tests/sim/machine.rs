//! The address, configuration and process of one simulated host.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::env::TaskExecutor;
use raft::{Environment, Limits, Node, NodeConfig, PeerAddresses, StartError};
use raft_test_support::disk::SimDisk;
use raft_test_support::faulty::FaultyNetwork;
use raft_test_support::recorder::Recorder;
use resources::types::id::MasterId;
use tokio::runtime::Handle;

use crate::checks::{Nodes, Running};
use crate::world::name;

const PORT: u16 = 6050;

pub(crate) fn address(id: u64) -> String {
    format!("{}:{PORT}", name(id))
}

pub(crate) fn config(id: u64, size: u64) -> NodeConfig {
    NodeConfig {
        id: MasterId(id),
        peers: (1..=size).map(|id| (MasterId(id), address(id))).collect(),
        listen: format!("0.0.0.0:{PORT}"),
        addresses: PeerAddresses { own: Some(address(id)), seeds: Vec::new() },
        work_dir: PathBuf::from("raft"),
        advertise: format!("{}:5050", name(id)),
        heartbeat: NodeConfig::HEARTBEAT,
        election_timeout: NodeConfig::ELECTION_TIMEOUT,
        limits: Limits {
            apply_backlog: 1,
            snapshot_entries: 100,
            kept_entries: 20,
            // Small enough that a few seconds of writes fill a segment.
            journal_bytes: 12 << 10,
            divergence_check_interval: Duration::from_secs(1),
            ..Limits::default()
        },
    }
}

/// Runs the host's node until the host crashes.
pub(crate) async fn run(
    id: u64,
    size: u64,
    disk: SimDisk,
    network: Arc<FaultyNetwork>,
    nodes: Arc<Mutex<Nodes>>,
    fatal: Recorder,
) -> turmoil::Result {
    let environment = Environment {
        network,
        disk: Arc::new(disk.clone()),
        executor: Arc::new(TaskExecutor),
        fatal: Arc::new(fatal.clone()),
    };
    match Node::start_in(config(id, size), environment).await {
        Ok(node) => {
            let runtime = Handle::current();
            nodes.lock().insert(id, Running { node, runtime });
        }
        // The power failed during startup.
        Err(_) if disk.is_off() => {}
        Err(error @ StartError::Wiped(_)) => fatal.record(error.to_string()),
        Err(error) => return Err(error.into()),
    }
    std::future::pending::<()>().await;
    Ok(())
}
