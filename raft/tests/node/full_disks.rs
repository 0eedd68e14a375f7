//! Tests nodes whose writes fail for lack of space, beside a file that takes every freed byte.

use std::sync::Arc;
use std::time::Duration;

use raft::adapter::env::{OsNetwork, TaskExecutor};
use raft::{
    Archive, Batch, Chunk, CorruptSnapshot, Environment, Leadership, Limits, Machine, Node,
    ProposeError,
};
use raft_test_support::disk::{Filler, SimDisk};
use raft_test_support::recorder::Recorder;
use raft_test_support::register::{Put, Register, Replaced, padded};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use resources::types::id::LogIndex;
use tokio::time::timeout;

use crate::faults::config;
use crate::harness::{Cluster, eventually, with_timeout};

const JOURNAL_BYTES: usize = 32 << 10;
const ENTRY_BYTES: usize = 1000;
/// Longer than any operation takes in paused time, unless it waits for space.
const STALL: Duration = Duration::from_secs(5);

fn limits() -> Limits {
    Limits {
        journal_bytes: JOURNAL_BYTES,
        snapshot_entries: 25,
        kept_entries: 5,
        cache_bytes: 4 << 10,
        audit_log_bytes: 4 << 20,
        ..Limits::default()
    }
}

/// A cluster of one node, which runs in paused time.
struct Single {
    disk: SimDisk,
    fatal: Recorder,
    node: Node<Register>,
    acknowledged: Vec<u64>,
    next_key: u64,
}

impl Single {
    async fn start() -> Self {
        // A small cache makes the databases read their deferred pages back.
        let (disk, fatal) = (SimDisk::default().with_page_cache(16 << 10), Recorder::default());
        let node = Self::open(&disk, &fatal).await;
        Self { disk, fatal, node, acknowledged: Vec::new(), next_key: 0 }
    }

    async fn open<M: Machine>(disk: &SimDisk, fatal: &Recorder) -> Node<M> {
        let environment = Environment {
            network: Arc::new(OsNetwork),
            disk: Arc::new(disk.clone()),
            executor: Arc::new(TaskExecutor),
            fatal: Arc::new(fatal.clone()),
        };
        timeout(STALL, Node::start_in(config(limits()), environment)).await.unwrap().unwrap()
    }

    /// Restarts the node, after a power failure with this seed if there is one.
    async fn restart(&mut self, power_failure: Option<u64>) {
        assert_eq!(self.fatal.errors(), [""; 0]);
        power_failure.into_iter().for_each(|seed| self.disk.cut_power(seed));
        timeout(STALL, self.node.clone().shutdown()).await.unwrap();
        assert!(power_failure.is_some() || self.fatal.errors().is_empty());
        self.fatal = Recorder::default();
        self.node = Self::open(&self.disk, &self.fatal).await;
    }

    /// Returns whether the write was acknowledged.
    async fn write(&mut self, bytes: usize) -> bool {
        let (key, mut leadership) = (self.next_key, self.node.leadership());
        self.next_key += 1;
        let writing = async {
            drop(leadership.wait_for(|now| matches!(now, Leadership::Leading { .. })).await);
            self.node.propose(padded(key, key, bytes)).await
        };
        let is_acknowledged = matches!(timeout(STALL, writing).await, Ok(Ok(_)));
        self.acknowledged.extend(is_acknowledged.then_some(key));
        is_acknowledged
    }

    /// Frees the disk, and checks that the node resumes and has lost nothing.
    async fn check_recovery(&mut self) {
        self.disk.free_space();
        let has_resumed = || {
            let status = self.node.status();
            (!status.is_disk_full && status.disk_stalled.is_none()).then_some(())
        };
        eventually("the end of the stall", has_resumed).await;
        assert!(self.write(0).await);
        let is_lost = |key: &&u64| self.node.read(|register| register.get(**key)).is_none();
        assert_eq!(self.acknowledged.iter().find(is_lost), None);
        self.node.build_snapshot().await.unwrap();
        let ranges = self.node.verify_audit_log(LogIndex(u64::MAX)).await.unwrap();
        assert_eq!(ranges.len(), 1, "the audit log has a gap: {ranges:?}");
        assert_eq!(self.fatal.errors(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_reserve_is_a_segment_and_survives_restarts() {
    let mut single = Single::start().await;
    assert!(single.write(0).await);
    single.disk.fill(0, Filler::Growing);
    for round in 0..20 {
        single.restart((round % 2 == 0).then_some(round)).await;
        assert!(single.node.status().is_disk_full);
        assert!(single.write(ENTRY_BYTES).await, "round {round}");
    }
    assert_eq!(single.node.build_snapshot().await, Err(ProposeError::DiskFull));
    while single.write(ENTRY_BYTES).await {}
    assert!(single.node.status().disk_stalled.is_some());
    single.restart(None).await;
    single.check_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_needs_no_disk_space() {
    let mut single = Single::start().await;
    assert!(single.write(ENTRY_BYTES).await);
    single.disk.fill(0, Filler::Growing);
    let parts = single.node.export().await.unwrap().collect::<Result<Vec<_>, _>>().unwrap();
    let archive = Archive::read(parts.concat().as_slice()).unwrap();
    assert!(archive.to_machine::<Register>().unwrap().get(0).is_some());
    let status = single.node.status();
    assert_eq!((status.applied, status.snapshot), (Some(archive.index()), None));
}

/// A machine whose snapshots have as many chunks of 60 kB as the last written value.
#[derive(Default)]
struct Large(usize);

impl Machine for Large {
    type Command = Put;
    type Response = Replaced;
    type Effect = u64;
    type Snapshot = usize;

    fn apply(
        &mut self,
        index: LogIndex,
        batch: &Batch<Put>,
        step: impl Fn(),
    ) -> Vec<(Replaced, Vec<u64>)> {
        self.0 = batch.commands[0].value.try_into().unwrap();
        Register::default().apply(index, batch, step)
    }
    fn snapshot(&self) -> usize {
        self.0
    }
    fn chunks(count: &usize) -> impl Iterator<Item = Chunk> {
        std::iter::repeat_n(Chunk(vec![7; 60_000]), *count)
    }
    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        Ok(Self(chunks.count()))
    }
}

async fn resize(node: &Node<Large>, chunks: u64) {
    drop(node.leadership().wait_for(|now| matches!(now, Leadership::Leading { .. })).await);
    node.propose(padded(0, chunks, 0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn releasing_data_frees_a_disk_that_the_snapshot_fills() {
    let (disk, fatal) = (SimDisk::default(), Recorder::default());
    let node = Single::open::<Large>(&disk, &fatal).await;
    resize(&node, 200).await;
    node.build_snapshot().await.unwrap();
    disk.fill(500_000, Filler::Idle);
    eventually("a full disk", || node.status().is_disk_full.then_some(())).await;
    resize(&node, 1).await;
    eventually("free space", || (!node.status().is_disk_full).then_some(())).await;
    disk.cut_power(0);
    assert_eq!(fatal.errors(), [""; 0]);
    node.shutdown().await;
    let node = Single::open::<Large>(&disk, &Recorder::default()).await;
    assert_eq!(node.read(|large| large.0), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restart_frees_the_space_of_a_snapshot_that_did_not_fit() {
    let (disk, fatal) = (SimDisk::default(), Recorder::default());
    let node = Single::open::<Large>(&disk, &fatal).await;
    resize(&node, 200).await;
    let stored = node.build_snapshot().await.unwrap();
    resize(&node, 200).await;
    disk.fill(8 << 20, Filler::Idle);
    assert_eq!(node.build_snapshot().await, Err(ProposeError::DiskFull));
    node.shutdown().await;

    let node = Single::open::<Large>(&disk, &fatal).await;
    assert_eq!((node.status().is_disk_full, node.status().snapshot), (false, Some(stored)));
    resize(&node, 200).await;
    assert_eq!(fatal.errors(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_group_that_must_grow_its_segment_waits_for_space() {
    let mut single = Single::start().await;
    assert!(single.write(0).await);
    single.disk.fill(0, Filler::Growing);
    assert!(!single.write(JOURNAL_BYTES * 2).await);
    single.check_recovery().await;
    assert!(single.node.read(|register| register.get(1)).is_some());
}

#[tokio::test(start_paused = true)]
async fn no_order_of_full_disks_and_restarts_loses_a_write() {
    for seed in 0..12 {
        let (mut random, mut single) = (StdRng::seed_from_u64(seed), Single::start().await);
        assert!(single.write(0).await);
        for _ in 0..30 {
            match random.random_range(0..10) {
                0 => single.disk.free_space(),
                1 | 2 => single.disk.fill(random.random_range(0..60_000), Filler::Growing),
                3 => single.restart(None).await,
                4 => single.restart(Some(random.random())).await,
                _ => {
                    let mut left = random.random_range(1..25);
                    while left > 0 && single.write(random.random_range(0..3 * ENTRY_BYTES)).await {
                        left -= 1;
                    }
                }
            }
        }
        println!("seed {seed}: {} refused writes", single.disk.refused_writes());
        single.check_recovery().await;
        single.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_falls_behind_and_a_second_one_leaves_no_space() {
    let mut cluster = Cluster::new(3, limits());
    for id in 1..=3 {
        cluster.disks.insert(id, SimDisk::default());
        cluster.start_node(id).await;
    }
    let (id, _) = cluster.leader_after(0).await;
    let (leader, first, second) = (&cluster.nodes[&id], id % 3 + 1, (id + 1) % 3 + 1);
    cluster.disks[&first].fill(0, Filler::Growing);
    for key in 0..300 {
        assert!(!leader.is_out_of_space());
        with_timeout("a write", leader.propose(padded(key, key, ENTRY_BYTES))).await.unwrap();
    }
    eventually("a stalled follower", || cluster.nodes[&first].status().disk_stalled).await;
    cluster.disks[&second].fill(0, Filler::Growing);
    eventually("a lack of space", || leader.is_out_of_space().then_some(())).await;
    cluster.write(1000).await;
    cluster.disks.values().for_each(SimDisk::free_space);
    eventually("free space", || (!leader.is_out_of_space()).then_some(())).await;
    cluster.converge().await;
    assert!((1..=3).all(|id| cluster.fatal(id).is_empty()));
}
