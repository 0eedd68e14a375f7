//! Tests recovery from a lost majority: one survivor becomes the cluster, keeps its whole log,
//! grows again and rejects the former members.

use std::collections::BTreeSet;

use raft::{EntryContent, Limits, MembershipError, Offline, StartError};
use raft_test_support::register::{Register, put};
use resources::types::id::{LogIndex, MasterId};

use crate::harness::{Cluster, eventually};

async fn cluster_with_data() -> (Cluster, u64) {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (leader, _) = cluster.leader_after(0).await;
    for node in cluster.nodes.values() {
        node.set_cluster_id("c1").await.unwrap();
    }
    for key in 1..=20 {
        cluster.nodes[&leader].propose(put(key, key * 10)).await.unwrap();
    }
    cluster.converge().await;
    (cluster, leader)
}

fn others(id: u64) -> impl Iterator<Item = u64> {
    (1..=3).filter(move |other| *other != id)
}

async fn recover(cluster: &Cluster, id: u64, skip: &[LogIndex]) {
    let offline = Offline::<Register>::open(&cluster.config(id).work_dir).await.unwrap();
    let skip: BTreeSet<LogIndex> = skip.iter().copied().collect();
    let skipped = offline.replay(offline.last_index(), &skip).await.unwrap();
    assert_eq!(skipped.iter().map(|entry| entry.index).collect::<BTreeSet<_>>(), skip);
    let state = offline.read(|_, register| register.clone());
    offline.recover(&state).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_keeps_its_log_and_grows_to_three_again() {
    let (mut cluster, id) = cluster_with_data().await;
    for other in others(id) {
        cluster.kill(other);
    }
    let survivor = cluster.nodes[&id].clone();
    let proposing = tokio::spawn({
        let survivor = survivor.clone();
        async move { survivor.propose(put(50, 1)).await }
    });
    eventually("an uncommitted entry", || {
        let status = survivor.status();
        (status.last_log > status.committed).then_some(())
    })
    .await;
    let term = survivor.status().term;
    let running = Offline::<Register>::open(&cluster.config(id).work_dir).await;
    assert!(matches!(running, Err(StartError::InUse { .. })));
    drop(survivor);
    cluster.stop_node(id).await;
    assert!(proposing.await.unwrap().is_err());

    recover(&cluster, id, &[]).await;
    cluster.start_node(id).await;
    let (leading, next) = cluster.leader_after(term.0).await;
    assert_eq!(leading, id);
    let node = &cluster.nodes[&id];
    for key in (1..=20).chain([50]) {
        assert!(node.read(|register| register.get(key)).is_some(), "{key}");
    }
    assert_eq!(node.membership().len(), 1);
    assert_eq!(node.cluster_id().as_deref(), Some("c1"));
    node.propose(put(51, 1)).await.unwrap();

    // The former members return, and form a majority of the old membership.
    for other in others(id) {
        cluster.start_node(other).await;
        let address = cluster.address(other).to_owned();
        let refused = cluster.nodes[&id].add_learner(MasterId(other), &address).await;
        let Err(MembershipError::Refused { reason, .. }) = refused else {
            panic!("{refused:?}");
        };
        assert!(reason.contains("restored or recovered"), "{reason}");
    }
    for other in others(id) {
        cluster.stop_node(other).await;
    }
    for new in [4, 5] {
        cluster.join_node(new).await;
        let address = cluster.address(new).to_owned();
        cluster.nodes[&id].add_learner(MasterId(new), &address).await.unwrap();
        cluster.nodes[&id].promote(MasterId(new)).await.unwrap();
    }
    cluster.leader_after(next.0 - 1).await;
    cluster.nodes[&id].propose(put(52, 1)).await.unwrap();
    cluster.converge().await;
    for node in cluster.nodes.values() {
        assert_eq!(node.read(|register| register.len()), 23);
        assert_eq!(node.cluster_id().as_deref(), Some("c1"));
    }
    // The new cluster survives a full restart.
    let all: Vec<u64> = cluster.nodes.keys().copied().collect();
    for id in &all {
        cluster.stop_node(*id).await;
    }
    for id in &all {
        cluster.start_node(*id).await;
    }
    let (leader, _) = cluster.leader().await;
    leader.propose(put(53, 1)).await.unwrap();
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_can_skip_an_entry() {
    let (mut cluster, id) = cluster_with_data().await;
    for other in others(id) {
        cluster.stop_node(other).await;
    }
    cluster.stop_node(id).await;
    let dir = cluster.config(id).work_dir;
    let offline = Offline::<Register>::open(&dir).await.unwrap();
    let summary = offline.summary();
    assert_eq!((summary.id, summary.cluster_id.as_deref()), (MasterId(id), Some("c1")));
    assert_eq!(summary.members.len(), 3);
    let entries = offline.entries(LogIndex(0), offline.last_index()).await.unwrap();
    assert!(matches!(entries[0].content, EntryContent::Membership(_)));
    let contains_key = |content: &EntryContent<_>, key: u64| match content {
        EntryContent::Batch(batch) => batch
            .commands
            .iter()
            .any(|command: &raft_test_support::register::Put| command.key == key),
        EntryContent::Blank | EntryContent::Membership(_) | EntryContent::Unreadable { .. } => {
            false
        }
    };
    let bad = entries.iter().find(|entry| contains_key(&entry.content, 7)).unwrap().index;
    offline.close().await.unwrap();
    recover(&cluster, id, &[bad]).await;
    cluster.start_node(id).await;
    let (node, _) = cluster.leader().await;
    assert_eq!(node.read(|register| (register.get(7), register.len())), (None, 19));
}
