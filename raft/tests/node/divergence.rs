//! Flips one bit in a replica's state and checks that it is detected and rebuilt.

use std::time::Duration;

use raft::{Limits, ProposeError};
use raft_test_support::register::put;
use resources::types::id::MasterId;

use crate::harness::{Cluster, eventually};

fn limits() -> Limits {
    Limits { divergence_check_interval: Duration::from_millis(200), ..Limits::default() }
}

async fn cluster_with_data() -> Cluster {
    let cluster = Cluster::start(3, limits()).await;
    let (leader, _) = cluster.leader().await;
    for key in 1..=20 {
        leader.propose(put(key, key * 10)).await.unwrap();
    }
    cluster.converge().await;
    cluster
}

/// Asserts that all replicas have the same state.
async fn assert_equal(cluster: &Cluster) {
    cluster.converge().await;
    let states: Vec<_> = cluster.nodes.values().map(|node| node.state_snapshot().1).collect();
    assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
}

async fn wait_until_repaired(cluster: &Cluster, id: u64) {
    let node = &cluster.nodes[&id];
    eventually("the end of the quarantine", || {
        let status = node.status();
        (status.comparisons.divergences == 1 && status.quarantine.is_none()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_follower_is_detected_and_repaired() {
    let cluster = cluster_with_data().await;
    let (id, term) = cluster.leader_after(0).await;
    let follower = cluster.follower().await;
    cluster.nodes[&follower].corrupt_state(|register| register.flip(7));
    wait_until_repaired(&cluster, follower).await;
    cluster.nodes[&id].propose(put(21, 1)).await.unwrap();
    assert_equal(&cluster).await;
    assert_eq!(cluster.leader_after(0).await, (id, term), "the leader is unchanged");
    let healthy = cluster.nodes.iter().filter(|(id, _)| **id != follower);
    for (id, node) in healthy {
        assert_eq!(node.status().comparisons.divergences, 0, "{id}");
    }
    let compared = cluster.nodes[&follower].status().comparisons.index;
    eventually("the next comparison", || {
        (cluster.nodes[&follower].status().comparisons.index > compared).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_leader_steps_down() {
    let cluster = cluster_with_data().await;
    let (id, term) = cluster.leader_after(0).await;
    cluster.nodes[&id].corrupt_state(|register| register.flip(7));
    let (next, _) = cluster.leader_after(term.0).await;
    assert_ne!(next, id);
    wait_until_repaired(&cluster, id).await;
    cluster.nodes[&next].propose(put(21, 1)).await.unwrap();
    assert_equal(&cluster).await;
}

/// Entries committed during the rebuild must be in the rebuilt state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_is_repaired_under_load() {
    let cluster = cluster_with_data().await;
    let (id, _) = cluster.leader_after(0).await;
    let follower = cluster.follower().await;
    let leader = cluster.nodes[&id].clone();
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let load = tokio::spawn(async move {
        let mut key = 100;
        while !*stopped.borrow_and_update() {
            leader.propose(put(key, key)).await.unwrap();
            key += 1;
        }
        key
    });
    cluster.nodes[&follower].corrupt_state(|register| register.flip(7));
    wait_until_repaired(&cluster, follower).await;
    stop.send_replace(true);
    let written = load.await.unwrap() - 100;
    assert_equal(&cluster).await;
    let keys = cluster.nodes[&follower].read(|register| register.len());
    assert_eq!(keys as u64, 20 + written);
}

/// A quarantine survives a restart, and blocks reads and leadership until the state is rebuilt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quarantine_holds_after_a_restart() {
    let mut cluster = cluster_with_data().await;
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    let marker = cluster.config(1).work_dir.join("quarantine");
    std::fs::write(&marker, "holdfast quarantine 1\n").unwrap();
    cluster.start_node(1).await;
    let node = cluster.nodes[&1].clone();
    assert!(node.status().quarantine.is_some());
    assert_eq!(node.check_not_quarantined(), Err(ProposeError::NoQuorum));
    assert_eq!(node.read_barrier().await, Err(ProposeError::NoQuorum));
    assert_eq!(node.propose(put(1, 1)).await.unwrap_err(), ProposeError::NoQuorum);
    cluster.start_node(2).await;
    cluster.start_node(3).await;
    let (leader, _) = cluster.leader_after(0).await;
    assert_ne!(MasterId(leader), MasterId(1));
    eventually("a state that was rebuilt", || node.check_not_quarantined().ok()).await;
    assert!(!marker.exists());
    assert_equal(&cluster).await;
    assert_eq!(node.read(|register| register.len()), 20);
}
