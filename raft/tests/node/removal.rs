//! Tests that a node stops after its removal, and after it formed a second cluster on a wiped disk.

use raft::{Limits, MemberChange, MembershipError, StartError};
use resources::types::id::MasterId;

use crate::harness::{Cluster, eventually};
use crate::membership::{add, leader, other_than, promote_when_ready};

/// Asserts that the node stops for this reason and that its directory cannot start again.
async fn assert_stops_for_good(cluster: &mut Cluster, id: u64, reason: &str) {
    let message = eventually("the end of the node", || cluster.fatal(id).pop()).await;
    assert!(message.contains(reason), "{message}");
    cluster.stop_node(id).await;
    let error = cluster.try_start_node(id).await.unwrap_err();
    assert!(matches!(error, StartError::MarkedRemoved { .. }), "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_voter_and_learner_stop() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (id, node) = leader(&cluster).await;
    add(&mut cluster, 4).await;
    cluster.write(1).await;
    cluster.converge().await;
    let voter = other_than(&cluster, &[id, 4]);
    for removed in [voter, 4] {
        node.remove(MasterId(removed)).await.unwrap();
    }
    for removed in [voter, 4] {
        assert_stops_for_good(&mut cluster, removed, &format!("master {removed} was removed"))
            .await;
    }
    assert!(cluster.nodes.keys().all(|id| cluster.fatal(*id).is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_was_replaced_while_down_ends_when_it_returns() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (id, node) = leader(&cluster).await;
    cluster.write(1).await;
    cluster.converge().await;
    let old = other_than(&cluster, &[id]);
    cluster.stop_node(old).await;
    cluster.join_node(4).await;
    let peer = cluster.address(4).to_owned();
    let change =
        |old| MemberChange::Replace { old: MasterId(old), new: MasterId(4), peer: peer.clone() };
    node.change_members(&change(old)).await.unwrap();

    // Repeating the change succeeds, even on the new member, which never had contact with the old
    // one.
    node.transfer_leadership(Some(MasterId(4))).await.unwrap();
    let (_, node) = leader(&cluster).await;
    node.change_members(&change(old)).await.unwrap();
    let unknown = Err(MembershipError::NotAMember { id: MasterId(9) });
    assert_eq!(node.change_members(&change(9)).await, unknown);
    assert_eq!(node.check_member_change(&change(9)).await, unknown);

    cluster.start_node(old).await;
    assert_stops_for_good(&mut cluster, old, "was removed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_founder_of_a_grown_cluster_ends() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    let (alone, (_, node)) = (cluster.config(1), leader(&cluster).await);
    node.set_cluster_id("grown").await.unwrap();
    for id in [2, 3] {
        add(&mut cluster, id).await;
        promote_when_ready(&node, id).await;
    }
    cluster.converge().await;
    cluster.stop_node(1).await;
    cluster.wipe(1);
    cluster.write(1).await;
    cluster.try_start_with(alone).await.unwrap();
    assert_stops_for_good(&mut cluster, 1, "with another data directory").await;
    cluster.write(2).await;
}
