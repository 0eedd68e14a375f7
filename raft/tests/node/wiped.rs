//! Tests nodes that return with an empty or outdated disk. A wiped node has lost its votes and
//! entries, so it must never count under its old id, whichever peers are up.

use raft::{Leadership, Limits, Node, StartError, Wiped};
use raft_test_support::register::{Register, put};
use redb::TableDefinition;
use resources::types::id::MasterId;

use crate::harness::{Cluster, eventually};

/// Starts three nodes and commits a write. Returns the cluster, the leader and the followers.
async fn formed_cluster() -> (Cluster, u64, [u64; 2]) {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (leader, _) = cluster.leader_after(0).await;
    cluster.nodes[&leader].propose(put(1, 1)).await.unwrap();
    cluster.converge().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    (cluster, leader, [others[0], others[1]])
}

fn has_history(node: &Node<Register>) -> bool {
    let status = node.status();
    status.term.0 > 0 || status.last_log.is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_follower_does_not_start_again() {
    let (mut cluster, leader, [wiped, _]) = formed_cluster().await;
    cluster.stop_node(wiped).await;
    cluster.wipe(wiped);
    let error = cluster.try_start_node(wiped).await.unwrap_err();
    let StartError::Wiped(Wiped { id, .. }) = &error else { panic!("{error}") };
    assert_eq!(*id, MasterId(wiped));
    assert!(error.to_string().contains("--join"), "{error}");
    cluster.nodes[&leader].propose(put(2, 2)).await.unwrap();
}

/// Simulates a restored disk backup or a rolled-back virtual machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_on_an_older_copy_is_reported_and_repaired() {
    let (mut cluster, _, [behind, _]) = formed_cluster().await;
    cluster.stop_node(behind).await;
    let files = std::fs::read_dir(cluster.config(behind).work_dir).unwrap();
    let files = files.map(|file| file.unwrap().path()).filter(|path| path.is_file());
    let copy: Vec<_> = files.map(|path| (std::fs::read(&path).unwrap(), path)).collect();
    cluster.start_node(behind).await;
    cluster.write(2).await;
    let leader = cluster.newest_leader().await;
    let term = eventually("all have acknowledged", || {
        let status = leader.status();
        status.peers.iter().all(|peer| peer.matched == status.last_log).then_some(status.term)
    })
    .await;

    cluster.stop_node(behind).await;
    copy.iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    cluster.start_node(behind).await;
    cluster.write(3).await;
    let statuses = cluster.converge().await;
    assert!(cluster.nodes[&behind].read(|register| register.get(2)).is_some());
    // On a busy machine a new leader may have been elected, which has no record of the loss.
    assert!(statuses.iter().any(|end| end.follower_losses > 0 || end.term != term), "{statuses:?}");
}

/// The wiped node's vote could elect a node that lacks acknowledged entries. The other follower
/// knows its store id only from cluster formation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_follower_elects_nobody_while_the_leader_is_away() {
    let (mut cluster, leader, [wiped, other]) = formed_cluster().await;
    cluster.stop_node(wiped).await;
    cluster.stop_node(other).await;
    cluster.wipe(wiped);
    cluster.kill(leader);
    // No peer is up to check with, so it waits and does not vote.
    cluster.start_node(wiped).await;
    assert!(!has_history(&cluster.nodes[&wiped]));
    cluster.start_node(other).await;
    let message =
        eventually("the wiped node's fatal error", || cluster.fatal(wiped).first().cloned()).await;
    assert!(message.contains(&format!("master {wiped} is known to master {other}")), "{message}");
    assert!(!has_history(&cluster.nodes[&wiped]));
    let now = *cluster.nodes[&other].leadership().borrow();
    assert!(matches!(now, Leadership::Unknown { .. }), "{now}");

    // Once the former leader returns, all data is available again.
    cluster.kill(wiped);
    cluster.start_node(leader).await;
    cluster.leader_after(0).await;
    cluster.converge().await;
    for node in cluster.nodes.values() {
        assert!(node.read(|register| register.get(1)).is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_wiped_of_three_form_no_cluster_of_their_own() {
    let (mut cluster, leader, [one, two]) = formed_cluster().await;
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    cluster.wipe(one);
    cluster.wipe(two);
    cluster.start_node(one).await;
    cluster.start_node(two).await;
    cluster.start_node(leader).await;
    for id in [one, two] {
        eventually("a refusal", || cluster.fatal(id).first().cloned()).await;
        assert!(!has_history(&cluster.nodes[&id]));
    }
    assert!(cluster.nodes[&leader].status().last_log.is_some());
}

/// Formation needs all members: two empty nodes cannot tell a new cluster from one that lost two
/// disks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_formed_when_all_have_met() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.start_node(1).await;
    cluster.start_node(2).await;
    // The cluster is not formed yet, so a wipe is harmless.
    cluster.stop_node(1).await;
    cluster.wipe(1);
    cluster.start_node(1).await;
    assert!(cluster.nodes.values().all(|node| !has_history(node)));
    cluster.start_node(3).await;
    cluster.leader_after(0).await;
    cluster.converge().await;
}

/// Directories from a version without store ids get them at startup, and wipes are detected from
/// then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_directories_get_store_ids() {
    let (mut cluster, _, [wiped, _]) = formed_cluster().await;
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    for id in 1..=3 {
        remove_store_ids(&cluster, id);
    }
    for id in 1..=3 {
        cluster.start_node(id).await;
    }
    cluster.leader_after(0).await;
    cluster.converge().await;
    cluster.stop_node(wiped).await;
    cluster.wipe(wiped);
    let error = cluster.try_start_node(wiped).await.unwrap_err();
    assert!(matches!(error, StartError::Wiped(_)), "{error}");
}

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("raft_meta");

/// Removes the store ids, as in a directory of an older version.
fn remove_store_ids(cluster: &Cluster, id: u64) {
    let path = cluster.config(id).work_dir.join("raft-log.redb");
    let database = redb::Database::open(path).unwrap();
    let write = database.begin_write().unwrap();
    for key in ["store", "stores"] {
        assert!(write.open_table(META).unwrap().remove(key).unwrap().is_some());
    }
    write.commit().unwrap();
}
