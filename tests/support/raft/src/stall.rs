//! A disk wrapper whose fsyncs block, and whose free space changes, under a test's control.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use raft::adapter::env::{Disk, File, OpenError};

/// Blocks every fsync while it is closed.
#[derive(Debug, Default)]
pub struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    free_bytes: Mutex<Option<u64>>,
}

impl Gate {
    /// Blocks all further fsyncs.
    pub fn close(&self) {
        *self.is_closed.lock() = true;
    }

    /// Unblocks all fsyncs.
    pub fn open(&self) {
        *self.is_closed.lock() = false;
        self.opened.notify_all();
    }

    /// Overrides the free space that the disk reports.
    pub fn set_free_bytes(&self, free_bytes: u64) {
        *self.free_bytes.lock() = Some(free_bytes);
    }

    fn wait_until_open(&self) {
        let mut is_closed = self.is_closed.lock();
        while *is_closed {
            self.opened.wait(&mut is_closed);
        }
    }
}

/// A disk whose fsyncs pass through a gate.
pub struct StallingDisk<D> {
    /// The wrapped disk.
    pub disk: D,
    /// Controls its fsyncs and free space.
    pub gate: Arc<Gate>,
}

impl<D: Disk> Disk for StallingDisk<D> {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }
    fn is_dir(&self, path: &Path) -> bool {
        self.disk.is_dir(path)
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        self.disk.has_content(path)
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        let file = self.disk.open(path)?;
        Ok(Box::new(Handle { file, gate: self.gate.clone() }))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        match *self.gate.free_bytes.lock() {
            Some(free) => Ok(Some(free)),
            None => self.disk.free_bytes(dir),
        }
    }
    /// Without a cache, a node reads the bytes that a test has changed.
    fn page_cache_bytes(&self) -> usize {
        0
    }
}

#[derive(Debug)]
struct Handle {
    file: Box<dyn File>,
    gate: Arc<Gate>,
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.gate.wait_until_open();
        self.file.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write(offset, data)
    }
}
