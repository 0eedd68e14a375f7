//! The write-ahead journal in front of the log's database. A database commit takes several
//! scattered writes, whereas a group commit takes one write and one fsync to a preallocated file.
//!
//! There are two segments, `raft-log-0.journal` and `raft-log-1.journal`. The writer fills one
//! while the flusher makes the other's contents durable in the database. The same transaction gives
//! that segment a new generation in the `Checkpoint`, which frees it for reuse. Groups have
//! consecutive sequence numbers. At startup, groups after the checkpoint are replayed and both
//! segments get new generations, so stale bytes are never mistaken for new ones.
//!
//! - `record.rs`: the encoding of one change
//! - `frame.rs`: the layout of a segment
//! - `recovery.rs`: tells a torn write from corruption
//! - `resume.rs`: continues the journal after a start on a full disk
//! - `watermark.rs`: detects a segment that has lost its end

mod frame;
mod record;
mod recovery;
mod resume;
mod watermark;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use proto::holdfast::raft as wire;

use crate::adapter::codec::DecodeError;
use crate::adapter::env::deferring::is_out_of_space;
use crate::adapter::env::{Disk, File};
use crate::adapter::{codec, runtime};
use crate::error::StartError;
use crate::log::database::{corrupt, open_file};

use frame::{FramePosition, Kind};
pub(crate) use record::Record;
use watermark::Watermark;

pub(crate) const SEGMENTS: usize = 2;
/// Version of the checkpoint row, and the highest that this build reads.
const CHECKPOINT_VERSION: u32 = 1;
/// Bytes of zeros per write when a segment is preallocated.
const ZERO_FILL_BYTES: usize = 64 << 10;
/// Bytes per read of a segment.
const READ_BYTES: usize = 64 << 10;

/// The database's position in the journal. It is written in the same transaction as the records
/// that it covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JournalCheckpoint {
    /// Random id of the journal that belongs to this database.
    pub(crate) journal: u64,
    /// Sequence number of the last group in the database.
    pub(crate) applied: u64,
    /// The current generation of each segment. Groups of older generations are in the database.
    pub(crate) generations: [u64; SEGMENTS],
}

impl JournalCheckpoint {
    /// Gives both segments new generations, so that they are reused in slot order.
    pub(crate) fn recycle_all(&mut self) {
        let [one, two] = self.generations;
        self.generations = [one.max(two) + 1, one.max(two) + 2];
    }

    /// Gives one segment a new generation, so that it is reused after the other.
    pub(crate) fn recycle_slot(&mut self, slot: usize) {
        let [one, two] = self.generations;
        self.generations[slot] = one.max(two) + 1;
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let checkpoint = wire::JournalMark {
            version: CHECKPOINT_VERSION,
            journal: self.journal,
            applied: self.applied,
            generations: self.generations.to_vec(),
        };
        checkpoint.encode_to_vec()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, DecodeError> {
        let checkpoint = wire::JournalMark::decode(row)?;
        codec::check_version(checkpoint.version, CHECKPOINT_VERSION)?;
        let generations = checkpoint.generations.try_into();
        let generations = generations.map_err(|_| DecodeError::Missing("generations"))?;
        Ok(Self { journal: checkpoint.journal, applied: checkpoint.applied, generations })
    }
}

/// The open segment files of a log.
pub(crate) struct Segments {
    files: [Segment; SEGMENTS],
    /// Path of the log's database.
    log: PathBuf,
    /// Initial length of each segment. A segment may grow but never shrinks.
    bytes: u64,
    watermark: Option<Watermark>,
}

struct Segment {
    path: PathBuf,
    file: Box<dyn File>,
    len: u64,
}

fn path_of(log: &Path, slot: usize) -> PathBuf {
    let stem = log.file_stem().unwrap_or_default().to_string_lossy();
    log.with_file_name(format!("{stem}-{slot}.journal"))
}

/// Returns whether any journal file exists next to the database.
pub(crate) fn exists(disk: &dyn Disk, log: &Path) -> io::Result<bool> {
    Ok(disk.has_content(&path_of(log, 0))?
        || disk.has_content(&path_of(log, 1))?
        || disk.has_content(&watermark::path_of(log))?)
}

/// Returns whether a group was ever written to the journal. The first one goes to segment 0.
pub(crate) fn was_used(disk: &dyn Disk, log: &Path) -> Result<bool, StartError> {
    let path = path_of(log, 0);
    if !disk.has_content(&path).map_err(|source| StartError::Io { path, source })? {
        return Ok(false);
    }
    let bytes = Segment::open(disk, log, 0)?.read()?;
    Ok(bytes.iter().skip(frame::HEADER_BLOCK_BYTES).any(|byte| *byte != 0))
}

fn slot_number(slot: usize) -> u32 {
    u32::try_from(slot).expect("there are only two slots")
}

impl Segments {
    /// Creates two empty segments of `bytes` each. Returns them with the initial checkpoint, which
    /// the caller must store in the database.
    pub(crate) fn create(
        disk: &dyn Disk,
        log: &Path,
        bytes: usize,
    ) -> Result<(Self, JournalCheckpoint), StartError> {
        let journal = runtime::random();
        for slot in 0..SEGMENTS {
            let path = path_of(log, slot);
            let io = |source| StartError::Io { path: path.clone(), source };
            // Use a temporary name until the file is complete.
            let unfinished = path.with_extension("new");
            let file = open_file(disk, &unfinished)?;
            write_empty(file.as_ref(), journal, slot, bytes).map_err(io)?;
            drop(file);
            disk.rename(&unfinished, &path).map_err(io)?;
        }
        let checkpoint = JournalCheckpoint { journal, applied: 0, generations: [1, 2] };
        Ok((Self::open(disk, log, bytes)?, checkpoint))
    }

    /// Opens existing segments that were created with `bytes` each.
    pub(crate) fn open(disk: &dyn Disk, log: &Path, bytes: usize) -> Result<Self, StartError> {
        Ok(Self {
            files: [Segment::open(disk, log, 0)?, Segment::open(disk, log, 1)?],
            log: log.to_owned(),
            bytes: bytes as u64,
            watermark: Watermark::read(disk, log)?,
        })
    }

    /// Restores the length of truncated segments, after the data loss has been accepted.
    pub(crate) fn extend(&self) -> io::Result<()> {
        for segment in self.files.iter().filter(|segment| segment.len < self.bytes) {
            segment.file.set_len(self.bytes)?;
            segment.file.sync_data()?;
        }
        Ok(())
    }

    /// Returns the records after `checkpoint` and the last sequence number. Fails on any
    /// corruption.
    pub(crate) fn tail(
        &self,
        checkpoint: &JournalCheckpoint,
    ) -> Result<(Vec<Record>, u64), StartError> {
        let Tail { records, last, damage } = self.read_until_damage(checkpoint)?;
        damage.map_or(Ok((records, last)), Err)
    }

    /// Like `tail`, but returns the intact records together with the corruption, for offline tools.
    pub(crate) fn read_until_damage(
        &self,
        checkpoint: &JournalCheckpoint,
    ) -> Result<Tail, StartError> {
        // 1. Check that the files belong together. Replaying onto another database, or onto an
        // older copy of this one, would leave a gap in the log.
        let mut contents = Vec::new();
        for (slot, segment) in self.files.iter().enumerate() {
            let bytes = segment.read()?;
            frame::check_header_block(&bytes, checkpoint.journal, slot_number(slot))
                .map_err(|error| corrupt(&segment.path, error))?;
            contents.push(bytes);
        }
        let watermark = self.watermark.filter(|written| written.journal == checkpoint.journal);
        if watermark
            .is_some_and(|written| checkpoint.generations.iter().all(|it| written.generation > *it))
        {
            return Err(corrupt(&self.log, "it is older than its journal"));
        }
        // 2. Collect consecutive groups. A segment that has lost its end has no gap, so the
        // watermark must confirm that no later group was synced.
        let (records, last, damage) = match recovery::tail(&contents, checkpoint) {
            Ok((records, last)) => (
                records,
                last,
                watermark.and_then(|written| self.check_watermark(written, checkpoint, last)),
            ),
            Err(recovery::Damage { slot, reason, intact }) => {
                let damage = corrupt(&self.files[slot].path, reason);
                let Some((records, last)) = intact else { return Err(damage) };
                (records, last, Some(damage))
            }
        };
        // Truncation explains any other damage, and without a watermark it is the only sign of it.
        let damage = self.check_truncated().or(damage);
        // 3. Report a torn last write. Nothing shows that it was synced, so it is dropped.
        let torn_slot = (0..SEGMENTS).find(|&slot| {
            let generation = checkpoint.generations[slot];
            frame::has_torn_group(&contents[slot], checkpoint.journal, generation, last + 1)
        });
        if let (Some(slot), None) = (torn_slot, &damage) {
            tracing::warn!(
                path = %self.files[slot].path.display(),
                group = last + 1,
                "dropping the journal's last write, which is incomplete or damaged"
            );
        }
        Ok(Tail { records, last, damage })
    }

    fn check_truncated(&self) -> Option<StartError> {
        let Segment { path, len, .. } = self.files.iter().find(|file| file.len < self.bytes)?;
        Some(corrupt(path, format!("it is truncated to {len} of {} bytes", self.bytes)))
    }

    /// Returns an error if the watermark shows synced groups after `last`. A watermark of an old
    /// generation is ignored: its groups are in the database or were discarded by a recovery.
    fn check_watermark(
        &self,
        written: Watermark,
        checkpoint: &JournalCheckpoint,
        last: u64,
    ) -> Option<StartError> {
        let slot = checkpoint.generations.iter().position(|it| *it == written.generation)?;
        (written.sequence > last).then(|| {
            let reason =
                format!("groups {} to {} were synced but are missing", last + 1, written.sequence);
            corrupt(&self.files[slot].path, reason)
        })
    }
}

/// The journal's contents after a checkpoint.
pub(crate) struct Tail {
    pub(crate) records: Vec<Record>,
    /// Sequence number of the last intact group.
    pub(crate) last: u64,
    /// The corruption, if any, that makes further acknowledged groups unreadable.
    pub(crate) damage: Option<StartError>,
}

/// For the watermark and the seal, which a crash may lose too. A copy-on-write file system needs
/// space even to overwrite them.
fn skip_if_out_of_space(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| if is_out_of_space(&error) { Ok(()) } else { Err(error) })
}

fn write_empty(file: &dyn File, journal: u64, slot: usize, bytes: usize) -> io::Result<()> {
    file.set_len(0)?;
    file.write(0, &frame::header_block(journal, slot_number(slot)))?;
    let zeros = vec![0; ZERO_FILL_BYTES.min(bytes)];
    let mut offset = frame::HEADER_BLOCK_BYTES;
    while offset < bytes {
        let length = zeros.len().min(bytes - offset);
        file.write(offset as u64, &zeros[..length])?;
        offset += length;
    }
    file.sync_data()
}

impl Segment {
    fn open(disk: &dyn Disk, log: &Path, slot: usize) -> Result<Self, StartError> {
        let path = path_of(log, slot);
        let io = |source| StartError::Io { path: path.clone(), source };
        if !disk.has_content(&path).map_err(io)? {
            return Err(corrupt(&path, "it is missing, but the log needs it"));
        }
        let file = open_file(disk, &path)?;
        let len = file.len().map_err(io)?;
        Ok(Self { path, file, len })
    }

    fn read(&self) -> Result<Bytes, StartError> {
        let io = |source| StartError::Io { path: self.path.clone(), source };
        let length = usize::try_from(self.len).map_err(|error| io(io::Error::other(error)))?;
        // Copy only non-zero pieces: untouched zero pages use no memory, and a new segment is
        // mostly zeros.
        let (mut bytes, mut buffer) = (vec![0; length], vec![0; READ_BYTES.min(length)]);
        for (offset, chunk) in (0..).step_by(READ_BYTES).zip(bytes.chunks_mut(READ_BYTES)) {
            let read = &mut buffer[..chunk.len()];
            self.file.read(offset, read).map_err(io)?;
            if read != chunk {
                chunk.copy_from_slice(read);
            }
        }
        Ok(bytes.into())
    }
}

/// Appends groups to the journal.
pub(crate) struct Journal {
    segments: Segments,
    watermark: Box<dyn File>,
    id: u64,
    slot: usize,
    generation: u64,
    offset: u64,
    /// Sequence number of the last group.
    sequence: u64,
    group: Vec<u8>,
}

impl Journal {
    /// Starts writing at segment 0. `checkpoint` must cover everything in the segments.
    pub(crate) fn new(
        disk: &dyn Disk,
        segments: Segments,
        checkpoint: &JournalCheckpoint,
    ) -> Result<Self, StartError> {
        Self::at(disk, segments, checkpoint, 0, frame::HEADER_BLOCK_BYTES)
    }

    fn at(
        disk: &dyn Disk,
        segments: Segments,
        checkpoint: &JournalCheckpoint,
        slot: usize,
        offset: usize,
    ) -> Result<Self, StartError> {
        let path = watermark::path_of(&segments.log);
        let journal = Self {
            segments,
            watermark: open_file(disk, &path)?,
            id: checkpoint.journal,
            slot,
            generation: checkpoint.generations[slot],
            offset: offset as u64,
            sequence: checkpoint.applied,
            group: Vec::new(),
        };
        // Write it now, so that its block is allocated before the disk can fill up.
        journal.write_watermark().map_err(|source| StartError::Io { path, source })?;
        Ok(journal)
    }

    /// Returns the slot of the segment being filled.
    pub(crate) fn slot(&self) -> usize {
        self.slot
    }

    /// Returns the sequence number of the last written group.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Encodes a group and returns whether it fits the current segment. An empty segment takes any
    /// group and grows if needed.
    pub(crate) fn stage(&mut self, records: &[Record]) -> bool {
        frame::begin(&mut self.group, records);
        let end = self.offset + self.group.len() as u64;
        end <= self.segments.files[self.slot].len || self.offset == frame::HEADER_BLOCK_BYTES as u64
    }

    /// Switches to the other segment, whose new generation is `generation`.
    pub(crate) fn rotate(&mut self, generation: u64) {
        self.slot = (self.slot + 1) % SEGMENTS;
        self.generation = generation;
        self.offset = frame::HEADER_BLOCK_BYTES as u64;
    }

    /// Writes and syncs the staged group. After a lack of space, it can be staged again.
    pub(crate) fn commit(&mut self) -> io::Result<()> {
        let (position, sequence) = (self.position(), self.sequence + 1);
        frame::finish(&mut self.group, position, sequence, Kind::Group);
        let segment = &mut self.segments.files[self.slot];
        segment.file.write(self.offset, &self.group)?;
        segment.file.sync_data()?;
        self.offset += self.group.len() as u64;
        segment.len = segment.len.max(self.offset);
        self.sequence = sequence;
        self.write_watermark()
    }

    fn write_watermark(&self) -> io::Result<()> {
        let (journal, generation, sequence) = (self.id, self.generation, self.sequence);
        let watermark = Watermark { journal, generation, sequence };
        skip_if_out_of_space(watermark.write(self.watermark.as_ref()))
    }

    /// Syncs the watermark, so that damage to the last group is detected after a power failure too.
    /// The seal cannot serve for that: it may share the damaged block, or not fit the segment.
    pub(crate) fn sync_watermark(&self) -> io::Result<()> {
        // The sync of an unchanged file might not reach the disk, which a trial must test.
        self.write_watermark()?;
        self.watermark.sync_data()
    }

    /// Writes a seal, which records that all groups were synced. Without it, corruption of the last
    /// group would look like a torn write. The seal is not synced, and the next group overwrites
    /// it.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        let position = self.position();
        frame::begin(&mut self.group, &[]);
        frame::finish(&mut self.group, position, self.sequence, Kind::Seal);
        let segment = &self.segments.files[self.slot];
        if self.offset + self.group.len() as u64 > segment.len {
            return Ok(());
        }
        skip_if_out_of_space(segment.file.write(self.offset, &self.group))
    }

    fn position(&self) -> FramePosition {
        FramePosition { journal: self.id, generation: self.generation, offset: self.offset }
    }
}
