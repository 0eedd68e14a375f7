//! Limits the bytes that one download or extraction writes.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Cancel;

/// Free space left for the checkpoint and for volumes on the same file system.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// The bytes written between checks of the free space.
const CHECK_INTERVAL_BYTES: u64 = 16 << 20;
const DISK_BLOCK_BYTES: u64 = 4_096;
const CHUNK_BYTES: usize = 64 << 10;

/// A size limit and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SizeLimit {
    pub(super) bytes: u64,
    /// Whether it is the task's disk resource instead of `--fetcher-max-size`.
    pub(super) is_task_disk: bool,
}

impl SizeLimit {
    pub(super) fn at_least(self, bytes: u64) -> Self {
        Self { bytes: self.bytes.max(bytes), ..self }
    }
}

pub(super) struct Budget<'a> {
    limit: SizeLimit,
    used: u64,
    next_check: u64,
    cancel: &'a Cancel,
    buffer: Vec<u8>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(limit: SizeLimit, cancel: &'a Cancel) -> Self {
        Self { limit, used: 0, next_check: CHECK_INTERVAL_BYTES, cancel, buffer: Vec::new() }
    }

    /// Fails if this many more bytes would exceed the limit, or the work was cancelled.
    pub(super) fn check(&self, bytes: u64) -> io::Result<()> {
        self.cancel.check()?;
        if self.used.saturating_add(bytes) <= self.limit.bytes {
            return Ok(());
        }
        let limit = edge::input::size::format(self.limit.bytes);
        let origin = if self.limit.is_task_disk { "the task's disk" } else { "--fetcher-max-size" };
        Err(io::Error::other(format!("the content exceeds the limit of {limit} ({origin})")))
    }

    pub(super) fn write(&mut self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        self.check(bytes.len() as u64)?;
        self.used += bytes.len() as u64;
        if self.used >= self.next_check {
            self.next_check = self.used + CHECK_INTERVAL_BYTES;
            check_free_space(file)?;
        }
        file.write_all(bytes)
    }

    /// Leaves a hole in a file. Only the parts that share a disk block with data count.
    pub(super) fn skip(&mut self, file: &mut File, hole: Range<u64>) -> io::Result<()> {
        if hole.is_empty() {
            return Ok(());
        }
        let edges = hole.start.wrapping_neg() % DISK_BLOCK_BYTES + hole.end % DISK_BLOCK_BYTES;
        self.used += edges.min(hole.end - hole.start);
        file.seek(SeekFrom::Start(hole.end)).map(drop)
    }

    /// Copies a stream to its end and returns its length.
    pub(super) fn copy(&mut self, source: &mut impl Read, file: &mut File) -> io::Result<u64> {
        let used_before = self.used;
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(CHUNK_BYTES, 0);
        while let count @ 1.. = source.read(&mut buffer)? {
            self.write(file, &buffer[..count])?;
        }
        self.buffer = buffer;
        Ok(self.used - used_before)
    }
}

/// Fails if the file system of a file or directory is nearly full.
pub(crate) fn check_free_space(file: &File) -> io::Result<()> {
    let space = rustix::fs::fstatvfs(file)?;
    // A file system without a size, such as ramfs, reports no blocks.
    if space.f_blocks > 0 && space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN {
        let minimum = edge::input::size::format(FREE_BYTES_MIN);
        return Err(io::Error::other(format!("the agent's disk has less than {minimum} free")));
    }
    Ok(())
}
