//! Tests a state machine whose commands wait at a gate. All nodes run consensus on the test's only
//! thread, so any wait for `apply` there would stop every heartbeat.

use std::cell::Cell;
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::{Batch, Chunk, CorruptSnapshot, Leadership, Limits, Machine, Node};
use resources::types::id::{LogIndex, MasterId, Term};
use resources::types::time::Timestamp;
use tempfile::TempDir;
use test_support::ports::free_address;
use tokio::task::JoinHandle;

use crate::harness::{config, eventually, with_timeout};

/// More heartbeats than fit into any election timeout of these nodes, or into `SHORT_STALL`.
const HEARTBEATS: usize = 40;
const SHORT_STALL: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Gated(Option<Mutex<mpsc::Receiver<()>>>);

impl Machine for Gated {
    type Command = ();
    type Response = ();
    type Effect = ();
    type Snapshot = ();

    fn apply(
        &mut self,
        _: LogIndex,
        batch: &Batch<()>,
        on_progress: impl Fn(),
    ) -> Vec<((), Vec<()>)> {
        for () in &batch.commands {
            if let Some(gate) = &self.0 {
                let passed = gate.lock().recv_timeout(Duration::from_secs(120));
                assert_ne!(passed, Err(mpsc::RecvTimeoutError::Timeout), "the test is blocked");
            }
            on_progress();
        }
        vec![((), Vec::new()); batch.commands.len()]
    }
    fn snapshot(&self) {}
    fn chunks((): &()) -> impl Iterator<Item = Chunk> {
        std::iter::empty()
    }
    fn from_chunks(_: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        Ok(Self::default())
    }
}

/// Closes a node's gate. Each message lets one command pass, and dropping the sender opens it.
fn close_gate(node: &Node<Gated>) -> mpsc::Sender<()> {
    let (sender, gate) = mpsc::channel();
    node.corrupt_state(|machine| machine.0 = Some(Mutex::new(gate)));
    sender
}

fn is_leading(node: &Node<Gated>) -> bool {
    matches!(node.status().leadership, Leadership::Leading { .. })
}

/// Starts to propose entries, one after the other.
fn write(node: &Node<Gated>, entries: u64, commands: usize) -> JoinHandle<()> {
    let (node, at) = (node.clone(), Timestamp::from_nanos(0));
    tokio::spawn(async move {
        for _ in 0..entries {
            node.propose(Batch { at, wall: at, commands: vec![(); commands] }).await.unwrap();
        }
    })
}

/// Waits until `peer` hears from `node` that it is stalled, or that it is not.
async fn wait_for_stall(node: &Node<Gated>, peer: &Node<Gated>, is_stalled: bool) {
    const PAUSE: Duration = Duration::from_millis(50);
    let probing = async {
        while peer.probe_peer(node.status().id).await.unwrap().unhealthy.is_empty() == is_stalled {
            tokio::time::sleep(PAUSE).await;
        }
    };
    with_timeout("a change of health", Box::pin(probing)).await;
}

struct Cluster {
    /// The first one is the leader of `term`.
    nodes: Vec<Node<Gated>>,
    term: Term,
    _dirs: Vec<TempDir>,
}

impl Cluster {
    async fn start(apply_stall: Duration) -> Self {
        // Digests need the state too, so they are requested while it is locked.
        let divergence_check_interval = Duration::from_millis(100);
        let limits = Limits { divergence_check_interval, apply_stall, ..Limits::default() };
        let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let peers = (1..=3).map(|id| (MasterId(id), free_address())).collect();
        let mut nodes: Vec<Node<Gated>> = Vec::new();
        for (id, dir) in (1..=3).zip(&dirs) {
            let starting = Node::start(config(id, dir, &peers, limits.clone()));
            nodes.push(Box::pin(starting).await.unwrap());
        }
        let leader = eventually("a leader", || nodes.iter().position(is_leading)).await;
        nodes.swap(0, leader);
        write(&nodes[0], 1, 1).await.unwrap();
        let cluster = Self { term: nodes[0].status().term, nodes, _dirs: dirs };
        cluster.converge().await;
        cluster
    }

    /// Waits for acknowledged heartbeats, and checks that there was no election.
    async fn keeps_its_leader(&self, heartbeats: usize) {
        let previous = Cell::new(Duration::ZERO);
        for _ in 0..heartbeats {
            eventually("an acknowledged heartbeat", || {
                let age = self.nodes[0].status().last_quorum_ack?;
                (age < previous.replace(age)).then_some(())
            })
            .await;
        }
        assert!(is_leading(&self.nodes[0]));
        assert!(self.nodes.iter().all(|node| node.status().term == self.term));
    }

    /// Waits until a node leads a later term.
    async fn next_leader(&self) -> &Node<Gated> {
        let find = || self.nodes.iter().find(|it| is_leading(it) && it.status().term > self.term);
        eventually("the next leader", find).await
    }

    async fn converge(&self) {
        let is_current = |node: &Node<Gated>| node.status().digest == self.nodes[0].status().digest;
        eventually("equal digests", || self.nodes.iter().all(is_current).then_some(())).await;
    }

    async fn stop(self) {
        self.converge().await;
        for node in self.nodes {
            node.shutdown().await;
        }
    }
}

#[tokio::test]
async fn an_entry_delays_no_heartbeat_and_no_vote() {
    let cluster = Cluster::start(Duration::MAX).await;
    let gates: Vec<_> = cluster.nodes.iter().map(close_gate).collect();
    let writing = write(&cluster.nodes[0], 1, 1);
    cluster.keeps_its_leader(HEARTBEATS).await;
    cluster.nodes[0].transfer_leadership(None).await.unwrap();
    cluster.next_leader().await;
    assert!(!writing.is_finished());
    drop(gates);
    with_timeout("the write", writing).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn a_long_entry_that_makes_progress_is_no_stall() {
    let cluster = Cluster::start(SHORT_STALL).await;
    cluster.keeps_its_leader(3).await;
    let gates: Vec<_> = cluster.nodes.iter().map(close_gate).collect();
    let writing = write(&cluster.nodes[0], 1, HEARTBEATS);
    for _ in 0..HEARTBEATS {
        cluster.keeps_its_leader(1).await;
        let leader = &cluster.nodes[0];
        assert!(leader.status().has_caught_up && leader.progress().stalls().is_empty());
        gates.iter().for_each(|gate| gate.send(()).unwrap());
    }
    with_timeout("the write", writing).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn slow_followers_slow_the_writer_down() {
    let (cluster, limit) = (Cluster::start(Duration::MAX).await, Limits::default().apply_backlog);
    let followers = &cluster.nodes[1..];
    let gates: Vec<_> = followers.iter().map(close_gate).collect();
    let writing = write(&cluster.nodes[0], limit * 4, 1);
    let backlog = |node: &Node<Gated>| node.status().last_log.unwrap().0 - node.status().digest.0.0;
    eventually("a backlog", || followers.iter().find(|it| backlog(it) > limit)).await;
    cluster.keeps_its_leader(HEARTBEATS).await;
    assert!(followers.iter().all(|it| backlog(it) < limit * 3) && !writing.is_finished());
    drop(gates);
    with_timeout("the writes", writing).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn a_hung_leader_gives_way_and_can_lead_after_it_recovers() {
    let cluster = Cluster::start(SHORT_STALL).await;
    let hung = &cluster.nodes[0];
    let (gate, writing) = (close_gate(hung), write(hung, 1, 1));
    let next = cluster.next_leader().await;
    assert!(!is_leading(hung));
    with_timeout("a write without it", write(next, 1, 1)).await.unwrap();
    drop(gate);
    with_timeout("its write", writing).await.unwrap();
    wait_for_stall(hung, next, false).await;
    cluster.converge().await;
    next.transfer_leadership(Some(hung.status().id)).await.unwrap();
    eventually("its return", || is_leading(hung).then_some(())).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_hung_follower_does_not_take_over() {
    let cluster = Cluster::start(SHORT_STALL).await;
    let (leader, hung) = (&cluster.nodes[0], &cluster.nodes[1]);
    let gate = close_gate(hung);
    write(leader, 1, 1).await.unwrap();
    wait_for_stall(hung, leader, true).await;
    cluster.keeps_its_leader(1).await;
    // The result depends on which of the other two campaigns first.
    let _outcome = leader.transfer_leadership(Some(hung.status().id)).await;
    let next = cluster.next_leader().await;
    assert_ne!(next.status().id, hung.status().id);
    with_timeout("a write without it", write(next, 1, 1)).await.unwrap();
    drop(gate);
    cluster.stop().await;
}
