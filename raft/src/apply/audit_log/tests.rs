//! Checks that the audit log survives restarts, rotates its files and detects tampering.

use resources::types::time::Timestamp;
use tempfile::TempDir;

use super::*;
use crate::log::storage_tests::Sum;
use crate::machine::Batch;

/// An audit log and its digest chain, driven as `apply` drives them.
struct Rig {
    dir: TempDir,
    bytes_max: u64,
    trail: Trail,
    digest: Checksum,
    index: u64,
}

impl Rig {
    fn new(bytes_max: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let trail = Trail::new(&Environment::os(), dir.path(), bytes_max);
        Self { dir, bytes_max, trail, digest: [0; 32], index: 0 }
    }

    /// Applies a batch that adds a number. Odd indexes stand for entries without a batch.
    fn add(&mut self, number: u64) {
        let at = Timestamp::default();
        let batch = codec::encode_batch(&Batch { at, wall: at, commands: vec![number] });
        let responses = codec::pack(&[number]);
        self.index += 2;
        let digest = link(&self.digest, &batch, &responses);
        self.trail.note(self.index, self.digest, (&batch, responses));
        self.digest = digest;
    }

    /// Reopens the audit log, as a restarted process does.
    fn restart(&mut self) {
        self.trail = Trail::off();
        self.trail = Trail::new(&Environment::os(), self.dir.path(), self.bytes_max);
    }

    async fn verify(&self) -> Vec<(u64, u64, bool)> {
        let found = self.trail.verify(LogIndex(u64::MAX)).await.unwrap();
        let told = |s: &Stretch| (s.first.0, s.last.0, s.digest == self.digest);
        found.iter().map(told).collect()
    }
}

#[tokio::test]
async fn record_goes_on_after_a_restart() {
    let mut rig = Rig::new(1 << 20);
    (1..=3).for_each(|number| rig.add(number));
    rig.trail.sync().await;
    let (digest, index) = (rig.digest, rig.index);
    rig.restart();
    // A restarted node reapplies everything after its snapshot.
    (rig.digest, rig.index) = ([0; 32], 0);
    (1..=4).for_each(|number| rig.add(number));
    assert_eq!(rig.verify().await, [(2, 8, true)]);
    let upto = rig.trail.verify(LogIndex(index)).await.unwrap();
    assert_eq!((upto[0].last.0, upto[0].digest), (index, digest));
    let read = rig.trail.read::<Sum>(0).await.unwrap().unwrap();
    let commands: Vec<u64> = read.iter().flat_map(|entry| entry.batch.commands.clone()).collect();
    assert_eq!(commands, [1, 2, 3, 4]);
    assert!(rig.trail.read::<Sum>(1).await.unwrap().is_none());
}

#[tokio::test]
async fn oldest_entries_make_room() {
    let mut rig = Rig::new(8 << 10);
    for number in 0..500 {
        rig.add(number);
        if number % 7 == 0 {
            rig.trail.sync().await;
        }
    }
    let found = rig.verify().await;
    assert_eq!(found.len(), 1, "{found:?}");
    let (first, last, is_whole) = found[0];
    assert!(first > 2 && last == 1_000 && is_whole, "{found:?}");
    rig.restart();
    assert_eq!(rig.verify().await, found);
}

#[tokio::test]
async fn changes_and_gaps_break_the_chain() {
    let mut rig = Rig::new(1 << 20);
    (1..=3).for_each(|number| rig.add(number));
    rig.trail.sync().await;
    // Simulate a gap: the node installed the leader's snapshot and skipped an entry.
    let before = rig.index;
    rig.trail = Trail::off();
    rig.add(4);
    rig.restart();
    rig.add(5);
    assert_eq!(rig.verify().await, [(2, before, false), (before + 4, before + 4, true)]);

    // Tamper with the first entry and fix its CRC.
    rig.restart();
    let path = rig.dir.path().join("trail-0");
    let mut bytes = std::fs::read(&path).unwrap();
    let length = u32::from_be_bytes(bytes[25..29].try_into().unwrap()) as usize;
    let first = 33..33 + length;
    bytes[first.end - 1] = 9;
    let checksum = crc32fast::hash(&bytes[first]).to_be_bytes();
    bytes[29..33].copy_from_slice(&checksum);
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(rig.verify().await.len(), 3, "the first entry is a range of its own");
}
