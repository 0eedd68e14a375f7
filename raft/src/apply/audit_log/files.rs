//! Stores the audit log in a ring of files, in which the newest entries replace the oldest.
//!
//! File layout, big endian: the line `holdfast trail 1`, the index of the first entry (8 bytes),
//! then the entries. Each has its length (4), CRC-32 (4), index (8), the preceding digest (32), the
//! length of its batch (4), the batch and the encoded responses. Bytes after the last complete
//! entry are a torn write and are discarded.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::adapter::env::{Disk, File, OpenError};
use crate::hash::Checksum;

/// Files in the ring.
const FILE_COUNT: usize = 8;
const MAGIC: &[u8] = b"holdfast trail 1\n";
/// Length of the file header.
const HEADER_BYTES: usize = MAGIC.len() + 8;
/// Offset of the first entry.
const FIRST_OFFSET: u64 = HEADER_BYTES as u64;
/// Bytes of an entry's length and checksum.
const ENTRY_HEADER_BYTES: usize = 8;
/// Bytes of an entry's index, digest and batch length.
const FIXED_FIELD_BYTES: usize = 44;
/// Bytes to collect for one write. A buffer for all queued entries would need new pages each time.
const WRITE_BYTES: usize = 64 << 10;

/// An entry to write.
pub(super) struct Frame {
    pub(super) index: u64,
    pub(super) previous_digest: Checksum,
    pub(super) batch: Bytes,
    pub(super) responses: Vec<u8>,
}

/// An entry borrowed from a file's bytes.
pub(super) struct FrameRef<'a> {
    pub(super) index: u64,
    pub(super) previous_digest: Checksum,
    pub(super) batch: &'a [u8],
    pub(super) responses: &'a [u8],
}

pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Size limit of each file.
    bytes_max: u64,
    ring: Option<Ring>,
    /// Whether a failure was logged and no write has succeeded since.
    is_failure_logged: bool,
}

#[derive(Default)]
struct Ring {
    /// The files by slot number; `None` if never written.
    slots: [Option<Slot>; FILE_COUNT],
    /// Slot of the newest file.
    newest: usize,
    /// Index of the last stored entry.
    last: u64,
    /// Write offset in the newest file.
    end: u64,
}

/// A file of the ring. A clone can be read while the ring is written.
#[derive(Clone)]
pub(super) struct Slot {
    file: Arc<dyn File>,
    /// Index of the first entry.
    pub(super) first: u64,
}

impl Slot {
    /// Reads the file without its header. Returns `None` if the ring has reused it meanwhile.
    pub(super) fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let length = self.file.len()?.saturating_sub(FIRST_OFFSET);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        let mut first = [0; 8];
        // The header comes last, because a reuse changes it before it writes any entry.
        let read = self.file.read(FIRST_OFFSET, &mut bytes);
        match read.and_then(|()| self.file.read(MAGIC.len() as u64, &mut first)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            read => read.map(|()| (first == self.first.to_be_bytes()).then_some(bytes)),
        }
    }
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, bytes_max: u64) -> Self {
        Self {
            disk,
            dir,
            bytes_max: bytes_max / FILE_COUNT as u64,
            ring: None,
            is_failure_logged: false,
        }
    }

    /// Appends entries. Logs only the first of consecutive failures.
    pub(super) fn append_or_warn(&mut self, frames: &[Frame], is_durable: bool) {
        match self.append(frames, is_durable) {
            Ok(()) => self.is_failure_logged = false,
            Err(error) if !self.is_failure_logged => {
                tracing::warn!(%error, "cannot write the audit log; it will have a gap");
                self.is_failure_logged = true;
            }
            Err(_) => {}
        }
    }

    fn append(&mut self, frames: &[Frame], is_durable: bool) -> io::Result<()> {
        let bytes_max = self.bytes_max;
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        let ring = self.ring()?;
        let mut bytes = Vec::new();
        for frame in frames {
            // A restarted node reapplies the entries after its snapshot.
            if frame.index <= ring.last {
                continue;
            }
            let is_full = ring.end + bytes.len() as u64 >= bytes_max.max(FIRST_OFFSET + 1);
            if is_full || bytes.len() >= WRITE_BYTES {
                ring.write(&bytes)?;
                bytes.clear();
            }
            if ring.slots[ring.newest].is_none() || is_full {
                ring.rotate(disk.as_ref(), &dir, frame.index)?;
            }
            frame.write_to(&mut bytes);
            ring.last = frame.index;
        }
        ring.write(&bytes)?;
        match &ring.slots[ring.newest] {
            Some(slot) if is_durable => slot.file.sync_data(),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the files, newest first.
    pub(super) fn by_age(&mut self) -> io::Result<Vec<Slot>> {
        let mut slots: Vec<Slot> = self.ring()?.slots.iter().flatten().cloned().collect();
        slots.sort_by_key(|slot| std::cmp::Reverse(slot.first));
        Ok(slots)
    }

    fn ring(&mut self) -> io::Result<&mut Ring> {
        let ring = match self.ring.take() {
            Some(ring) => ring,
            None => Ring::open(self.disk.as_ref(), &self.dir)?,
        };
        Ok(self.ring.insert(ring))
    }
}

impl Ring {
    fn open(disk: &dyn Disk, dir: &std::path::Path) -> io::Result<Self> {
        let mut ring = Self::default();
        for slot_number in 0..FILE_COUNT {
            let path = dir.join(name(slot_number));
            if !disk.has_content(&path)? {
                continue;
            }
            let file = open(disk, &path)?;
            let mut head = [0; HEADER_BYTES];
            // A crash interrupted the creation of this file.
            if file.len()? < FIRST_OFFSET {
                continue;
            }
            file.read(0, &mut head)?;
            let Some(first) = head.strip_prefix(MAGIC) else { continue };
            let first = u64::from_be_bytes(
                first.try_into().expect("the header has 8 bytes after the magic"),
            );
            ring.slots[slot_number] = Some(Slot { file, first });
            let newest = ring.slots[ring.newest].as_ref();
            if newest.is_none_or(|newest| first >= newest.first) {
                ring.newest = slot_number;
            }
        }
        if let Some(slot) = &ring.slots[ring.newest] {
            let mut bytes =
                vec![0; usize::try_from(slot.file.len()? - FIRST_OFFSET).unwrap_or_default()];
            slot.file.read(FIRST_OFFSET, &mut bytes)?;
            ring.end = FIRST_OFFSET;
            for frame in frames(&bytes) {
                ring.last = frame.index;
                ring.end += (ENTRY_HEADER_BYTES
                    + FIXED_FIELD_BYTES
                    + frame.batch.len()
                    + frame.responses.len()) as u64;
            }
            ring.last = ring.last.max(slot.first.saturating_sub(1));
            // Drop a torn tail, so that it cannot follow the next entries.
            slot.file.set_len(ring.end)?;
        }
        Ok(ring)
    }

    /// Writes bytes after the last complete entry.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(slot) = self.slots[self.newest].as_ref().filter(|_| !bytes.is_empty()) else {
            return Ok(());
        };
        slot.file.write(self.end, bytes)?;
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Starts a new file, replacing the oldest.
    fn rotate(&mut self, disk: &dyn Disk, dir: &std::path::Path, first: u64) -> io::Result<()> {
        if let Some(full) = &self.slots[self.newest] {
            full.file.sync_data()?;
            self.newest = (self.newest + 1) % FILE_COUNT;
        }
        let file = match self.slots[self.newest].take() {
            Some(oldest) => oldest.file,
            None => open(disk, &dir.join(name(self.newest)))?,
        };
        file.set_len(0)?;
        file.write(0, &[MAGIC, &first.to_be_bytes()].concat())?;
        self.slots[self.newest] = Some(Slot { file, first });
        self.end = FIRST_OFFSET;
        Ok(())
    }
}

impl Frame {
    fn write_to(&self, bytes: &mut Vec<u8>) {
        let length = FIXED_FIELD_BYTES + self.batch.len() + self.responses.len();
        let batch = u32::try_from(self.batch.len()).expect("batches are bounded");
        let begin = bytes.len() + ENTRY_HEADER_BYTES;
        bytes.extend(u32::try_from(length).expect("responses are bounded").to_be_bytes());
        bytes.extend([0; 4]);
        bytes.extend(self.index.to_be_bytes());
        bytes.extend(self.previous_digest);
        bytes.extend(batch.to_be_bytes());
        bytes.extend_from_slice(&self.batch);
        bytes.extend_from_slice(&self.responses);
        let checksum = crc32fast::hash(&bytes[begin..]).to_be_bytes();
        bytes[begin - 4..begin].copy_from_slice(&checksum);
    }
}

/// Iterates over the entries in `bytes`, up to the first incomplete or corrupt one.
pub(super) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = FrameRef<'_>> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (checksum, rest) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (frame, rest) = rest.split_at_checked(length)?;
        if crc32fast::hash(frame) != u32::from_be_bytes(*checksum) {
            return None;
        }
        bytes = rest;
        let (index, frame) = frame.split_first_chunk::<8>()?;
        let (before, frame) = frame.split_first_chunk::<32>()?;
        let (batch, frame) = frame.split_first_chunk::<4>()?;
        let batch = usize::try_from(u32::from_be_bytes(*batch)).ok()?;
        let (batch, responses) = frame.split_at_checked(batch)?;
        Some(FrameRef {
            index: u64::from_be_bytes(*index),
            previous_digest: *before,
            batch,
            responses,
        })
    })
}

fn name(slot_number: usize) -> String {
    format!("trail-{slot_number}")
}

fn open(disk: &dyn Disk, path: &std::path::Path) -> io::Result<Arc<dyn File>> {
    disk.open(path).map(Arc::from).map_err(|error| match error {
        OpenError::InUse => {
            io::Error::new(io::ErrorKind::ResourceBusy, "a running master has it open")
        }
        OpenError::Io(error) => error,
    })
}
