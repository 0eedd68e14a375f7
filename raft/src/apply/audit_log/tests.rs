//! Checks that the audit log survives restarts, rotates its files and detects tampering.

use resources::types::time::Timestamp;
use tempfile::TempDir;

use super::*;
use crate::machine::Batch;

/// An audit log and its digest chain, driven as `apply` drives them.
struct Fixture {
    dir: TempDir,
    bytes_max: u64,
    audit_log: AuditLog,
    digest: Checksum,
    index: u64,
}

impl Fixture {
    fn new(bytes_max: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let audit_log = AuditLog::new(&Environment::os(), dir.path(), bytes_max);
        Self { dir, bytes_max, audit_log, digest: [0; 32], index: 0 }
    }

    /// Applies a batch that adds a number. Odd indexes stand for entries without a batch.
    fn add(&mut self, number: u64) {
        let at = Timestamp::default();
        let batch = codec::encode_batch(&Batch { at, wall: at, commands: vec![number] });
        let responses = msgpack::encode(&[number]);
        self.index += 2;
        let digest = chain_digest(&self.digest, &batch, &responses);
        self.audit_log.append(self.index, self.digest, &batch, responses);
        self.digest = digest;
    }

    /// Reopens the audit log, as a restarted process does.
    fn restart(&mut self) {
        self.audit_log = AuditLog::disabled();
        self.audit_log = AuditLog::new(&Environment::os(), self.dir.path(), self.bytes_max);
    }

    async fn verify(&self) -> Vec<(u64, u64, bool)> {
        let ranges = self.audit_log.verify(LogIndex(u64::MAX)).await.unwrap();
        let summarize = |s: &AuditRange| (s.first.0, s.last.0, s.digest == self.digest);
        ranges.iter().map(summarize).collect()
    }
}

#[tokio::test]
async fn audit_log_continues_after_a_restart() {
    let mut fixture = Fixture::new(1 << 20);
    (1..=3).for_each(|number| fixture.add(number));
    fixture.audit_log.sync().await;
    let (digest, index) = (fixture.digest, fixture.index);
    fixture.restart();
    // A restarted node reapplies everything after its snapshot.
    (fixture.digest, fixture.index) = ([0; 32], 0);
    (1..=4).for_each(|number| fixture.add(number));
    assert_eq!(fixture.verify().await, [(2, 8, true)]);
    let upto = fixture.audit_log.verify(LogIndex(index)).await.unwrap();
    assert_eq!((upto[0].last.0, upto[0].digest), (index, digest));
    let read = fixture.audit_log.read(0).await.unwrap().unwrap();
    let commands: Vec<u64> =
        read.iter().flat_map(|entry| entry.decode::<u64, u64>().unwrap().batch.commands).collect();
    assert_eq!(commands, [1, 2, 3, 4]);
    assert!(fixture.audit_log.read(1).await.unwrap().is_none());
}

#[tokio::test]
async fn oldest_entries_are_dropped() {
    let mut fixture = Fixture::new(8 << 10);
    for number in 0..500 {
        fixture.add(number);
        if number % 7 == 0 {
            fixture.audit_log.sync().await;
        }
    }
    let ranges = fixture.verify().await;
    assert_eq!(ranges.len(), 1, "{ranges:?}");
    let (first, last, is_intact) = ranges[0];
    assert!(first > 2 && last == 1_000 && is_intact, "{ranges:?}");
    fixture.restart();
    assert_eq!(fixture.verify().await, ranges);
}

#[tokio::test]
async fn changes_and_gaps_break_the_chain() {
    let mut fixture = Fixture::new(1 << 20);
    (1..=3).for_each(|number| fixture.add(number));
    fixture.audit_log.sync().await;
    // Simulate a gap: the node installed the leader's snapshot and skipped an entry.
    let before = fixture.index;
    fixture.audit_log = AuditLog::disabled();
    fixture.add(4);
    fixture.restart();
    fixture.add(5);
    assert_eq!(fixture.verify().await, [(2, before, false), (before + 4, before + 4, true)]);

    // Tamper with the first entry and fix its CRC.
    fixture.restart();
    let path = fixture.dir.path().join("trail-0");
    let mut bytes = std::fs::read(&path).unwrap();
    let length = u32::from_be_bytes(bytes[25..29].try_into().unwrap()) as usize;
    let first = 33..33 + length;
    bytes[first.end - 1] = 9;
    let checksum = crc32fast::hash(&bytes[first]).to_be_bytes();
    bytes[29..33].copy_from_slice(&checksum);
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(fixture.verify().await.len(), 3, "the first entry is a range of its own");
}

#[tokio::test]
async fn a_hung_reader_delays_no_write_and_skips_reused_files() {
    let mut fixture = Fixture::new(8 << 10);
    fixture.add(0);
    let shared = fixture.audit_log.0.clone().unwrap();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel();
    let reader = shared.read(move |files| {
        started.send(()).unwrap();
        released.recv().unwrap();
        files[0].read()
    });
    let writer = async {
        has_started.await.unwrap();
        (1..500).for_each(|number| fixture.add(number));
        fixture.audit_log.sync().await;
        assert_eq!(fixture.verify().await.len(), 1);
        release.send(()).unwrap();
    };
    assert_eq!(tokio::join!(reader, writer).0.unwrap(), None);
}
