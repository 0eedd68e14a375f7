//! A disk that reads real files and keeps all changes in memory, for dry runs.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::adapter::env::{Disk, File, OpenError, OsDisk};

const BLOCK_BYTES: usize = 4096;

/// The changes to each file that was opened. They outlast its handle.
#[derive(Default)]
pub(super) struct OverlayDisk(Mutex<BTreeMap<PathBuf, Arc<Mutex<Changes>>>>);

#[derive(Debug, Default)]
struct Changes {
    len: u64,
    /// The number of the real file's bytes that no truncation has hidden.
    visible: u64,
    /// The blocks that were written, by offset.
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Disk for OverlayDisk {
    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        let files = self.0.lock();
        files.get(path).map_or_else(|| OsDisk.has_content(path), |it| Ok(it.lock().len > 0))
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        // The real file is opened for its lock too, but is never created.
        let real = OsDisk.has_content(path)?.then(|| OsDisk.open(path)).transpose()?;
        let len = real.as_ref().map_or(Ok(0), |file| file.len())?;
        let unchanged = || Arc::new(Changes { len, visible: len, ..Changes::default() }.into());
        let changes = self.0.lock().entry(path.to_owned()).or_insert_with(unchanged).clone();
        Ok(Box::new(OverlayFile { real, changes }))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.0.lock();
        // Only new files are renamed, which have all their bytes in memory.
        let moved = files.insert(from.to_owned(), Arc::default());
        let moved = moved.filter(|it| it.lock().visible == 0).ok_or(io::ErrorKind::Unsupported)?;
        files.insert(to.to_owned(), moved);
        Ok(())
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.lock().insert(path.to_owned(), Arc::default());
        Ok(())
    }
}

#[derive(Debug)]
struct OverlayFile {
    real: Option<Box<dyn File>>,
    changes: Arc<Mutex<Changes>>,
}

impl OverlayFile {
    /// Returns the current contents of the block at `start`.
    fn block(&self, changes: &Changes, start: u64) -> io::Result<Vec<u8>> {
        if let Some(block) = changes.blocks.get(&start) {
            return Ok(block.clone());
        }
        let (mut block, visible) = (vec![0; BLOCK_BYTES], bytes_before(changes.visible, start));
        if let Some(real) = &self.real {
            real.read(start, &mut block[..visible])?;
        }
        Ok(block)
    }
}

/// Returns the number of bytes before `end` in the block at `start`.
fn bytes_before(end: u64, start: u64) -> usize {
    usize::try_from(end.saturating_sub(start)).map_or(BLOCK_BYTES, |it| it.min(BLOCK_BYTES))
}

/// Splits `length` bytes at `offset` by block. Yields the block's start, and the range in it.
fn pieces(offset: u64, length: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    let end = offset + length as u64;
    let starts = (offset - offset % BLOCK_BYTES as u64..end).step_by(BLOCK_BYTES);
    starts.map(move |start| (start, bytes_before(offset, start)..bytes_before(end, start)))
}

impl File for OverlayFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }
    fn read(&self, offset: u64, mut out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes.lock();
        if offset + out.len() as u64 > changes.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (start, range) in pieces(offset, out.len()) {
            io::Write::write_all(&mut out, &self.block(&changes, start)?[range])?;
        }
        Ok(())
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        (changes.len, changes.visible) = (len, changes.visible.min(len));
        changes.blocks.retain(|start, _| *start < len);
        if let Some((start, block)) = changes.blocks.iter_mut().next_back() {
            block[bytes_before(len, *start)..].fill(0);
        }
        Ok(())
    }
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
    fn write(&self, offset: u64, mut data: &[u8]) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = changes.len.max(offset + data.len() as u64);
        for (start, range) in pieces(offset, data.len()) {
            let mut block = self.block(&changes, start)?;
            io::Read::read_exact(&mut data, &mut block[range])?;
            changes.blocks.insert(start, block);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Steps of kind 0 set the length, and the others write.
        #[test]
        fn behaves_like_a_copy(steps in vec((0..14_000_usize, 0..3_usize, 1..6_000_usize), 1..8)) {
            let dir = tempfile::tempdir().unwrap();
            let (path, disk) = (dir.path().join("file"), OverlayDisk::default());
            let original: Vec<u8> = (1..=251).cycle().take(10_000).collect();
            std::fs::write(&path, &original).unwrap();
            let mut model = original.clone();
            for (value, (offset, kind, length)) in (1..).zip(steps) {
                let file = disk.open(&path).unwrap();
                if kind == 0 {
                    file.set_len(offset as u64).unwrap();
                    model.resize(offset, 0);
                } else {
                    file.write(offset as u64, &vec![value; length]).unwrap();
                    model.resize(model.len().max(offset + length), 0);
                    model[offset..offset + length].fill(value);
                }
                let from = length.min(model.len());
                let mut read = vec![0; model.len() - from];
                file.read(from as u64, &mut read).unwrap();
                prop_assert!(read == model[from..] && file.len().unwrap() == model.len() as u64);
            }
            prop_assert!(std::fs::read(&path).unwrap() == original);
        }
    }
}
