//! The checkpoint's file, with its blocks allocated ahead of its writes. A task that keeps writing
//! takes every block that becomes free, so only blocks that the file already owns let the agent
//! record a DESTROY on a full disk.
//!
//! Truncating would give those blocks away, so the file shrinks only when it is closed. After a
//! crash it is longer than redb expects, which redb repairs like any interrupted resize.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::free_space;
use super::overlay::delegate_locks;

/// Bytes allocated beyond the end of the file.
const PREALLOCATE_BYTES: u64 = 1 << 20;

/// A redb backend that preallocates its blocks.
#[derive(Debug)]
pub(super) struct Preallocated {
    file: FileBackend,
    /// The same file, for `fallocate`.
    descriptor: File,
    work_dir: PathBuf,
    extent: Mutex<Extent>,
}

#[derive(Debug)]
struct Extent {
    /// The length that redb has asked for.
    logical: u64,
    /// The length on disk; never less than `logical`.
    physical: u64,
    /// Whether preallocation is complete or unsupported.
    is_allocated: bool,
}

impl Preallocated {
    pub(super) fn new(file: File, work_dir: &Path) -> io::Result<Self> {
        let len = file.metadata()?.len();
        let extent = Extent { logical: len, physical: len, is_allocated: false };
        Ok(Self {
            descriptor: file.try_clone()?,
            file: FileBackend::new(file),
            work_dir: work_dir.to_owned(),
            extent: Mutex::new(extent),
        })
    }

    fn extent(&self) -> MutexGuard<'_, Extent> {
        self.extent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Preallocates blocks. On a full disk this is retried at the next sync; writes may still
    /// succeed.
    fn allocate(&self, extent: &mut Extent) {
        let len = extent.physical + PREALLOCATE_BYTES;
        let allocated = rustix::fs::fallocate(&self.descriptor, FallocateFlags::KEEP_SIZE, 0, len);
        extent.is_allocated = !matches!(allocated, Err(Errno::NOSPC | Errno::DQUOT | Errno::INTR));
    }

    /// Retries a write after freeing the headroom. Copy-on-write file systems need new blocks for
    /// every write.
    fn with_headroom(
        &self,
        change: impl Fn() -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        match change() {
            Err(BackendError::Io(error))
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
                    && free_space::release(&self.work_dir) =>
            {
                change()
            }
            end => end,
        }
    }
}

impl StorageBackend for Preallocated {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.extent().logical)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        const ZEROS: &[u8] = &[0; 4_096];
        let mut extent = self.extent();
        // A region that is reused must read as zeros.
        let end = len.min(extent.physical);
        for offset in (extent.logical..end).step_by(ZEROS.len()) {
            let count = usize::try_from(end - offset).unwrap_or(usize::MAX).min(ZEROS.len());
            self.write(offset, &ZEROS[..count])?;
        }
        if len > extent.physical {
            self.with_headroom(|| self.file.set_len(len))?;
            extent.physical = len;
            self.allocate(&mut extent);
        }
        extent.logical = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()?;
        let mut extent = self.extent();
        if !extent.is_allocated {
            self.allocate(&mut extent);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.with_headroom(|| self.file.write(offset, data))
    }

    fn close(&self) -> Result<(), BackendError> {
        let mut extent = self.extent();
        let mut truncated = Ok(());
        if extent.physical > extent.logical {
            truncated = self.file.set_len(extent.logical);
            extent.physical = extent.logical;
            self.allocate(&mut extent);
        }
        truncated.and(self.file.close())
    }

    delegate_locks!();
}
