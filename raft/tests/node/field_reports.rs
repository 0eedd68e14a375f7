//! Regression tests on real sockets for the field reports F08, L01, L03, L06, L08, L18 and L24
//! (see `tests/field-reports.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raft::{Leadership, Limits, MembershipError, Node, Role};
use raft_test_support::register::{Register, padded, put};
use resources::types::id::{LogIndex, MasterId};
use test_support::ports::free_address;

use crate::harness::{Cluster, eventually, with_timeout};
use crate::membership::{add, leader, other_than, promote_when_ready, roles, voters, write};

fn snapshots_every(snapshot_entries: u64) -> Limits {
    Limits { snapshot_entries, kept_entries: 5, ..Limits::default() }
}

/// Retries a membership change on the current leader until it succeeds.
async fn change_until_done(
    cluster: &Cluster,
    change: impl AsyncFn(Node<Register>) -> Result<LogIndex, MembershipError>,
) {
    let changing = async {
        loop {
            match change(cluster.newest_leader().await).await {
                Ok(_) | Err(MembershipError::NotAMember { .. }) => return,
                Err(error) => assert!(error.is_retryable(), "{error}"),
            }
            tokio::task::yield_now().await;
        }
    };
    with_timeout("a change of the members", changing).await;
}

/// F08: under repeated leadership transfers and load, no term has two leaders and no acknowledged
/// write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f08_repeated_leadership_transfers_lose_no_write() {
    let cluster = Cluster::start(3, snapshots_every(200)).await;
    cluster.leader_after(0).await;
    let leaders_by_term: Arc<Mutex<BTreeMap<u64, Vec<u64>>>> = Arc::default();
    let watching = cluster.nodes.iter().map(|(id, node)| {
        let (id, mut leadership, leaders_by_term) =
            (*id, node.leadership(), leaders_by_term.clone());
        tokio::spawn(async move {
            loop {
                if let Leadership::Leading { term } = *leadership.borrow_and_update() {
                    leaders_by_term.lock().entry(term.0).or_default().push(id);
                }
                if leadership.changed().await.is_err() {
                    return;
                }
            }
        })
    });
    let watching: Vec<_> = watching.collect();
    let written = Arc::default();
    let nodes = Arc::new(Mutex::new(cluster.nodes.clone()));
    let writer = tokio::spawn(write(nodes, Arc::clone(&written)));
    let mut transfers = 0;
    while transfers < 60 {
        let node = cluster.newest_leader().await;
        transfers += u32::from(node.transfer_leadership(None).await.is_ok());
    }
    let before = *written.lock();
    eventually("more writes", || (*written.lock() > before + 20).then_some(())).await;
    writer.abort();
    drop(writer.await);
    cluster.leader_after(0).await;
    cluster.converge().await;
    let acknowledged = *written.lock();
    for node in cluster.nodes.values() {
        let lost = (0..acknowledged).find(|key| node.read(|r| r.get(*key)).is_none());
        assert_eq!(lost, None, "of {acknowledged}");
    }
    watching.iter().for_each(tokio::task::JoinHandle::abort);
    let leaders_by_term = leaders_by_term.lock();
    assert!(leaders_by_term.len() >= 60, "{} terms", leaders_by_term.len());
    for (term, leaders) in leaders_by_term.iter() {
        assert!(leaders.iter().all(|id| *id == leaders[0]), "term {term}: {leaders:?}");
    }
}

/// Isolates a leader after it has appended a fourth voter but before it has replicated that.
/// Returns the old and the new leader, or `None` if the entry was replicated.
async fn partition_during_promotion(
    cluster: &mut Cluster,
) -> Option<(Node<Register>, Node<Register>)> {
    let (old, node) = leader(cluster).await;
    let (_, term) = cluster.leader_after(0).await;
    add(cluster, 4).await;
    eventually("a learner that has caught up", || {
        node.membership().iter().any(|m| m.id.0 == 4 && m.lag == Some(0)).then_some(())
    })
    .await;
    let promoting = tokio::spawn({
        let node = node.clone();
        async move { node.promote(MasterId(4)).await }
    });
    while roles(&node)[&4] == Role::Learner && !promoting.is_finished() {
        tokio::task::yield_now().await;
    }
    cluster.faults[&old].pause();
    promoting.abort();
    let next = eventually("another leader", || {
        let mut others = cluster.nodes.iter().filter(|(id, _)| **id != old);
        let leads = |node: &Node<Register>| match *node.leadership().borrow() {
            Leadership::Leading { term: now } => now > term,
            Leadership::Following { .. } | Leadership::Unknown { .. } => false,
        };
        others.find(|(_, node)| leads(node)).map(|(_, node)| node.clone())
    })
    .await;
    let is_split = roles(&node)[&4] == Role::Voter && roles(&next)[&4] == Role::Learner;
    is_split.then_some((node, next))
}

/// L01: installing a snapshot discards an uncommitted membership in the replaced log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l01_snapshot_discards_an_uncommitted_membership() {
    let (mut cluster, node, next) = 'split: {
        for _ in 0..20 {
            let mut cluster = Cluster::start(3, snapshots_every(20)).await;
            if let Some((node, next)) = partition_during_promotion(&mut cluster).await {
                break 'split (cluster, node, next);
            }
        }
        panic!("the fourth voter was replicated in every attempt");
    };
    let (old, term) = (node.status().id.0, node.status().term);
    change_until_done(&cluster, async |node| node.remove(MasterId(4)).await).await;
    cluster.stop_node(4).await;
    cluster.join_node(5).await;
    let address = cluster.address(5).to_owned();
    change_until_done(&cluster, async |node| node.add_learner(MasterId(5), &address).await).await;
    change_until_done(&cluster, async |node| node.promote(MasterId(5)).await).await;
    change_until_done(&cluster, async |node| node.remove(MasterId(5)).await).await;
    cluster.stop_node(5).await;
    let old_last_log = node.status().last_log;
    for key in 0..100 {
        cluster.write(key).await;
    }
    eventually("a purge past the old log", || (next.status().purged > old_last_log).then_some(()))
        .await;
    cluster.faults[&old].resume();
    eventually("the snapshot", || (node.status().snapshot > old_last_log).then_some(())).await;
    cluster.leader_after(term.0).await;
    cluster.converge().await;
    for node in cluster.nodes.values() {
        assert_eq!(roles(node), voters(&[1, 2, 3]), "on {}", node.status().id);
        assert!((0..100).all(|key| node.read(|register| register.get(key)).is_some()));
    }
}

/// L03: a leader dies at various points of its own removal. The others elect a new one, and the
/// removal can be completed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l03_a_leader_that_dies_while_it_is_removed_leaves_a_cluster() {
    for size in [2, 3] {
        for yields in [0, 3, 10, 30, 100, 300] {
            let mut cluster = Cluster::start(size, Limits::default()).await;
            let (old, node) = leader(&cluster).await;
            node.propose(put(1, 1)).await.unwrap();
            let removal = tokio::spawn(async move { node.remove(MasterId(old)).await });
            for _ in 0..yields {
                tokio::task::yield_now().await;
            }
            cluster.kill(old);
            removal.abort();
            drop(removal.await);
            cluster.start_node(old).await;
            let all = cluster.nodes.keys().copied().collect::<Vec<_>>();
            let rest = all.iter().copied().filter(|id| *id != old).collect::<Vec<_>>();
            loop {
                let node = cluster.newest_leader().await;
                let now = roles(&node);
                assert!(now == voters(&all) || now == voters(&rest), "{now:?} of {size}");
                match node.remove(MasterId(old)).await {
                    Ok(_) | Err(MembershipError::NotAMember { .. }) => break,
                    Err(error) => assert!(error.is_retryable(), "{error}"),
                }
            }
            cluster.kill(old);
            cluster.write(2).await;
            let node = cluster.newest_leader().await;
            assert_eq!(roles(&node), voters(&rest));
            assert!(node.read(|register| register.get(1)).is_some(), "acknowledged before");
        }
    }
}

/// L06: membership changes that involve unresponsive nodes end, and do not block the next change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l06_changes_with_unresponsive_members_terminate() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let (id, node) = leader(&cluster).await;
    let hanging = other_than(&cluster, &[id]);
    cluster.faults[&hanging].pause();
    node.propose(put(1, 1)).await.unwrap();
    node.remove(MasterId(hanging)).await.unwrap();
    node.propose(put(2, 2)).await.unwrap();
    // One address accepts connections but never responds; nothing listens at the other.
    let silent_listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for address in [silent_listener.local_addr().unwrap().to_string(), free_address()] {
        let error = node.add_learner(MasterId(9), &address).await.unwrap_err();
        assert!(matches!(error, MembershipError::Unreachable { .. }), "{address}: {error}");
    }
    add(&mut cluster, 4).await;
    promote_when_ready(&node, 4).await;
    let remaining = other_than(&cluster, &[id, hanging, 4]);
    let mut ids = [id, remaining, 4];
    ids.sort_unstable();
    assert_eq!(roles(&node), voters(&ids));
    node.propose(put(3, 3)).await.unwrap();
}

/// L08: the log is compacted after every burst of writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l08_logs_are_bounded_after_every_burst() {
    let cluster = Cluster::start(3, snapshots_every(50)).await;
    let (_, node) = leader(&cluster).await;
    for burst in 0..4 {
        for key in 0..300 {
            node.propose(put(key, burst)).await.unwrap();
        }
        eventually("short logs", || {
            let length = |node: &Node<Register>| {
                let status = node.status();
                Some(status.last_log?.0 - status.purged?.0)
            };
            let short = |node: &Node<Register>| length(node).is_some_and(|length| length <= 100);
            cluster.nodes.values().all(short).then_some(())
        })
        .await;
    }
    cluster.converge().await;
}

/// L18: the databases reuse their free pages across repeated crashes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l18_files_do_not_grow_from_kill_to_kill() {
    const ENTRY_BYTES: usize = 100_000;
    let mut cluster = Cluster::start(1, snapshots_every(20)).await;
    let (dir, mut written) = (cluster.config(1).work_dir, 0);
    for cycle in 0..10 {
        for key in 0..100 {
            let (node, _) = cluster.leader().await;
            node.propose(padded(key, cycle, ENTRY_BYTES)).await.unwrap();
            written += ENTRY_BYTES as u64;
        }
        cluster.kill(1);
        cluster.start_node(1).await;
    }
    let size = |name| std::fs::metadata(dir.join(name)).unwrap().len();
    let kept = size("raft-log.redb") + size("raft-snapshot.redb");
    assert!(kept < written / 2, "{kept} bytes are kept of {written}");
    let (node, _) = cluster.leader().await;
    node.read_barrier().await.unwrap();
    assert_eq!(node.read(|register| register.get(99)).map(|(value, _)| value), Some(9));
}

/// L24: a removed member that is still running does not disturb the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l24_a_removed_member_that_still_runs_disturbs_nobody() {
    let cluster = Cluster::start(3, Limits::default()).await;
    let (id, node) = leader(&cluster).await;
    let removed = other_than(&cluster, &[id]);
    node.remove(MasterId(removed)).await.unwrap();
    let term = node.status().term;
    // Make it repeatedly find the leader dead and request votes.
    cluster.faults[&removed].refuse_probes();
    for key in 0..200 {
        cluster.faults[&removed].close_connections();
        cluster.faults[&id].close_connections();
        node.propose(put(key, key)).await.unwrap();
    }
    assert!(node.status().last_quorum_ack.is_some(), "it leads");
    assert_eq!(node.status().term, term);
}
