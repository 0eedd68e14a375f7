//! A copy-on-write redb backend that leaves the file unchanged. Writes, such as a repair after a
//! crash, go to memory, so a refused start does not modify the checkpoint.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::{Mutex, PoisonError};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// The size of an in-memory page.
const PAGE_BYTES: usize = 4_096;

/// The locking methods of a `StorageBackend`, passed on to its field `file`.
macro_rules! delegate_locks {
    () => {
        delegate_locks!(try_lock_range -> bool, try_lock_shared_range -> bool, lock_range -> (),
            lock_shared_range -> (), unlock_range -> (), query_lock_range -> bool);
    };
    ($($method:ident -> $output:ty),+) => {$(
        fn $method(
            &self,
            start: std::ops::Bound<u64>,
            end: std::ops::Bound<u64>,
        ) -> Result<$output, redb::BackendError> {
            self.file.$method(start, end)
        }
    )+};
}
pub(super) use delegate_locks;

/// A file with in-memory changes on top. It takes the same locks as redb's file backend.
#[derive(Debug)]
pub(super) struct Overlay {
    file: FileBackend,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    /// The apparent length.
    len: u64,
    /// The length of the file's visible prefix; shrinking hides the rest.
    file_len: u64,
    /// Pages that differ from the file, by number.
    pages: BTreeMap<u64, Box<[u8; PAGE_BYTES]>>,
}

impl Overlay {
    /// Wraps `file`, which must be open for writing because the locks require it.
    pub(super) fn new(file: File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        let file = FileBackend::new(file);
        let changes = Changes { len, file_len: len, pages: BTreeMap::new() };
        Ok(Self { file, changes: Mutex::new(changes) })
    }

    /// Reads from the underlying file, with zeros beyond its visible prefix.
    fn read_file(&self, changes: &Changes, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let available = changes.file_len.saturating_sub(offset);
        let available = usize::try_from(available).unwrap_or(usize::MAX).min(out.len());
        let (available, rest) = out.split_at_mut(available);
        rest.fill(0);
        if available.is_empty() { Ok(()) } else { Ok(self.file.read(offset, available)?) }
    }
}

/// Splits a byte range into (page number, offset in the page, length).
fn page_spans(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done >= len {
            return None;
        }
        let at = offset + done as u64;
        let start = usize::try_from(at % PAGE_BYTES as u64).unwrap_or_default();
        let count = (PAGE_BYTES - start).min(len - done);
        done += count;
        Some((at / PAGE_BYTES as u64, start, count))
    })
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().unwrap_or_else(PoisonError::into_inner).len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        if offset.saturating_add(out.len() as u64) > changes.len {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        let mut rest = out;
        for (number, start, count) in page_spans(offset, rest.len()) {
            let (head, tail) = rest.split_at_mut(count);
            rest = tail;
            match changes.pages.get(&number) {
                Some(page) => head.copy_from_slice(&page[start..start + count]),
                None => {
                    self.read_file(&changes, number * PAGE_BYTES as u64 + start as u64, head)?
                }
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = &mut *changes;
        changes.file_len = changes.file_len.min(len);
        // Truncated bytes must read as zeros if the length grows again.
        let first_truncated = len.div_ceil(PAGE_BYTES as u64);
        changes.pages.split_off(&first_truncated);
        let start = usize::try_from(len % PAGE_BYTES as u64).unwrap_or_default();
        if let Some(page) = changes.pages.get_mut(&(len / PAGE_BYTES as u64)) {
            page[start..].fill(0);
        }
        changes.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rest = data;
        for (number, start, count) in page_spans(offset, data.len()) {
            let (head, tail) = rest.split_at(count);
            rest = tail;
            if !changes.pages.contains_key(&number) {
                let mut page = Box::new([0; PAGE_BYTES]);
                self.read_file(&changes, number * PAGE_BYTES as u64, page.as_mut_slice())?;
                changes.pages.insert(number, page);
            }
            if let Some(page) = changes.pages.get_mut(&number) {
                page[start..start + count].copy_from_slice(head);
            }
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    delegate_locks!();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(overlay: &Overlay, offset: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![9; len];
        overlay.read(offset, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn writes_do_not_modify_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        let before = vec![7; PAGE_BYTES + 10];
        std::fs::write(&path, &before).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let overlay = Overlay::new(file).unwrap();
        overlay.set_len(3 * PAGE_BYTES as u64).unwrap();
        overlay.write(PAGE_BYTES as u64 - 1, &[1, 2, 3]).unwrap();
        assert_eq!(read_bytes(&overlay, PAGE_BYTES as u64 - 2, 5), [7, 1, 2, 3, 7]);
        assert_eq!(read_bytes(&overlay, PAGE_BYTES as u64 + 9, 3), [7, 0, 0]);
        assert!(overlay.read(3 * PAGE_BYTES as u64, &mut [0]).is_err());

        overlay.set_len(PAGE_BYTES as u64 + 1).unwrap();
        overlay.set_len(PAGE_BYTES as u64 + 4).unwrap();
        assert_eq!(
            read_bytes(&overlay, PAGE_BYTES as u64, 4),
            [2, 0, 0, 0],
            "what was cut off is gone"
        );
        assert_eq!(std::fs::read(&path).unwrap(), before);
    }
}
