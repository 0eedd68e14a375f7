//! Checks that the offline tools report where a broken log fails.

use std::collections::BTreeSet;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use resources::types::id::LogIndex;
use tempfile::TempDir;

use super::{EntryContent, Offline, ReplayError, salvage};
use crate::adapter::codec;
use crate::adapter::env::Environment;
use crate::adapter::types::{CommittedLeaderId, Entry, LogId, Proposal, Types};
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::rows::{IDENTITY_VERSION, LOG};
use crate::log::store::LogStore;
use crate::machine::{Batch, Chunk, CorruptSnapshot, Machine};

/// A machine that counts commands.
#[derive(Default)]
struct Count(u64);

impl Machine for Count {
    type Command = u64;
    type Response = ();
    type Effect = ();
    type Snapshot = u64;

    fn apply(&mut self, _: LogIndex, batch: &Batch<u64>, _: impl Fn()) -> Vec<((), Vec<()>)> {
        self.0 += batch.commands.len() as u64;
        batch.commands.iter().map(|_| ((), Vec::new())).collect()
    }
    fn snapshot(&self) -> u64 {
        self.0
    }
    fn chunks(snapshot: &u64) -> impl Iterator<Item = Chunk> {
        std::iter::once(Chunk(snapshot.to_be_bytes().to_vec()))
    }
    fn from_chunks(mut chunks: impl Iterator<Item = Chunk>) -> Result<Self, CorruptSnapshot> {
        let Chunk(bytes) = chunks.next().ok_or_else(|| CorruptSnapshot::new("no chunk"))?;
        let bytes = bytes.try_into().map_err(|_| CorruptSnapshot::new("not 8 bytes"))?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}

/// Writes a log of ten entries with one command each. The entry at `bad` cannot be decoded.
async fn log(dir: &TempDir, bad: u64) {
    let mut log = LogStore::<Count>::open(
        &Environment::os(),
        &Files::in_dir(dir.path()).log,
        &Limits::default(),
    )
    .unwrap();
    let entries = (0..10).map(|index| {
        let batch = Batch { at: Default::default(), wall: Default::default(), commands: vec![7] };
        let bytes = if index == bad { vec![0xc1; 9].into() } else { codec::encode_batch(&batch) };
        let id = LogId::new(CommittedLeaderId::new(1), index);
        Entry::<Count>::new(id, EntryPayload::Normal(Proposal::from_bytes(bytes)))
    });
    let (flushed, done) = Types::<Count>::oneshot();
    log.append(entries.collect::<Vec<_>>(), IOFlushed::signal(flushed)).await.unwrap();
    done.await.unwrap().unwrap();
    let identity = proto::holdfast::raft::Identity {
        version: IDENTITY_VERSION,
        node: 1,
        ..Default::default()
    };
    log.set_identity(identity).await.unwrap();
    log.close().await.unwrap();
}

#[tokio::test]
async fn entry_that_cannot_be_applied_is_named_and_can_be_left_out() {
    let dir = tempfile::tempdir().unwrap();
    log(&dir, 6).await;
    let offline = Offline::<Count>::open(dir.path()).await.unwrap();
    let failed = offline.replay(offline.last_index(), &BTreeSet::new()).await.unwrap_err();
    let ReplayError::Entry(entry) = failed else { panic!("{failed}") };
    assert_eq!(entry.index, LogIndex(6));
    let skipped =
        offline.replay(offline.last_index(), &BTreeSet::from([LogIndex(6)])).await.unwrap();
    assert!(matches!(skipped[0].content, EntryContent::Unreadable { .. }), "{skipped:?}");
    assert_eq!(offline.read(|index, count| (index, count.0)), (LogIndex(9), 9));
    offline.close().await.unwrap();
}

#[tokio::test]
async fn damaged_log_is_read_up_to_the_damage() {
    let dir = tempfile::tempdir().unwrap();
    log(&dir, 99).await;
    let database = redb::Database::open(Files::in_dir(dir.path()).log).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(LOG).unwrap().insert(4, [0xff; 30].as_slice()).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let opened = Offline::<Count>::open(dir.path()).await.map(drop);
    assert!(matches!(opened, Err(StartError::Corrupt { .. })), "{opened:?}");
    let salvaged = salvage::<u64>(dir.path(), LogIndex(1), LogIndex(9)).unwrap();
    let indexes: Vec<u64> = salvaged.entries.iter().map(|entry| entry.index.0).collect();
    assert_eq!(indexes, [1, 2, 3]);
    assert!(salvaged.damage.unwrap().contains("entry 4"));
}

#[tokio::test]
async fn uninitialised_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let opened = Offline::<Count>::open(dir.path()).await.map(drop);
    assert!(matches!(opened, Err(StartError::Empty { .. })), "{opened:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "no file is created");
}
