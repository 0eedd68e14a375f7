//! Tests the directories, files and addresses with which a node must fail to start.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use raft::{Limits, Node, NodeConfig, StartError};
use raft_test_support::register::{Register, put};
use resources::types::id::MasterId;
use tempfile::TempDir;
use test_support::ports::free_address;

use crate::harness::config;

struct SingleNode {
    dir: TempDir,
    peers: BTreeMap<MasterId, String>,
}

impl SingleNode {
    /// Runs a one-node cluster, writes to it and stops it.
    async fn with_data() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peers = BTreeMap::from([(MasterId(1), free_address())]);
        let single = Self { dir, peers };
        let node = Node::<Register>::start(single.config()).await.unwrap();
        node.leadership()
            .wait_for(|now| matches!(now, raft::Leadership::Leading { .. }))
            .await
            .unwrap();
        for key in 0..50 {
            node.propose(put(key, key)).await.unwrap();
        }
        node.build_snapshot().await.unwrap();
        node.shutdown().await;
        single
    }

    fn config(&self) -> NodeConfig {
        config(1, &self.dir, &self.peers, Limits::default())
    }

    async fn start_error(&self, config: NodeConfig) -> StartError {
        match Node::<Register>::start(config).await {
            Ok(_) => panic!("the node started"),
            Err(error) => error,
        }
    }
}

#[tokio::test]
async fn directory_of_another_node() {
    let single = SingleNode::with_data().await;
    let other = NodeConfig { id: MasterId(2), ..single.config() };
    let error = single.start_error(other).await;
    assert!(matches!(error, StartError::OtherNode { owner: MasterId(1), .. }), "{error}");
}

#[tokio::test]
async fn members_without_this_node() {
    let single = SingleNode { dir: tempfile::tempdir().unwrap(), peers: BTreeMap::new() };
    let error = single.start_error(single.config()).await;
    assert!(matches!(error, StartError::NotAMember { .. }), "{error}");
}

#[tokio::test]
async fn taken_port() {
    let single = SingleNode::with_data().await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap().to_string();
    let error = single.start_error(NodeConfig { listen, ..single.config() }).await;
    assert!(matches!(error, StartError::AddressInUse { .. }), "{error}");
    // The failed start released the file locks.
    Node::<Register>::start(single.config()).await.unwrap().shutdown().await;
}

#[tokio::test]
async fn directory_in_use() {
    let single = SingleNode::with_data().await;
    let node = Node::<Register>::start(single.config()).await.unwrap();
    let error = single.start_error(single.config()).await;
    assert!(matches!(error, StartError::InUse { .. }), "{error}");
    node.shutdown().await;
}

#[tokio::test]
async fn damaged_files() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 4] = [
        ("overwritten", |path| fs::write(path, b"no database at all").unwrap()),
        ("cut", |path| {
            let bytes = fs::read(path).unwrap();
            fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
        }),
        ("flipped bits", |path| {
            let mut bytes = fs::read(path).unwrap();
            for byte in bytes.iter_mut().skip(4096) {
                *byte ^= 0x55;
            }
            fs::write(path, bytes).unwrap();
        }),
        ("removed", |path| fs::remove_file(path).unwrap()),
    ];
    let single = SingleNode::with_data().await;
    let dir = single.config().work_dir;
    for file in ["raft-log.redb", "raft-snapshot.redb"] {
        let path = dir.join(file);
        let intact = fs::read(&path).unwrap();
        for (name, damage) in damages {
            if name == "removed" && file == "raft-snapshot.redb" {
                // Nothing was purged, so the log alone still holds everything.
                continue;
            }
            damage(&path);
            let error = single.start_error(single.config()).await;
            assert!(matches!(error, StartError::Corrupt { .. }), "{name} {file}: {error:?}");
            fs::write(&path, &intact).unwrap();
        }
    }
    Node::<Register>::start(single.config()).await.unwrap().shutdown().await;
}
