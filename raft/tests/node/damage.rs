//! Changes bytes in the files of running nodes, and checks that no other node gets them.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raft::{Limits, Node};
use raft_test_support::register::{Register, put};

use crate::harness::{Cluster, eventually, with_timeout};

const LOG: &str = "raft-log.redb";
const SNAPSHOT: &str = "raft-snapshot.redb";
/// The bytes of the key 4,242 in a log entry, and in a snapshot.
const IN_LOG: &[u8] = b"key\xcd\x10\x92";
const IN_SNAPSHOT: &[u8] = b"4242 ";

/// Entries soon leave the cache, and a snapshot purges all but one.
fn limits() -> Limits {
    Limits { cache_bytes: 1, kept_entries: 1, ..Limits::default() }
}

fn scrubbing() -> Limits {
    Limits { scrub_interval: Duration::from_millis(50), ..limits() }
}

fn file(cluster: &Cluster, id: u64, name: &str) -> PathBuf {
    cluster.config(id).work_dir.join(name)
}

/// Returns the offsets of all occurrences, if there is any.
fn found(path: &Path, pattern: &[u8]) -> Option<Vec<usize>> {
    let bytes = fs::read(path).unwrap();
    let starts = (0..bytes.len()).filter(|it| bytes[*it] == pattern[0]);
    let offsets: Vec<usize> = starts.filter(|it| bytes[*it..].starts_with(pattern)).collect();
    (!offsets.is_empty()).then_some(offsets)
}

/// Changes the last byte of each occurrence, since free pages may hold copies.
fn damage(path: &Path, pattern: &[u8]) {
    let offsets = found(path, pattern).expect("the file has the bytes");
    let last = pattern.len() - 1;
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    for offset in offsets {
        file.write_all_at(&[pattern[last] ^ 1], (offset + last) as u64).unwrap();
    }
}

/// Moves a node's entries from the journal to the database. It works once, as a side effect.
async fn flush(node: &Node<Register>) {
    node.set_cluster_id("cluster").await.unwrap();
}

/// Writes the key that will be damaged, and others, which evict its entry from the cache.
async fn write_data(leader: &Node<Register>) {
    leader.propose(put(4242, 1)).await.unwrap();
    flush(leader).await;
    for key in 1..=4 {
        leader.propose(put(key, key)).await.unwrap();
    }
}

/// Waits until a node has repaired exactly this file, and checks that it can start on it.
async fn assert_repaired(cluster: &mut Cluster, id: u64, name: &str) {
    let repaired =
        || Some(cluster.nodes[&id].damage()).filter(|it| it.iter().any(|it| it.is_repaired));
    let found = eventually("the repair", repaired).await;
    assert_eq!(Vec::from_iter(found.into_iter().map(|it| it.path)), [file(cluster, id, name)]);
    for (other, node) in &cluster.nodes {
        assert_eq!(cluster.fatal(*other), Vec::<String>::new());
        assert!(*other == id || node.damage().is_empty(), "{:?}", node.damage());
    }
    cluster.kill(id);
    cluster.start_node(id).await;
    cluster.write(5).await;
    cluster.converge().await;
    for node in cluster.nodes.values() {
        assert_eq!(node.read(|it| (it.get(4242).map(|(value, _)| value), it.len())), (Some(1), 6));
    }
}

/// Returns a cluster with its leader, and a stopped follower that lacks the data.
async fn with_late_follower() -> (Cluster, u64, u64) {
    let mut cluster = Cluster::start(3, limits()).await;
    let (leader, late) = (cluster.leader_after(0).await.0, cluster.follower().await);
    cluster.converge().await;
    cluster.stop_node(late).await;
    write_data(&cluster.nodes[&leader]).await;
    (cluster, leader, late)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_replaces_a_damaged_snapshot_that_a_follower_needs() {
    let (mut cluster, leader, late) = with_late_follower().await;
    let index = cluster.nodes[&leader].build_snapshot().await.unwrap();
    let is_purged = || cluster.nodes[&leader].status().purged.filter(|it| it.next() >= index);
    eventually("the purge", is_purged).await;
    damage(&file(&cluster, leader, SNAPSHOT), IN_SNAPSHOT);
    cluster.start_node(late).await;
    cluster.converge().await;
    assert_repaired(&mut cluster, leader, SNAPSHOT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_gets_a_snapshot_in_place_of_a_damaged_entry() {
    let (mut cluster, leader, late) = with_late_follower().await;
    damage(&file(&cluster, leader, LOG), IN_LOG);
    cluster.start_node(late).await;
    cluster.converge().await;
    assert!(cluster.nodes[&late].status().snapshot_chunks.0 > 0);
    assert_repaired(&mut cluster, leader, LOG).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_repairs_the_files_of_a_follower() {
    for (name, pattern) in [(LOG, IN_LOG), (SNAPSHOT, IN_SNAPSHOT)] {
        let mut cluster = Cluster::start(3, scrubbing()).await;
        let follower = cluster.follower().await;
        write_data(cluster.leader().await.0).await;
        cluster.converge().await;
        flush(&cluster.nodes[&follower]).await;
        if name == SNAPSHOT {
            cluster.nodes[&follower].build_snapshot().await.unwrap();
        }
        damage(&file(&cluster, follower, name), pattern);
        assert_repaired(&mut cluster, follower, name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_file_of_zeros_is_replaced() {
    let mut cluster = Cluster::start(1, scrubbing()).await;
    write_data(cluster.leader().await.0).await;
    cluster.nodes[&1].build_snapshot().await.unwrap();
    let path = file(&cluster, 1, SNAPSHOT);
    let zeros = vec![0; fs::read(&path).unwrap().len()];
    fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(&zeros, 0).unwrap();
    assert_repaired(&mut cluster, 1, SNAPSHOT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_does_not_depend_on_a_damaged_snapshot() {
    let cluster = Cluster::start(1, limits()).await;
    write_data(cluster.leader().await.0).await;
    cluster.nodes[&1].build_snapshot().await.unwrap();
    damage(&file(&cluster, 1, SNAPSHOT), IN_SNAPSHOT);
    let export = with_timeout("a backup", cluster.nodes[&1].export()).await.unwrap();
    let bytes = export.collect::<Result<Vec<_>, _>>().unwrap().concat();
    raft::Archive::read(bytes.as_slice()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeroed_page_of_the_log_stops_only_that_node() {
    let (mut cluster, leader, late) = with_late_follower().await;
    let path = file(&cluster, leader, LOG);
    let log = fs::OpenOptions::new().write(true).open(&path).unwrap();
    for offset in found(&path, IN_LOG).unwrap() {
        log.write_all_at(&[0; 4096], offset as u64 / 4096 * 4096).unwrap();
    }
    cluster.start_node(late).await;
    let fatal = eventually("the stop", || cluster.fatal(leader).first().cloned()).await;
    assert!(fatal.starts_with(&format!("{} is corrupt", path.display())), "{fatal}");
    cluster.kill(leader);
    cluster.write(5).await;
    cluster.converge().await;
    assert_eq!(cluster.nodes[&late].read(Register::len), 6);
}

/// No snapshot can cover an entry that is not committed, so the leader has no way to repair it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_entry_that_is_not_applied_stops_the_node() {
    let mut cluster = Cluster::start(2, limits()).await;
    let (leader, follower) = (cluster.leader_after(0).await.0, cluster.follower().await);
    cluster.write(1).await;
    cluster.stop_node(follower).await;
    let node = cluster.nodes[&leader].clone();
    let path = file(&cluster, leader, LOG);
    let propose = |batch| {
        let node = node.clone();
        drop(tokio::spawn(async move { node.propose(batch).await }));
    };
    let append = async |batch| {
        let before = node.status().last_log;
        propose(batch);
        eventually("the append", || (node.status().last_log > before).then_some(())).await;
    };
    append(put(4242, 1)).await;
    flush(&node).await;
    damage(&path, IN_LOG);
    append(put(2, 2)).await;
    cluster.start_node(follower).await;
    let fatal = eventually("the stop", || cluster.fatal(leader).first().cloned()).await;
    assert!(fatal.starts_with(&format!("{} is corrupt: entry ", path.display())), "{fatal}");
    assert!(found(&path, b"key\xcd\x10\x93").is_some(), "the entry was deleted");
    for node in cluster.nodes.values() {
        assert_eq!(node.read(|it| [4242, 4243, 2].map(|key| it.get(key))), [None; 3]);
    }
}
