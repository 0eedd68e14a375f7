//! Tests failover when a leader dies, loses its connections or only appears dead. Assertions use
//! counters and terms, never wall time; failover speed is tested in the simulation.

use raft::{FailoverCounts, Leadership, Limits, Node};
use raft_test_support::register::put;
use resources::types::id::{MasterId, Term};

use crate::harness::{Cluster, eventually};

fn sum(counts: &[FailoverCounts], field: impl Fn(&FailoverCounts) -> u64) -> u64 {
    counts.iter().map(field).sum()
}

/// Waits for a leader that all nodes follow, and commits one write.
async fn stable_leader(cluster: &Cluster) -> (u64, Term) {
    let (leader, term) = cluster.leader_after(0).await;
    cluster.nodes[&leader].propose(put(1, 1)).await.unwrap();
    cluster.converge().await;
    (leader, term)
}

/// Asserts that the leader and term stay the same over several replicated writes.
async fn assert_still_leads(cluster: &Cluster, leader: u64, term: Term) {
    for key in 0..3 {
        assert_eq!(cluster.leader_after(0).await, (leader, term));
        cluster.nodes[&leader].propose(put(key, 2)).await.unwrap();
        cluster.converge().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_and_comes_back_as_a_follower() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    cluster.kill(leader);
    let (next, next_term) = cluster.leader_after(term.0).await;
    assert!(next_term > term);
    let node = &cluster.nodes[&next];
    assert_eq!(node.read(|register| register.get(1)).unwrap().0, 1);
    node.propose(put(2, 2)).await.unwrap();

    // The killed node rejoins as a follower.
    cluster.start_node(leader).await;
    assert_still_leads(&cluster, next, next_term).await;
}

/// Followers stop reporting a dead leader even before a new one is elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_leader_is_no_longer_reported() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    let mut watches: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|(id, _)| **id != leader)
        .map(|(_, node)| node.leadership())
        .collect();
    cluster.kill(leader);
    let dead = Leadership::Following { leader: MasterId(leader), term };
    for watch in &mut watches {
        watch.wait_for(|now| *now != dead).await.unwrap();
    }
    cluster.leader_after(term.0).await;
}

/// The second leader dies while the others may still be probing the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_killed_in_a_row_are_all_replaced() {
    let mut cluster = Cluster::start(5, Limits::default()).await;
    let (first, term) = stable_leader(&cluster).await;
    cluster.kill(first);
    let mut leadership = cluster.nodes.values().next().unwrap().leadership();
    let follows_another = |now: &Leadership| match now {
        Leadership::Leading { .. } => true,
        Leadership::Following { leader, .. } => *leader != MasterId(first),
        Leadership::Unknown { .. } => false,
    };
    let second = match *leadership.wait_for(follows_another).await.unwrap() {
        Leadership::Following { leader, .. } => leader.0,
        _ => *cluster.nodes.keys().next().unwrap(),
    };
    cluster.kill(second);
    let (third, next_term) = cluster.leader_after(term.0).await;
    assert!(third != first && third != second && next_term.0 >= term.0 + 2);
    cluster.nodes[&third].propose(put(2, 2)).await.unwrap();
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_connections_of_a_living_leader_change_nothing() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    eventually("probes of the living leader", || {
        for (id, faults) in &cluster.faults {
            if *id != leader {
                faults.close_connections();
            }
        }
        (sum(&cluster.failovers(), |counts| counts.found_alive) >= 3).then_some(())
    })
    .await;
    assert_still_leads(&cluster, leader, term).await;
    let counts = cluster.failovers();
    assert_eq!(sum(&counts, |counts| counts.found_dead), 0, "{counts:?}");
    assert_eq!(sum(&counts, |counts| counts.leases_released), 0, "{counts:?}");
    assert_eq!(sum(&counts, |counts| counts.fast_elections), 0, "{counts:?}");
}

/// One follower wrongly finds the leader dead. The other still holds its lease and rejects the
/// vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fooled_follower_changes_nothing() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    let misled = cluster.follower().await;
    cluster.faults[&misled].refuse_probes();
    let counts = || cluster.nodes[&misled].status().failover;
    for elections in 1..=3 {
        eventually("an election that is rejected", || {
            cluster.faults[&misled].close_connections();
            (counts().fast_elections >= elections).then_some(())
        })
        .await;
        assert_still_leads(&cluster, leader, term).await;
    }
    assert!(counts().leases_released >= 1 && counts().found_dead >= 1, "{:?}", counts());
}

/// A paused process or a dropping network closes no connection, so fast failover does not apply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_leader_is_left_to_the_election_timeout() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    cluster.faults[&leader].pause();
    let next = eventually("another leader", || {
        let leads = |node: &Node<_>| match *node.leadership().borrow() {
            Leadership::Leading { term: now } => now > term,
            Leadership::Following { .. } | Leadership::Unknown { .. } => false,
        };
        cluster.nodes.iter().find(|(_, node)| leads(node)).map(|(id, _)| *id)
    })
    .await;
    assert_ne!(next, leader);
    cluster.kill(leader);
    let counts = cluster.failovers();
    assert_eq!(sum(&counts, |counts| counts.found_dead), 0, "{counts:?}");
    assert_eq!(sum(&counts, |counts| counts.leases_released), 0, "{counts:?}");
    assert_eq!(sum(&counts, |counts| counts.fast_elections), 0, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_goes_to_a_voter_that_answers() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, term) = stable_leader(&cluster).await;
    let [one, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..]
    else {
        panic!("two followers")
    };
    cluster.kill(one);
    let node = cluster.nodes[&leader].clone();
    // The dead node's log may be as long as the other's, so only its silence rules it out.
    node.propose(put(2, 2)).await.unwrap();
    node.transfer_leadership(None).await.unwrap();
    assert_eq!(cluster.leader_after(term.0).await.0, other);
}
