//! Tests probes of peers and the choice of a successor.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use raft::Limits;
use resources::types::id::MasterId;

use crate::harness::{Cluster, eventually};

#[tokio::test]
async fn probe_returns_the_report_and_clock_of_a_peer() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (leader, _) = cluster.leader_after(0).await;
    cluster.converge().await;
    let (from, to) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let node = cluster.nodes[&from].clone();
    for (size, expected) in [(0, 0), (16_384, 16_384), (16_385, 0), (3, 3)] {
        cluster.nodes[&to].publish_report(vec![7; size].into());
        let before = SystemTime::now() - Duration::from_micros(1);
        let probe = node.probe_peer(MasterId(to)).await.unwrap();
        assert_eq!(probe.report, vec![7_u8; expected]);
        assert!((before..=SystemTime::now()).contains(&probe.wall.unwrap()));
    }
    for id in [from, 9] {
        let expected = format!("master {id} is not a peer of this master");
        assert_eq!(node.probe_peer(MasterId(id)).await, Err(expected));
    }
    cluster.stop_node(to).await;
    let error = node.probe_peer(MasterId(to)).await.unwrap_err();
    assert!(error.starts_with("no response"), "{error}");
    assert_eq!(node.status().failover.found_dead, 0);
}

#[tokio::test]
async fn unfit_member_succeeds_only_if_no_other_responds() {
    let mut cluster = Cluster::start(5, Limits::default()).await;
    for is_running in [true, false] {
        let (leader, term) = cluster.leader_after(0).await;
        cluster.converge().await;
        // Among equals, the highest id would be chosen.
        let fit = if leader == 1 { 2 } else { 1 };
        if !is_running {
            cluster.stop_node(fit).await;
        }
        let node = &cluster.nodes[&leader];
        node.set_unfit((1..=5).filter(|id| *id != fit).map(MasterId).collect::<BTreeSet<_>>());
        let is_known = |it: &raft::Member| it.id.0 == fit && it.is_responsive == Some(is_running);
        eventually("the member's state", || node.membership().into_iter().find(is_known)).await;
        node.transfer_leadership(None).await.unwrap();
        let (next, _) = cluster.leader_after(term.0).await;
        assert_eq!((next == fit, next == leader), (is_running, false));
    }
}
