//! Runs openraft's storage test suite on our log and state machine, plus cases that it does not
//! cover.

use std::sync::Arc;

use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, RaftLogReader};
use proto::holdfast::raft as wire;
use resources::types::id::LogIndex;
use resources::types::time::Timestamp;
use tempfile::TempDir;

use crate::adapter::codec;
use crate::adapter::env::Environment;
use crate::adapter::types::{CommittedLeaderId, Entry, LogId, Proposal, Types, Vote};
use crate::apply::audit_log::AuditLog;
use crate::apply::state_machine::StateMachine;
use crate::config::Limits;
use crate::log::store::LogStore;
use crate::machine::{Batch, Chunk, CorruptSnapshot, Machine, Section};
use crate::snapshot::store::{AppliedPosition, SnapshotStore, StoredSections};

/// A machine that sums numbers.
#[derive(Default)]
pub(crate) struct Sum(u64);

impl Machine for Sum {
    type Command = u64;
    type Response = u64;
    type Effect = ();
    type Snapshot = u64;

    fn apply(&mut self, _: LogIndex, batch: &Batch<u64>, _: impl Fn()) -> Vec<(u64, Vec<()>)> {
        let add = |number: &u64| {
            self.0 += number;
            (self.0, Vec::new())
        };
        batch.commands.iter().map(add).collect()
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

fn open_log(dir: &TempDir, limits: &Limits) -> LogStore<Sum> {
    LogStore::open(&Environment::os(), &dir.path().join("log"), limits).unwrap()
}

fn open_snapshots(dir: &TempDir) -> Arc<SnapshotStore> {
    Arc::new(SnapshotStore::open(&Environment::os(), &dir.path().join("snapshot")).unwrap())
}

pub(crate) fn id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1), index)
}

pub(crate) fn entry(index: u64, bytes: usize) -> Entry<Sum> {
    let proposal = Proposal::from_bytes(vec![7; bytes].into());
    Entry::<Sum>::new(id(index), EntryPayload::Normal(proposal))
}

/// Appends and waits for the disk.
pub(crate) async fn append(log: &mut LogStore<Sum>, entries: Vec<Entry<Sum>>) {
    let (flushed, done) = Types::<Sum>::oneshot();
    log.append(entries, IOFlushed::signal(flushed)).await.unwrap();
    done.await.unwrap().unwrap();
}

pub(crate) struct Stores;

impl StoreBuilder<Types<Sum>, LogStore<Sum>, StateMachine<Sum>, TempDir> for Stores {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore<Sum>, StateMachine<Sum>), StorageError<Types<Sum>>> {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(&dir, &Limits::default());
        let state =
            StateMachine::open(&Environment::os(), open_snapshots(&dir), AuditLog::disabled())
                .unwrap();
        Ok((dir, log, state))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite() {
    Suite::test_all(Stores).await.unwrap();
}

#[tokio::test]
async fn everything_survives_a_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_log(&dir, &Limits::default());
    append(&mut log, (0..10).map(|index| entry(index, 100)).collect()).await;
    let vote = Vote::new_committed(3, 2);
    log.save_vote(&vote).await.unwrap();
    let last = LogId::new(CommittedLeaderId::new(1), 7);
    log.save_committed(Some(last)).await.unwrap();
    log.truncate_after(Some(LogId::new(CommittedLeaderId::new(1), 8))).await.unwrap();
    log.purge(LogId::new(CommittedLeaderId::new(1), 2)).await.unwrap();
    log.close().await.unwrap();
    drop(log);

    let mut log = open_log(&dir, &Limits::default());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(last));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id.unwrap().index, 2);
    assert_eq!(state.last_log_id.unwrap().index, 8);
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries.iter().map(RaftEntry::index).collect::<Vec<_>>(), [3, 4, 5, 6, 7, 8]);
}

/// A committed vote is written with the next group. It must not be lost or overwrite a later vote.
#[tokio::test]
async fn committed_vote_is_written_with_the_next_group() {
    let dir = tempfile::tempdir().unwrap();
    let reopened = |log: LogStore<Sum>| async {
        log.close().await.unwrap();
        drop(log);
        open_log(&dir, &Limits::default())
    };
    let mut log = open_log(&dir, &Limits::default());
    log.save_vote(&Vote::new(3, 2)).await.unwrap();
    log.save_vote(&Vote::new_committed(3, 2)).await.unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new_committed(3, 2)));
    let mut log = reopened(log).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new_committed(3, 2)));

    log.save_vote(&Vote::new(4, 1)).await.unwrap();
    log.save_vote(&Vote::new_committed(4, 1)).await.unwrap();
    log.save_vote(&Vote::new(5, 3)).await.unwrap();
    append(&mut log, vec![entry(0, 10)]).await;
    let mut log = reopened(log).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(5, 3)));

    // This node never voted for this leader, so the vote must be durable on return.
    log.save_vote(&Vote::new_committed(6, 1)).await.unwrap();
    let mut log = reopened(log).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new_committed(6, 1)));
}

#[tokio::test]
async fn messages_are_bounded_by_bytes_but_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let limits = Limits { append_bytes: 1000, ..Limits::default() };
    let mut log = open_log(&dir, &limits);
    append(&mut log, vec![entry(0, 300), entry(1, 300), entry(2, 2000), entry(3, 10)]).await;
    let mut lengths = Vec::new();
    for start in 0..4 {
        lengths.push(log.limited_get_log_entries(start, 4).await.unwrap().len());
    }
    assert_eq!(lengths, [2, 1, 1, 1]);
    assert_eq!(log.purge_index_for(200), Some(2));
    assert_eq!(log.purge_index_for(1 << 20), None);
    let bytes_after = |index| log.bytes_after(index);
    assert_eq!(bytes_after(None), bytes_after(Some(0)) + 300 + (bytes_after(Some(2)) - 10));
    assert_eq!(
        (bytes_after(Some(1)) > 2000, bytes_after(Some(3)), bytes_after(Some(9))),
        (true, 0, 0)
    );
}

#[tokio::test]
async fn purged_entries_no_longer_count() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open_log(&dir, &Limits::default());
    append(&mut log, (0..10).map(|index| entry(index, 10)).collect()).await;
    log.purge(LogId::new(CommittedLeaderId::new(1), 4)).await.unwrap();
    assert_eq!(log.first_index(), 5);
    assert_eq!(log.bytes_after(None), log.bytes_after(Some(3)));
    assert_eq!(log.bytes_after(Some(6)) * 5, log.bytes_after(None) * 3);
    assert_eq!(log.limited_get_log_entries(5, 10).await.unwrap().len(), 5);
}

/// An append request with non-consecutive indexes is rejected.
#[test]
fn gaps_between_entries_are_refused() {
    let message = |previous: u64, entries: &[u64]| {
        let id = |index| LogId::new(CommittedLeaderId::new(1), index);
        codec::append_from_wire::<Sum>(wire::AppendRequest {
            vote: Some(codec::vote_to_wire(&Vote::new_committed(1, 1))),
            previous: Some(codec::log_id_to_wire(&id(previous))),
            entries: entries
                .iter()
                .map(|index| codec::entry_to_wire::<Sum>(&entry(*index, 1)))
                .collect(),
            committed: None,
        })
        .map(|request| request.entries.len())
    };
    assert_eq!(message(3, &[4, 5]), Ok(2));
    assert_eq!(message(3, &[]), Ok(0));
    let gap = |expected, found| Err(codec::DecodeError::Gap { expected, found });
    assert_eq!(message(1, &[380]), gap(2, 380));
    assert_eq!(message(3, &[4, 6]), gap(5, 6));
}

#[test]
fn requests_that_refer_to_a_later_term_are_refused() {
    let error = |[previous, appended, committed]: [u64; 3]| {
        let id = |term, index| Some(wire::LogId { term, index });
        let entry =
            wire::Entry { id: id(appended, 4), ..codec::entry_to_wire::<Sum>(&entry(4, 1)) };
        let request = wire::AppendRequest {
            vote: Some(codec::vote_to_wire(&Vote::new_committed(2, 1))),
            previous: id(previous, 3),
            entries: vec![entry],
            committed: id(committed, 9),
        };
        codec::append_from_wire::<Sum>(request).err()
    };
    assert_eq!([[1, 1, 1], [2, 2, 2]].map(error), [None, None]);
    for terms in [[2, 2, 3], [2, 3, 2], [3, 2, 2]] {
        assert_eq!(error(terms), Some(codec::DecodeError::LaterTerm { vote: 2, found: 3 }));
    }
}

#[test]
fn transfer_overrides_only_the_lease_of_the_previous_term() {
    let own = Vote::new_committed(4, 1);
    for (term, leadership_transfer, expected) in
        [(5, true, Some(own)), (5, false, None), (4, true, None), (6, true, None)]
    {
        let vote = Some(codec::vote_to_wire(&Vote::new(term, 2)));
        let sent = wire::VoteRequest { vote, last_log: None, leadership_transfer };
        let request = codec::vote_request_from_wire::<Sum>(&sent, own).unwrap();
        assert_eq!(request.leadership_transfer_from, expected, "term {term}");
        let encoded = codec::vote_request_to_wire::<Sum>(&request);
        assert_eq!(encoded.leadership_transfer, expected.is_some());
    }
}

/// Appends beyond the queue's budget wait for the writer, and all complete.
#[tokio::test]
async fn full_queue_suspends_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let limits = Limits { queue_bytes: 4 << 10, ..Limits::default() };
    let mut log = open_log(&dir, &limits);
    let mut waiting = Vec::new();
    for index in 0..50 {
        let (flushed, done) = Types::<Sum>::oneshot();
        // Each is as large as the whole budget.
        log.append([entry(index, 8 << 10)], IOFlushed::signal(flushed)).await.unwrap();
        waiting.push(done);
    }
    for done in waiting {
        done.await.unwrap().unwrap();
    }
    assert!(log.commit_p99().is_some());
}

/// The snapshot store verifies chunks and rejects reads of a replaced snapshot.
#[tokio::test]
async fn chunks_of_a_replaced_snapshot_are_not_served() {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = open_snapshots(&dir);
    let position = |index| AppliedPosition {
        last: Some(LogId::new(CommittedLeaderId::new(1), index)),
        ..AppliedPosition::default()
    };
    let chunks = |text: &str| vec![Chunk(text.as_bytes().to_vec()), Chunk(vec![])].into_iter();
    let first = snapshots.replace(position(1), chunks("one")).unwrap();
    assert_eq!(&snapshots.chunk(&first, 0).unwrap()[..], b"one");
    let second = snapshots.replace(position(2), chunks("two")).unwrap();
    assert_eq!(snapshots.chunk(&first, 0).unwrap_err().kind(), std::io::ErrorKind::NotFound);
    assert_eq!(&snapshots.chunk(&second, 0).unwrap()[..], b"two");
    assert!(snapshots.chunk(&second, 2).is_err());
    snapshots.close().unwrap();
    drop(snapshots);
    assert_eq!(open_snapshots(&dir).head(), Some(second));
}

/// Returns a section of one chunk. Without a text, it must not be encoded.
pub(crate) fn section(id: Option<u64>, text: Option<&'static str>) -> Section<'static> {
    let chunk = std::iter::once_with(move || Chunk(text.expect("the section is known").into()));
    Section { id, chunks: Box::new(chunk) }
}

#[tokio::test]
async fn stored_sections_are_copied_unless_their_rows_have_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (snapshots, mut stored) = (open_snapshots(&dir), StoredSections::new());
    let position = |index| AppliedPosition { last: Some(id(index)), ..AppliedPosition::default() };
    let mut build = |index, sections: Vec<Section<'_>>| {
        let head = snapshots.advance(position(index), sections.into_iter(), &mut stored).unwrap();
        let chunks = (0..head.chunks).flat_map(|number| snapshots.chunk(&head, number).unwrap());
        (String::from_utf8(chunks.collect()).unwrap(), head.checksum, head.length)
    };
    let (one, two) = (Some(1), Some(2));
    build(1, vec![section(None, Some("a")), section(one, Some("b")), section(two, Some("c"))]);
    let copied = build(2, vec![section(two, None), section(None, Some("d"))]);
    assert_eq!(build(3, vec![section(two, None), section(None, Some("d"))]), copied);

    // The row that held the section now has other bytes, as after damage.
    snapshots.replace(position(4), [Chunk("x".into())].into_iter()).unwrap();
    assert_eq!(build(5, vec![section(two, Some("c")), section(None, Some("d"))]), copied);
    assert_eq!(copied.0, "cd");
}

/// Bytes written by a released version must always decode.
#[test]
fn golden_bytes_of_an_entry() {
    let batch =
        Batch { at: Timestamp::from_nanos(5), wall: Timestamp::from_nanos(6), commands: vec![7] };
    let bytes = codec::encode_batch(&batch);
    assert_eq!(&bytes[..], b"\x83\xa2at\x05\xa4wall\x06\xa8commands\x91\x07");
    assert_eq!(codec::decode_batch::<u64>(&bytes).unwrap(), batch);
    let log_id = LogId::new(CommittedLeaderId::new(3), 9);
    let entry = Entry::<Sum>::new(log_id, EntryPayload::Normal(Proposal::from_bytes(bytes)));
    let row = codec::encode_entry::<Sum>(&entry);
    let golden = b"\x08\x01\x12\x04\x08\x03\x10\x09\x22\x16\
        \x83\xa2at\x05\xa4wall\x06\xa8commands\x91\x07";
    assert_eq!(row, golden);
    assert_eq!(codec::decode_entry::<Sum>(golden).unwrap().log_id, log_id);
}

#[test]
fn entries_of_a_newer_version_are_refused() {
    let newer = b"\x08\x02\x12\x04\x08\x03\x10\x09\x1a\x00";
    let error = codec::decode_entry::<Sum>(newer).unwrap_err();
    assert!(matches!(error, codec::DecodeError::Version { found: 2, known: 1 }), "{error}");
}
