//! Benchmarks one node's log on the disk of `TMPDIR`. Prints proposals per second and group commit
//! latency by the number of proposals in flight, and the restart time after a crash with a million
//! entries. It asserts no thresholds.
//!
//! `cargo bench -p holdfast-raft --bench log [-- groups|restart]`
#![expect(clippy::unwrap_used, reason = "any error should abort the benchmark")]
#![expect(clippy::print_stdout, reason = "the numbers are the output")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;
use raft::{Batch, Chunk, CorruptSnapshot, Leadership, Limits, Machine, Node, NodeConfig};
use resources::types::id::{LogIndex, MasterId};
use resources::types::time::Timestamp;

const RUN_TIME: Duration = Duration::from_secs(3);
const LOG_ENTRIES: u64 = 1_000_000;
/// Size of a typical command.
const COMMAND_BYTES: usize = 200;

/// A machine that keeps the last value of each of a thousand keys.
#[derive(Debug, Default, Clone)]
struct LastValues(BTreeMap<u64, String>);

impl Machine for LastValues {
    type Command = (u64, String);
    type Response = u64;
    type Effect = ();
    type Snapshot = LastValues;

    fn apply(
        &mut self,
        _: LogIndex,
        batch: &Batch<Self::Command>,
        _: impl Fn(),
    ) -> Vec<(u64, Vec<()>)> {
        let put = |(key, value): &Self::Command| {
            self.0.insert(key % 1000, value.clone());
            (*key, Vec::new())
        };
        batch.commands.iter().map(put).collect()
    }
    fn snapshot(&self) -> LastValues {
        self.clone()
    }
    fn chunks(snapshot: &LastValues) -> impl Iterator<Item = Chunk> {
        let text: Vec<String> =
            snapshot.0.iter().map(|(key, value)| format!("{key} {value}")).collect();
        std::iter::once(Chunk(text.join("\n").into_bytes()))
    }
    fn from_chunks(chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let bytes: Vec<u8> = chunks.flat_map(|Chunk(bytes)| bytes).collect();
        let text = String::from_utf8(bytes).map_err(|_| CorruptSnapshot::new("no text"))?;
        let pair = |line: &str| {
            let (key, value) = line.split_once(' ')?;
            Some((key.parse().ok()?, value.to_owned()))
        };
        let pairs = text.lines().map(pair).collect::<Option<_>>();
        pairs.map(Self).ok_or_else(|| CorruptSnapshot::new("no pairs"))
    }
}

async fn start(dir: &Path) -> Node<LastValues> {
    let address = "127.0.0.1:29870".to_owned();
    let config = NodeConfig {
        id: MasterId(1),
        peers: BTreeMap::from([(MasterId(1), address)]),
        listen: "127.0.0.1:0".to_owned(),
        addresses: raft::PeerAddresses::default(),
        work_dir: dir.to_owned(),
        advertise: String::new(),
        heartbeat: NodeConfig::HEARTBEAT,
        election_timeout: NodeConfig::ELECTION_TIMEOUT,
        limits: Limits::default(),
    };
    Node::start(config).await.unwrap()
}

async fn wait_until_leader(node: &Node<LastValues>) {
    let mut leadership = node.leadership();
    leadership.wait_for(|now| matches!(now, Leadership::Leading { .. })).await.unwrap();
}

fn batch(key: u64) -> Batch<(u64, String)> {
    let (at, wall) = (Timestamp::from_nanos(1), Timestamp::from_nanos(1));
    Batch { at, wall, commands: vec![(key, "x".repeat(COMMAND_BYTES))] }
}

/// Proposes `keys` with at most `in_flight` proposals outstanding.
async fn write(node: &Node<LastValues>, keys: impl Iterator<Item = u64>, in_flight: usize) {
    let proposals = futures::stream::iter(keys.map(|key| node.propose(batch(key))));
    let results = proposals.buffer_unordered(in_flight);
    let check = |result: Result<_, raft::ProposeError>| async move {
        result.unwrap();
    };
    results.for_each(check).await;
}

async fn groups() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    wait_until_leader(&node).await;
    for in_flight in [1, 8, 64, 512] {
        let (began, mut written) = (Instant::now(), 0);
        while began.elapsed() < RUN_TIME {
            write(&node, written..written + 1000, in_flight).await;
            written += 1000;
        }
        let millis = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64() * 1e3;
        let status = node.status();
        println!(
            "{in_flight:>4} in flight: {:>7.0} entries/s, group p50 {:.2} ms, p99 {:.2} ms",
            f64::from(u32::try_from(written).unwrap()) / began.elapsed().as_secs_f64(),
            millis(status.commit_p50),
            millis(status.commit_p99),
        );
    }
    node.shutdown().await;
}

async fn restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    wait_until_leader(&node).await;
    let began = Instant::now();
    write(&node, 0..LOG_ENTRIES, 512).await;
    println!("{LOG_ENTRIES} entries written in {:.1?}", began.elapsed());
    // This flushes the database, so it is nearly idle when the files are copied.
    node.set_cluster_id("bench").await.unwrap();
    write(&node, 0..5_000, 512).await;
    // Copy the files as a crash would leave them.
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(dir.path()).unwrap() {
        let file = file.unwrap();
        println!("  {:?}: {} KiB", file.file_name(), file.metadata().unwrap().len() >> 10);
        fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    node.shutdown().await;
    let began = Instant::now();
    let node = start(copy.path()).await;
    let started = began.elapsed();
    let status = node.status();
    wait_until_leader(&node).await;
    let leading = began.elapsed();
    node.propose(batch(0)).await.unwrap();
    println!(
        "killed and started: open after {started:.0?}, leads after {leading:.0?}, answers after \
         {:.0?}; log {:?} to {:?}",
        began.elapsed(),
        status.purged,
        status.last_log,
    );
    node.shutdown().await;
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let selected: Vec<String> =
        std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let is_wanted =
        |name: &str| selected.is_empty() || selected.iter().any(|wanted| wanted == name);
    if is_wanted("groups") {
        groups().await;
    }
    if is_wanted("restart") {
        restart().await;
    }
}
