//! Tests the rule of progress, with disks that are full or blocked and with stalled applications.

use std::time::Duration;

use raft::{Leadership, Limits, Node, Reason, Stage};
use raft_test_support::register::{Register, put};
use resources::types::id::Term;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::harness::{Cluster, eventually};

/// Blocks a node's fsyncs, triggers a write and waits until the stall is detected.
async fn stall(cluster: &Cluster, id: u64, proposer: &Node<Register>) {
    cluster.gates[&id].close();
    let proposer = proposer.clone();
    drop(tokio::spawn(async move { proposer.propose(put(1000, 1)).await }));
    let node = &cluster.nodes[&id];
    eventually("a stall", || node.status().disk_stalled).await;
}

async fn wait_until_unstalled(node: &Node<Register>) {
    eventually("the end of a stall", || node.status().disk_stalled.is_none().then_some(())).await;
}

fn leader_term(node: &Node<Register>) -> Option<Term> {
    match *node.leadership().borrow() {
        Leadership::Leading { term } => Some(term),
        Leadership::Following { .. } | Leadership::Unknown { .. } => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_stalled_disk_is_replaced_and_comes_back() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let stalled = &cluster.nodes[&old];
    stalled.propose(put(1, 1)).await.unwrap();
    stall(&cluster, old, stalled).await;
    let (next, next_term) = eventually("another leader", || {
        let mut others = cluster.nodes.iter().filter(|(id, _)| **id != old);
        others.find_map(|(_, node)| Some((node, leader_term(node)?)))
    })
    .await;
    assert!(next_term > term);
    assert_eq!(leader_term(stalled), None);
    assert!(stalled.status().disk_stalled.is_some());
    // The other two are a quorum.
    next.propose(put(2, 2)).await.unwrap();
    assert!(stalled.status().disk_stalled.is_some());

    cluster.gates[&old].open();
    let (_, last_term) = cluster.leader_after(term.0).await;
    assert_eq!(last_term, next_term, "its return disturbs nobody");
    cluster.converge().await;
    wait_until_unstalled(stalled).await;
    assert!(stalled.read(|register| register.get(2)).is_some());
    // It may lead again.
    let id = stalled.status().id;
    next.transfer_leadership(Some(id)).await.unwrap();
    assert_eq!(cluster.leader_after(next_term.0).await.0, old);
    stalled.propose(put(3, 3)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_a_stalled_disk_does_not_campaign() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = cluster.leader_after(0).await;
    let stalled = cluster.follower().await;
    stall(&cluster, stalled, &cluster.nodes[&leader]).await;
    cluster.nodes[&leader].propose(put(1, 1)).await.unwrap();
    assert_eq!(cluster.leader_after(0).await, (leader, term));

    // Without the leader there is no quorum, and the stalled node does not campaign.
    cluster.kill(leader);
    let node = cluster.nodes[&stalled].clone();
    eventually("the death of the leader", || {
        matches!(*node.leadership().borrow(), Leadership::Unknown { .. }).then_some(())
    })
    .await;
    assert_eq!(node.status().failover.fast_elections, 0);
    assert!(node.status().disk_stalled.is_some());
    cluster.gates[&stalled].open();
    let (next, _) = cluster.leader_after(term.0).await;
    cluster.nodes[&next].propose(put(2, 2)).await.unwrap();
    cluster.converge().await;
    wait_until_unstalled(&node).await;
    assert!(node.read(|register| register.get(1)).is_some());
}

/// A sole voter has no successor, so it keeps leading and resumes when its disk does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_waits_for_its_disk() {
    let cluster = Cluster::start(1, Limits::default()).await;
    let (node, term) = cluster.leader().await;
    stall(&cluster, 1, node).await;
    cluster.gates[&1].open();
    node.propose(put(2, 2)).await.unwrap();
    assert!(node.read(|register| register.get(1000)).is_some());
    assert_eq!(cluster.leader_after(0).await, (1, term));
    wait_until_unstalled(node).await;
}

/// Both followers are down when the leader's disk stalls, so nobody could do better.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_successor_stays() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let node = cluster.nodes[&old].clone();
    node.propose(put(1, 1)).await.unwrap();
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for id in &others {
        cluster.kill(*id);
    }
    // Its log is now the longest, so only this node can be elected.
    stall(&cluster, old, &node).await;
    eventually("a stuck disk", || node.progress().stuck(&[Stage::Log])).await;
    assert_eq!(leader_term(&node), Some(term));
    cluster.gates[&old].open();
    cluster.start_node(others[0]).await;
    cluster.write(2).await;
    cluster.converge().await;
}

/// A node with a full disk gives up leadership if another has free space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_leads_only_if_nobody_else_can() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let full = |id: u64| cluster.nodes[&id].status().is_disk_full;
    cluster.gates[&old].set_free_bytes(10);
    let (next, _) = cluster.leader_after(term.0).await;
    assert_ne!(next, old);
    assert!(full(old));
    assert!(!cluster.nodes[&old].is_out_of_space(), "the new leader has free space");
    cluster.write(1).await;
    // With all disks full, the leader stays and accepts proposals.
    for gate in cluster.gates.values() {
        gate.set_free_bytes(10);
    }
    eventually("full disks", || (1..=3).all(full).then_some(())).await;
    let is_full_leader =
        |node: &Node<Register>| leader_term(node).is_some() && node.is_out_of_space();
    let has_full_leader = || cluster.nodes.values().any(is_full_leader).then_some(());
    eventually("a leader that is out of space", has_full_leader).await;
    cluster.write(2).await;
    for gate in cluster.gates.values() {
        gate.set_free_bytes(100 << 20);
    }
    eventually("free disk space", || (1..=3).all(|id| !full(id)).then_some(())).await;
    // The first node with free space may take over from one that is still full.
    cluster.write(3).await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_followers_replace_a_dead_leader() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    cluster.gates.iter().filter(|(id, _)| **id != old).for_each(|(_, it)| it.set_free_bytes(10));
    eventually("a lack of space", || cluster.nodes[&old].is_out_of_space().then_some(())).await;
    // Without a refused connection, only the timers can start the election.
    cluster.faults.values().for_each(|faults| faults.ignore_probes());
    cluster.kill(old);
    let (next, _) = cluster.leader_after(term.0).await;
    assert!(cluster.nodes[&next].is_out_of_space());
    cluster.write(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_leader_gives_way_only_to_a_voter_that_runs() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let (node, next) = (&cluster.nodes[&old], cluster.follower().await);
    let mut pulses: Vec<_> =
        cluster.nodes.iter().map(|(id, it)| (*id, it.pulse(Stage::Loop))).collect();
    eventually("a stuck loop", || node.progress().stuck(&[Stage::Loop])).await;
    assert_eq!(leader_term(node), Some(term));
    pulses.retain(|(id, _)| *id != next);
    assert_eq!(cluster.leader_after(term.0).await.0, next);
    let cause = cluster.nodes[&next].progress().last_reason_in(term.0..term.0 + 1);
    assert_eq!(cause, Some(Reason::Stalled(Stage::Loop)));
}

/// All loops but the leader's are on time while they are idle. Only one keeps up with work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starved_loop_is_replaced_only_by_a_faster_one() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let (node, next) = (&cluster.nodes[&old], cluster.follower().await);
    let (_stalled, fast) = (node.pulse(Stage::Loop), CancellationToken::new());
    let mut loops = JoinSet::new();
    for (id, follower) in cluster.nodes.iter().filter(|(id, _)| **id != old) {
        let pulse = follower.pulse(Stage::Loop);
        let fast = if *id == next { fast.clone() } else { CancellationToken::new() };
        loops.spawn(async move {
            loop {
                tokio::select! {
                    () = sleep(Duration::from_millis(100)) => {}
                    () = pulse.wanted(), if fast.is_cancelled() => {}
                }
                pulse.beat();
            }
        });
    }
    eventually("a stuck loop", || node.progress().stuck(&[Stage::Loop])).await;
    assert_eq!(leader_term(node), Some(term));
    fast.cancel();
    assert_eq!(cluster.leader_after(term.0).await.0, next);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_leader_gives_way_once_its_followers_have_lost_its_public_port() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (old, term) = cluster.leader_after(0).await;
    let (node, mut writer) = (cluster.nodes[&old].clone(), JoinSet::new());
    writer.spawn(async move {
        while node.propose(put(1, 1)).await.is_ok() {
            sleep(Duration::from_millis(20)).await;
        }
    });
    cluster.nodes.values().for_each(|it| it.progress().report_unreachable(Some(term.0)));
    assert_ne!(cluster.leader_after(term.0).await.0, old);
    assert_eq!(cluster.nodes[&old].progress().last_resignation().unwrap().0, Stage::PublicPath);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_commit_finds_the_hung_disk_of_an_idle_node() {
    let cluster = Cluster::start(1, Limits::default()).await;
    let (node, _) = cluster.leader().await;
    node.propose(put(1, 1)).await.unwrap();
    let (before, tester) = (node.status().digest, node.clone());
    cluster.gates[&1].close();
    let test = tokio::spawn(async move { tester.test_commit().await });
    eventually("a stall", || node.status().disk_stalled).await;
    assert!(!test.is_finished());
    cluster.gates[&1].open();
    assert!(test.await.unwrap());
    assert_eq!((node.status().digest.0.0, node.status().digest.1), (before.0.0 + 1, before.1));
}
