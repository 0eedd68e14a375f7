//! Tests exporting a backup, restoring a cluster from it, and rejecting invalid backups.

use std::collections::BTreeMap;
use std::fs;

use raft::{Archive, ArchiveError, Limits, RestoreTarget, StartError};
use raft_test_support::register::{Register, put};
use resources::types::id::MasterId;

use crate::harness::Cluster;

async fn backup(cluster: &Cluster) -> Vec<u8> {
    let (node, _) = cluster.leader().await;
    let export = node.export().await.unwrap();
    export.map(|part| part.unwrap()).collect::<Vec<_>>().concat()
}

async fn cluster_with_data() -> Cluster {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (node, _) = cluster.leader().await;
    for key in 1..=20 {
        node.propose(put(key, key * 10)).await.unwrap();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_restored_into_three_empty_directories() {
    let old = cluster_with_data().await;
    let archive = Archive::read(backup(&old).await.as_slice()).unwrap();
    let (node, _) = old.leader().await;
    node.propose(put(99, 99)).await.unwrap();
    drop(old);

    let mut new = Cluster::new(3, Limits::default());
    let peers: BTreeMap<MasterId, String> =
        (1..=3).map(|id| (MasterId(id), new.address(id).to_owned())).collect();
    for id in 1..=3 {
        let work_dir = new.config(id).work_dir;
        // An interrupted attempt keeps the master from starting empty.
        let unfinished = work_dir.with_added_extension("restoring");
        fs::create_dir_all(&unfinished).unwrap();
        let early = new.try_start_node(id).await;
        assert!(matches!(early, Err(StartError::RestoreInterrupted { .. })), "{early:?}");
        fs::write(unfinished.join("raft-log.redb"), "torn").unwrap();
        let target =
            RestoreTarget { id: MasterId(id), peers: peers.clone(), work_dir, cluster_id: None };
        raft::restore::<Register>(&archive, target.clone()).await.unwrap();
        let again = raft::restore::<Register>(&archive, target).await;
        assert!(matches!(again, Err(StartError::AlreadyInitialised { .. })), "{again:?}");
        new.start_node(id).await;
    }
    let (node, _) = new.leader().await;
    assert!(node.status().term > archive.term(), "{:?}", node.status());
    assert_eq!(node.read(|register| register.len()), 20, "later writes are not in the backup");
    new.converge().await;
    node.propose(put(100, 1)).await.unwrap();
    for node in new.nodes.values() {
        node.catch_up().await.unwrap();
        assert_eq!(node.read(|register| register.len()), 21);
    }
    // The restored cluster survives a full restart.
    for id in 1..=3 {
        new.stop_node(id).await;
    }
    for id in 1..=3 {
        new.start_node(id).await;
    }
    let (node, _) = new.leader().await;
    assert_eq!(node.read(|register| register.len()), 21);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_backups_are_rejected() {
    let cluster = cluster_with_data().await;
    let bytes = backup(&cluster).await;
    let read = |bytes: &[u8]| Archive::read(bytes).map(|archive| archive.index());
    assert!(matches!(read(b""), Err(ArchiveError::Magic)));
    assert!(matches!(read(b"#!/bin/sh\necho nothing to see here\n"), Err(ArchiveError::Magic)));
    for length in 20..bytes.len() {
        assert!(matches!(read(&bytes[..length]), Err(ArchiveError::Truncated { .. })), "{length}");
    }
    for offset in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[offset] ^= 0x10;
        assert!(read(&flipped).is_err(), "byte {offset} of {} was flipped undetected", bytes.len());
    }
    let longer = [bytes.clone(), vec![0; 8]].concat();
    assert!(matches!(read(&longer), Err(ArchiveError::Damaged { .. })));
    let not_a_member = RestoreTarget {
        id: MasterId(9),
        peers: BTreeMap::from([(MasterId(1), "127.0.0.1:1".to_owned())]),
        work_dir: tempfile::tempdir().unwrap().path().join("new"),
        cluster_id: None,
    };
    let archive = Archive::read(bytes.as_slice()).unwrap();
    let refused = raft::restore::<Register>(&archive, not_a_member).await;
    assert!(matches!(refused, Err(StartError::NotAMember { .. })), "{refused:?}");
}
