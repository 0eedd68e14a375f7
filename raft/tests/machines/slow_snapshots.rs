//! Tests a state machine whose snapshots block (field report L11).

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex as Gate, PoisonError};

use raft::{Batch, Chunk, CorruptSnapshot, Environment, Limits, Machine, Node};
use resources::types::id::{LogIndex, MasterId};
use resources::types::time::Timestamp;
use test_support::ports::free_address;

use crate::harness::{config, eventually};

/// The progress of a snapshot of `SlowSnapshots`.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Idle,
    Started,
    Released,
}

static STAGE: (Gate<Stage>, Condvar) = (Gate::new(Stage::Idle), Condvar::new());

/// A machine whose snapshots block until the test releases them.
#[derive(Default)]
struct SlowSnapshots(u64);

impl Machine for SlowSnapshots {
    type Command = ();
    type Response = ();
    type Effect = ();
    type Snapshot = u64;

    fn apply(&mut self, _: LogIndex, batch: &Batch<()>, _: impl Fn()) -> Vec<((), Vec<()>)> {
        self.0 += 1;
        batch.commands.iter().map(|()| ((), Vec::new())).collect()
    }
    fn snapshot(&self) -> u64 {
        self.0
    }
    fn chunks(snapshot: &u64) -> impl Iterator<Item = Chunk> {
        let (stage, changed) = &STAGE;
        let mut now = stage.lock().unwrap_or_else(PoisonError::into_inner);
        *now = Stage::Started.max(std::mem::take(&mut *now));
        while *now != Stage::Released {
            now = changed.wait(now).unwrap_or_else(PoisonError::into_inner);
        }
        std::iter::once(Chunk(snapshot.to_le_bytes().to_vec()))
    }
    fn from_chunks(mut chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let bytes = chunks.next().and_then(|chunk| chunk.0.try_into().ok());
        Ok(Self(u64::from_le_bytes(bytes.unwrap_or_default())))
    }
}

/// L11: a very slow snapshot blocks neither writes nor heartbeats, so the term does not change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn l11_a_slow_snapshot_changes_no_leader() {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let peers: BTreeMap<_, _> = (1..=3).map(|id| (MasterId(id), free_address())).collect();
    let mut nodes = Vec::new();
    for (id, dir) in (1..=3).zip(&dirs) {
        let config = config(id, dir, &peers, Limits::default());
        nodes.push(Node::<SlowSnapshots>::start_in(config, Environment::os()).await.unwrap());
    }
    let leads = |node: &&Node<SlowSnapshots>| node.status().last_quorum_ack.is_some();
    let leader = eventually("a leader", || nodes.iter().find(leads).cloned()).await;
    let at = Timestamp::from_nanos(0);
    let write = || leader.propose(Batch { at, wall: at, commands: vec![()] });
    write().await.unwrap();
    let term = leader.status().term;
    let building = tokio::spawn({
        let leader = leader.clone();
        async move { leader.build_snapshot().await }
    });
    let (stage, changed) = &STAGE;
    eventually("the start of the snapshot", || {
        (*stage.lock().unwrap() == Stage::Started).then_some(())
    })
    .await;
    let mut writes = 0;
    let started = std::time::Instant::now();
    while started.elapsed() < leader.status().timing.election_timeout * 3 {
        write().await.unwrap();
        writes += 1;
    }
    *stage.lock().unwrap() = Stage::Released;
    changed.notify_all();
    building.await.unwrap().unwrap();
    assert!(writes > 0);
    assert_eq!(leader.status().term, term, "after {writes} writes");
    assert!(leader.status().snapshot.is_some());
    for node in nodes {
        node.shutdown().await;
    }
}
