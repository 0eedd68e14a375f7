//! Records the last synced group in a separate file, `raft-log.watermark`. A segment whose end was
//! zeroed, or that was replaced by an older copy, looks like one with fewer writes; only a second
//! file can reveal that.
//!
//! The watermark is written after the group's fsync, and is synced only once the log is idle, so
//! that a commit takes one fsync. After a power failure it may be stale or torn, but never ahead of
//! the journal. Layout, big endian: journal id (8 bytes), generation (8), sequence (8), CRC-32 of
//! these (4).

use std::io;
use std::path::{Path, PathBuf};

use crate::adapter::env::{Disk, File};
use crate::error::StartError;
use crate::log::database::open_file;

const BYTES: usize = 28;

/// States that group `sequence` of `journal` was synced to the segment of `generation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Watermark {
    pub(super) journal: u64,
    pub(super) generation: u64,
    pub(super) sequence: u64,
}

pub(super) fn path_of(log: &Path) -> PathBuf {
    log.with_extension("watermark")
}

impl Watermark {
    /// Returns `None` if the file is torn or missing; older builds do not write it.
    pub(super) fn read(disk: &dyn Disk, log: &Path) -> Result<Option<Self>, StartError> {
        let path = path_of(log);
        let io = |source| StartError::Io { path: path.clone(), source };
        if !disk.has_content(&path).map_err(io)? {
            return Ok(None);
        }
        let (file, mut bytes) = (open_file(disk, &path)?, [0; BYTES]);
        if file.len().map_err(io)? < BYTES as u64 {
            return Ok(None);
        }
        file.read(0, &mut bytes).map_err(io)?;
        let read_u64 =
            |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let found = Self { journal: read_u64(0), generation: read_u64(8), sequence: read_u64(16) };
        Ok((found.encode() == bytes).then_some(found))
    }

    pub(super) fn write(self, file: &dyn File) -> io::Result<()> {
        file.write(0, &self.encode())
    }

    fn encode(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let numbers = [self.journal, self.generation, self.sequence].map(u64::to_be_bytes);
        let (body, checksum) = bytes.split_at_mut(BYTES - 4);
        body.copy_from_slice(numbers.as_flattened());
        checksum.copy_from_slice(&crc32fast::hash(body).to_be_bytes());
        bytes
    }
}
