//! The journal in front of the log's database. A commit of the database takes several writes in
//! several places; a group in the journal is one write and one sync into a file that was made
//! before. The database follows behind, without a sync of its own until a segment is to be used
//! again. Must not know what the records mean. Next: `journal/record.rs`.
//!
//! There are two segments, `raft-log-0.journal` and `raft-log-1.journal`. The writer fills one
//! while everything in the other gets durable in the database; then the database gives that one
//! its next generation, in the same transaction ([`Mark`]). Groups are numbered without a gap.
//! What a start finds in the journal behind the database is brought into it, and both segments
//! begin anew: no byte of an earlier life is ever taken for one of a later.

mod frame;
mod record;
mod recovery;
mod watermark;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use proto::holdfast::raft as wire;

use crate::adapter::codec::Undecodable;
use crate::adapter::env::{Disk, File};
use crate::adapter::{codec, runtime};
use crate::error::StartError;
use crate::log::database::{corrupt, open_file};

use frame::{Kind, Place};
pub(crate) use record::Record;
use watermark::Watermark;

pub(crate) const SEGMENTS: usize = 2;
/// Version of the mark, and the highest that this program reads.
const MARK_VERSION: u32 = 1;
/// Zeros that are written at once when a segment is made.
const ZEROS: usize = 64 << 10;
/// Bytes of a segment that are read at a time.
const READ_BYTES: usize = 64 << 10;

/// How far the database has followed, as it says itself: its row is written in the transaction
/// that it describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Random number of the journal that belongs to this database.
    pub(crate) journal: u64,
    /// The last group that is in the database.
    pub(crate) applied: u64,
    /// In which generation each segment is used. Older groups in it are in the database.
    pub(crate) generations: [u64; SEGMENTS],
}

impl Mark {
    /// Both segments may be filled anew, in this order.
    pub(crate) fn renew(&mut self) {
        let [one, two] = self.generations;
        self.generations = [one.max(two) + 1, one.max(two) + 2];
    }

    /// One segment may be filled anew, after the other.
    pub(crate) fn renew_slot(&mut self, slot: usize) {
        let [one, two] = self.generations;
        self.generations[slot] = one.max(two) + 1;
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mark = wire::JournalMark {
            version: MARK_VERSION,
            journal: self.journal,
            applied: self.applied,
            generations: self.generations.to_vec(),
        };
        mark.encode_to_vec()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, Undecodable> {
        let mark = wire::JournalMark::decode(row)?;
        codec::check_version(mark.version, MARK_VERSION)?;
        let generations = mark.generations.try_into();
        let generations = generations.map_err(|_| Undecodable::Missing("generations"))?;
        Ok(Self { journal: mark.journal, applied: mark.applied, generations })
    }
}

/// The segments of a log, open.
pub(crate) struct Segments {
    files: [Segment; SEGMENTS],
    /// The log's database.
    log: PathBuf,
    /// The length with which each was made. A segment may grow, and never shrinks.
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

/// Whether there is a part of a journal beside a log.
pub(crate) fn is_beside(disk: &dyn Disk, log: &Path) -> io::Result<bool> {
    Ok(disk.holds_data(&path_of(log, 0))?
        || disk.holds_data(&path_of(log, 1))?
        || disk.holds_data(&watermark::path_of(log))?)
}

/// Whether a group was ever written to a journal beside a log. The first goes to segment 0.
pub(crate) fn was_used(disk: &dyn Disk, log: &Path) -> Result<bool, StartError> {
    let path = path_of(log, 0);
    if !disk.holds_data(&path).map_err(|source| StartError::Io { path, source })? {
        return Ok(false);
    }
    let image = Segment::open(disk, log, 0)?.read()?;
    Ok(image.iter().skip(frame::BLOCK).any(|byte| *byte != 0))
}

fn slot_number(slot: usize) -> u32 {
    u32::try_from(slot).expect("there are two")
}

impl Segments {
    /// Makes both, of `bytes` each, and the mark of a database that they belong to. Nothing is in
    /// them, and the database does not know them yet.
    pub(crate) fn create(
        disk: &dyn Disk,
        log: &Path,
        bytes: usize,
    ) -> Result<(Self, Mark), StartError> {
        let journal = runtime::random();
        for slot in 0..SEGMENTS {
            let path = path_of(log, slot);
            let io = |source| StartError::Io { path: path.clone(), source };
            // Under another name until it is whole, as the database.
            let unfinished = path.with_extension("new");
            let file = open_file(disk, &unfinished)?;
            write_empty(file.as_ref(), journal, slot, bytes).map_err(io)?;
            drop(file);
            disk.rename(&unfinished, &path).map_err(io)?;
        }
        let mark = Mark { journal, applied: 0, generations: [1, 2] };
        Ok((Self::open(disk, log, bytes)?, mark))
    }

    /// Opens those that the database knows, which were made of `bytes` each.
    pub(crate) fn open(disk: &dyn Disk, log: &Path, bytes: usize) -> Result<Self, StartError> {
        Ok(Self {
            files: [Segment::open(disk, log, 0)?, Segment::open(disk, log, 1)?],
            log: log.to_owned(),
            bytes: bytes as u64,
            watermark: Watermark::read(disk, log)?,
        })
    }

    /// Gives segments that were cut short their length again, once their loss is accepted.
    pub(crate) fn extend(&self) -> io::Result<()> {
        for segment in self.files.iter().filter(|segment| segment.len < self.bytes) {
            segment.file.set_len(self.bytes)?;
            segment.file.sync_data()?;
        }
        Ok(())
    }

    /// What the journal holds behind `mark`, and the last group of it.
    pub(crate) fn tail(&self, mark: &Mark) -> Result<(Vec<Record>, u64), StartError> {
        let Tail { records, last, damage } = self.up_to_damage(mark)?;
        damage.map_or(Ok((records, last)), Err)
    }

    /// The same as far as it is whole, for those who look at damage or give up what is behind it.
    pub(crate) fn up_to_damage(&self, mark: &Mark) -> Result<Tail, StartError> {
        let mut images = Vec::new();
        for (slot, segment) in self.files.iter().enumerate() {
            let image = segment.read()?;
            frame::check_block(&image, mark.journal, slot_number(slot))
                .map_err(|error| corrupt(&segment.path, error))?;
            images.push(image);
        }
        let watermark = self.watermark.filter(|noted| noted.journal == mark.journal);
        if watermark.is_some_and(|noted| mark.generations.iter().all(|it| noted.generation > *it)) {
            return Err(corrupt(&self.log, "it is older than the journal beside it"));
        }
        let (records, last, damage) = match recovery::tail(&images, mark) {
            Ok((records, last)) => {
                (records, last, watermark.and_then(|noted| self.lost_end(noted, mark, last)))
            }
            Err(recovery::Damage { slot, reason, whole }) => {
                let damage = corrupt(&self.files[slot].path, reason);
                let Some((records, last)) = whole else { return Err(damage) };
                (records, last, Some(damage))
            }
        };
        // A cut explains any other damage, and is the only sign of it without a watermark.
        Ok(Tail { records, last, damage: self.cut_short().or(damage) })
    }

    fn cut_short(&self) -> Option<StartError> {
        let Segment { path, len, .. } = self.files.iter().find(|file| file.len < self.bytes)?;
        Some(corrupt(path, format!("it is cut to {len} of {} bytes", self.bytes)))
    }

    /// Groups behind `last` that were synced. Those of a generation that is over are in the
    /// database, or were given up by a recovery.
    fn lost_end(&self, noted: Watermark, mark: &Mark, last: u64) -> Option<StartError> {
        let slot = mark.generations.iter().position(|it| *it == noted.generation)?;
        (noted.sequence > last).then(|| {
            let reason =
                format!("groups {} to {} were synced, and are gone", last + 1, noted.sequence);
            corrupt(&self.files[slot].path, reason)
        })
    }
}

/// What a journal holds behind a mark.
pub(crate) struct Tail {
    pub(crate) records: Vec<Record>,
    /// The last group of them.
    pub(crate) last: u64,
    /// What stands between them and further groups that were promised.
    pub(crate) damage: Option<StartError>,
}

fn write_empty(file: &dyn File, journal: u64, slot: usize, bytes: usize) -> io::Result<()> {
    file.set_len(0)?;
    file.write(0, &frame::block(journal, slot_number(slot)))?;
    let zeros = vec![0; ZEROS.min(bytes)];
    let mut offset = frame::BLOCK;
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
        if !disk.holds_data(&path).map_err(io)? {
            return Err(corrupt(&path, "it is missing, while the log needs it"));
        }
        let file = open_file(disk, &path)?;
        let len = file.len().map_err(io)?;
        Ok(Self { path, file, len })
    }

    fn read(&self) -> Result<Bytes, StartError> {
        let io = |source| StartError::Io { path: self.path.clone(), source };
        let length = usize::try_from(self.len).map_err(|error| io(io::Error::other(error)))?;
        // Zeros that are never written to take no memory, and a young segment has little else.
        let (mut image, mut buffer) = (vec![0; length], vec![0; READ_BYTES.min(length)]);
        for (offset, piece) in (0..).step_by(READ_BYTES).zip(image.chunks_mut(READ_BYTES)) {
            let read = &mut buffer[..piece.len()];
            self.file.read(offset, read).map_err(io)?;
            if read != piece {
                piece.copy_from_slice(read);
            }
        }
        Ok(image.into())
    }
}

/// The writing end of the journal.
pub(crate) struct Journal {
    segments: Segments,
    watermark: Box<dyn File>,
    number: u64,
    slot: usize,
    generation: u64,
    offset: u64,
    /// Of the last group.
    sequence: u64,
    group: Vec<u8>,
}

impl Journal {
    /// A journal in whose segments nothing is that `mark` does not cover.
    pub(crate) fn new(
        disk: &dyn Disk,
        segments: Segments,
        mark: &Mark,
    ) -> Result<Self, StartError> {
        let path = watermark::path_of(&segments.log);
        let journal = Self {
            segments,
            watermark: open_file(disk, &path)?,
            number: mark.journal,
            slot: 0,
            generation: mark.generations[0],
            offset: frame::BLOCK as u64,
            sequence: mark.applied,
            group: Vec::new(),
        };
        // Now, so that the file has its block before the disk can be full.
        journal.note().map_err(|source| StartError::Io { path, source })?;
        Ok(journal)
    }

    /// The segment that is being filled.
    pub(crate) fn slot(&self) -> usize {
        self.slot
    }

    /// The last group that was written.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Prepares a group. Returns whether the segment has room for it; an empty segment always
    /// has, and grows.
    pub(crate) fn stage(&mut self, records: &[Record]) -> bool {
        frame::begin(&mut self.group, records);
        let end = self.offset + self.group.len() as u64;
        end <= self.segments.files[self.slot].len || self.offset == frame::BLOCK as u64
    }

    /// Goes on in the other segment, which was given `generation` for that.
    pub(crate) fn roll(&mut self, generation: u64) {
        self.slot = (self.slot + 1) % SEGMENTS;
        self.generation = generation;
        self.offset = frame::BLOCK as u64;
    }

    /// Writes and syncs what was staged.
    pub(crate) fn commit(&mut self) -> io::Result<()> {
        let (place, sequence) = (self.place(), self.sequence + 1);
        frame::finish(&mut self.group, place, sequence, Kind::Group);
        let segment = &mut self.segments.files[self.slot];
        segment.file.write(self.offset, &self.group)?;
        segment.file.sync_data()?;
        self.offset += self.group.len() as u64;
        segment.len = segment.len.max(self.offset);
        self.sequence = sequence;
        self.note()
    }

    fn note(&self) -> io::Result<()> {
        let (journal, generation, sequence) = (self.number, self.generation, self.sequence);
        Watermark { journal, generation, sequence }.write(self.watermark.as_ref())
    }

    /// Says that all groups were synced. Without it damage to the last one would look like a
    /// write that was cut short; it costs no sync, and the next group takes its place.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        let place = self.place();
        frame::begin(&mut self.group, &[]);
        frame::finish(&mut self.group, place, self.sequence, Kind::Seal);
        let segment = &self.segments.files[self.slot];
        if self.offset + self.group.len() as u64 > segment.len {
            return Ok(());
        }
        segment.file.write(self.offset, &self.group)
    }

    fn place(&self) -> Place {
        Place { journal: self.number, generation: self.generation, offset: self.offset }
    }
}
