//! Tests the log and its journal against crashes, corruption and directories without a journal.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use openraft::storage::RaftLogStorage;
use openraft::{RaftLogReader, entry::RaftEntry};
use parking_lot::RwLock;
use tempfile::TempDir;

use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::env::{Disk, Environment, File, OpenError, OsDisk};
use crate::adapter::types::{CommittedLeaderId, Entry, LogId, Vote};
use crate::config::Limits;
use crate::error::StartError;
use crate::log::files;
use crate::log::storage_tests::{Sum, append, entry, id};
use crate::log::store::LogStore;

const FILES: [&str; 4] =
    ["raft-log.redb", "raft-log-0.journal", "raft-log-1.journal", "raft-log.watermark"];
/// A segment size that fits the header block and a few groups.
const SMALL: usize = 8 << 10;
/// A copy of the watermark as of its last sync.
const SYNCED_WATERMARK: &str = "synced";
const PAUSE: Duration = Duration::from_millis(10);

/// Locked exclusively to copy the files and shared to write them. The writers have their own
/// threads, and a crash image must be from one instant.
static COPY_LOCK: RwLock<()> = RwLock::new(());

fn open(dir: &Path, journal_bytes: usize) -> Result<LogStore<Sum>, StartError> {
    let limits = Limits { journal_bytes, ..Limits::default() };
    let environment = Environment { disk: Arc::new(LockingDisk), ..Environment::os() };
    LogStore::open(&environment, &dir.join(FILES[0]), &limits)
}

/// Copies the files as a crash at this instant would leave them.
fn crash_image(dir: &Path) -> TempDir {
    let _guard = COPY_LOCK.write();
    let copy = tempfile::tempdir().unwrap();
    for file in FILES {
        fs::copy(dir.join(file), copy.path().join(file)).unwrap();
    }
    copy
}

/// The real disk, with writes synchronized against `crash_image`.
struct LockingDisk;

#[derive(Debug)]
struct LockingFile(Box<dyn File>, PathBuf);

impl Disk for LockingDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        OsDisk.create_dir(dir)
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        OsDisk.has_content(path)
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        Ok(Box::new(LockingFile(OsDisk.open(path)?, path.to_owned())))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }
}

impl File for LockingFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        let _guard = COPY_LOCK.read();
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.1.ends_with(FILES[3]) {
            durable::write(self.1.with_file_name(SYNCED_WATERMARK), fs::read(&self.1)?, 0o600)?;
        }
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let _guard = COPY_LOCK.read();
        self.0.write(offset, data)
    }
}

async fn indexes(log: &mut LogStore<Sum>) -> Vec<u64> {
    let entries: Vec<Entry<Sum>> = log.try_get_log_entries(..).await.unwrap();
    entries.iter().map(RaftEntry::index).collect()
}

/// Crashes repeatedly while writing entries, votes, truncations and purges over many segments.
/// Rounds alternate between continuing from the crash image and from the original.
#[tokio::test]
async fn crash_preserves_all_acknowledged_writes() {
    let mut dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), SMALL).unwrap();
    let (mut first, mut next) = (0, 0);
    for round in 0..60_u64 {
        append(&mut log, (next..next + 5).map(|index| entry(index, 100)).collect()).await;
        next += 5;
        log.save_vote(&Vote::new(round + 1, 2)).await.unwrap();
        if round % 3 == 0 {
            log.truncate_after(Some(id(next - 3))).await.unwrap();
            next -= 2;
        }
        if round % 4 == 3 {
            // A purge is written with the next group.
            log.purge(id(next - 4)).await.unwrap();
            first = next - 3;
            append(&mut log, vec![entry(next, 2000)]).await;
            next += 1;
        }
        let copy = crash_image(dir.path());
        let mut found = open(copy.path(), SMALL).unwrap();
        assert_eq!(indexes(&mut found).await, (first..next).collect::<Vec<_>>(), "{round}");
        assert_eq!(found.read_vote().await.unwrap(), Some(Vote::new(round + 1, 2)));
        if round % 2 == 0 {
            log.close().await.unwrap();
            (dir, log) = (copy, found);
        } else {
            found.close().await.unwrap();
        }
    }
    assert!(first > 100);
}

/// Rotates segments with groups of many sizes, some larger than a segment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_rotate_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), SMALL).unwrap();
    for index in 0..400 {
        let bytes = match index % 100 {
            99 => 50_000,
            few => few * 9,
        };
        append(&mut log, vec![entry(index, usize::try_from(bytes).unwrap())]).await;
    }
    let copy = crash_image(dir.path());
    let mut found = open(copy.path(), SMALL).unwrap();
    assert_eq!(indexes(&mut found).await, (0..400).collect::<Vec<_>>());
    found.close().await.unwrap();
    log.close().await.unwrap();
    drop(log);
    let mut log = open(dir.path(), SMALL).unwrap();
    assert_eq!(indexes(&mut log).await, (0..400).collect::<Vec<_>>());
    log.close().await.unwrap();
}

fn flip(path: PathBuf, offset: usize) {
    let mut bytes = fs::read(&path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn loss_of_an_idle_logs_last_group_is_detected_after_a_power_failure() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), SMALL).unwrap();
    let empty = crash_image(dir.path());
    append(&mut log, vec![entry(0, 100)]).await;
    tokio::spawn(log.clone().sync_watermark_when_idle());
    let copied = async {
        while fs::copy(dir.path().join(SYNCED_WATERMARK), empty.path().join(FILES[3])).is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), copied).await.unwrap();
    let error = open(empty.path(), SMALL).err().unwrap().to_string();
    assert!(error.contains("groups 1 to 1 were synced but are missing"), "{error}");
    log.close().await.unwrap();
}

/// Returns the crash image of a log with four groups.
async fn groups() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), SMALL).unwrap();
    for index in 0..4 {
        append(&mut log, vec![entry(index, 100)]).await;
    }
    let copy = crash_image(dir.path());
    log.close().await.unwrap();
    copy
}

#[tokio::test]
async fn corruption_is_reported_and_nothing_is_changed() {
    type Damage = fn(&Path);
    let damages: [(&str, &str, Damage); 10] = [
        ("raft-log-0.journal", "group 1 is damaged or missing, but group 2 is intact", |dir| {
            flip(dir.join("raft-log-0.journal"), 4096 + 100);
        }),
        ("raft-log-0.journal", "its first block is damaged", |dir| {
            flip(dir.join("raft-log-0.journal"), 30);
        }),
        ("raft-log-1.journal", "it is missing, but the log needs it", |dir| {
            fs::remove_file(dir.join("raft-log-1.journal")).unwrap();
        }),
        ("raft-log-1.journal", "it is truncated", |dir| {
            fs::write(dir.join("raft-log-1.journal"), b"short").unwrap();
        }),
        ("raft-log-0.journal", "it is truncated to 4400 of 8192 bytes", |dir| {
            // As in a directory of a build that writes no watermark.
            fs::remove_file(dir.join("raft-log.watermark")).unwrap();
            let file = fs::File::options().write(true).open(dir.join("raft-log-0.journal"));
            file.unwrap().set_len(4400).unwrap();
        }),
        ("raft-log-0.journal", "groups 1 to 4 were synced but are missing", |dir| {
            let file = fs::File::options().write(true).open(dir.join("raft-log-0.journal"));
            let file = file.unwrap();
            file.set_len(4096).and_then(|()| file.set_len(8192)).unwrap();
        }),
        ("raft-log.redb", "it has no checkpoint for the existing journal", |dir| {
            fs::remove_file(dir.join("raft-log.redb")).unwrap();
            redb::Database::create(dir.join("raft-log.redb")).unwrap();
        }),
        ("raft-log.redb", "it is missing, but its journal exists", |dir| {
            FILES[..3].iter().for_each(|file| fs::write(dir.join(file), b"").unwrap());
        }),
        ("raft-log-0.journal", "it belongs to another log", |dir| {
            let other = dir.join("raft-log-1.journal");
            fs::copy(other, dir.join("raft-log-0.journal")).unwrap();
        }),
        ("raft-log.redb", "it is missing, but its journal exists", |dir| {
            fs::remove_file(dir.join("raft-log.redb")).unwrap();
        }),
    ];
    for (file, expected, damage) in damages {
        let dir = groups().await;
        damage(dir.path());
        for _ in 0..2 {
            match open(dir.path(), SMALL) {
                Ok(_) => panic!("{expected}: it opened"),
                Err(StartError::Corrupt { path, reason }) => {
                    assert_eq!(path, dir.path().join(file), "{expected}");
                    assert_eq!(reason, expected);
                }
                Err(other) => panic!("{expected}: {other:?}"),
            }
        }
    }
}

/// Truncates each file of a crash image, zeroes its end, or replaces it with an older copy. The log
/// must then either have every entry, or fail with that file's name and remain repairable.
#[tokio::test]
async fn lost_end_of_any_file_loses_no_entry_silently() {
    const ENTRIES: u64 = 40;
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), SMALL).unwrap();
    let mut older = Vec::new();
    for index in 0..ENTRIES {
        append(&mut log, vec![entry(index, 100)]).await;
        older.extend((index % 13 == 0 && index < 30).then(|| crash_image(dir.path())));
    }
    let intact = crash_image(dir.path());
    log.close().await.unwrap();
    let mut rejections = 0;
    for file in FILES {
        let bytes = fs::read(intact.path().join(file)).unwrap();
        let cuts = (0..8).map(|eighths| bytes[..bytes.len() * eighths / 8].to_vec());
        let zeroed = cuts.clone().map(|cut| [vec![0; bytes.len() - cut.len()], cut]);
        let zeroed = zeroed.map(|[zeros, cut]| [cut, zeros].concat());
        let copies = older.iter().map(|copy| fs::read(copy.path().join(file)).unwrap());
        for (case, damaged) in cuts.chain(zeroed).chain(copies).enumerate() {
            let copy = crash_image(intact.path());
            let path = copy.path().join(file);
            fs::write(&path, damaged).unwrap();
            let mut log = match open(copy.path(), SMALL) {
                Ok(log) => log,
                Err(StartError::Corrupt { path: named, reason }) => {
                    assert_eq!(named, path, "case {case}: {reason}");
                    rejections += 1;
                    fs::write(&path, &bytes).unwrap();
                    open(copy.path(), SMALL).unwrap()
                }
                Err(other) => panic!("{file}, case {case}: {other:?}"),
            };
            assert_eq!(indexes(&mut log).await.len() as u64, ENTRIES, "{file}, case {case}");
            log.close().await.unwrap();
        }
    }
    assert!(rejections > 30, "{rejections}");
}

/// Opens a version 1 log, written by a released build without a journal.
#[tokio::test]
async fn directory_without_a_journal_gets_one() {
    let dir = tempfile::tempdir().unwrap();
    let golden = include_bytes!("../../tests/data/raft-log-before-journal.redb");
    fs::write(dir.path().join(FILES[0]), golden).unwrap();
    for next in 9..12 {
        let mut log = open(dir.path(), SMALL).unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 2)));
        assert_eq!(log.read_committed().await.unwrap(), Some(id(7)));
        assert_eq!(log.purged(), Some(id(2)));
        assert_eq!(log.store_id(), Some(77));
        assert_eq!(log.store_ids(), [(1, 11), (2, 77)].into());
        let identity = log.identity().unwrap();
        assert_eq!((identity.node, &*identity.cluster_id), (2, "golden"));
        assert_eq!(indexes(&mut log).await, (3..next).collect::<Vec<_>>());
        append(&mut log, vec![entry(next, 10)]).await;
        log.close().await.unwrap();
    }
    // A build without journal support must reject the raised identity version.
    let opened = files::open::<Sum>(&OsDisk, &dir.path().join(FILES[0]), SMALL).unwrap();
    let found = opened.stored.identity.unwrap().version;
    let error = codec::check_version(found, 1);
    assert_eq!(error, Err(DecodeError::Version { found: 2, known: 1 }));
}

/// Entries evicted from the cache are read from the database, alone and together with cached ones,
/// across truncations and purges.
#[tokio::test]
async fn old_entries_are_read_from_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let limits = Limits {
        journal_bytes: SMALL,
        cache_bytes: 2_000,
        append_bytes: 1_000,
        ..Limits::default()
    };
    let path = dir.path().join(FILES[0]);
    let mut log = LogStore::<Sum>::open(&Environment::os(), &path, &limits).unwrap();
    let (first, mut next) = (20, 0);
    for round in 0..40 {
        append(&mut log, (next..next + 5).map(|index| entry(index, 200)).collect()).await;
        next += 5;
        if round % 10 == 9 {
            log.truncate_after(Some(id(next - 3))).await.unwrap();
            next -= 2;
        }
    }
    log.purge(id(first - 1)).await.unwrap();
    assert_eq!(indexes(&mut log).await, (first..next).collect::<Vec<_>>());
    let mut found = first;
    while found < next {
        let some = log.limited_get_log_entries(found, next).await.unwrap();
        assert!((1..=4).contains(&some.len()), "{} entries", some.len());
        for entry in some {
            assert_eq!(entry.index(), found);
            found += 1;
        }
    }
    let two: Vec<Entry<Sum>> = log.try_get_log_entries(50..52).await.unwrap();
    assert_eq!(two.iter().map(RaftEntry::index).collect::<Vec<_>>(), [50, 51]);
    // Truncate below the cached range, then append again.
    log.truncate_after(Some(id(40))).await.unwrap();
    let other =
        Entry::<Sum>::new(LogId::new(CommittedLeaderId::new(2), 41), openraft::EntryPayload::Blank);
    append(&mut log, vec![other]).await;
    assert_eq!(indexes(&mut log).await, (first..42).collect::<Vec<_>>());
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_log_id, Some(LogId::new(CommittedLeaderId::new(2), 41)));
    log.close().await.unwrap();
}
