//! The fetcher cache: a private directory that the supervisors of an agent share.
//!
//! A download goes to `<key>.part`, whose lock makes other supervisors wait for it, and is renamed
//! to `<key>` once it is synced. The modification time is that of the last use. Eviction only
//! unlinks a file, so it cannot disturb a supervisor that is reading it.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::PathBuf;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::lock::{self, Sharing};
use super::{Cancel, is_sha256};

const PARTIAL_SUFFIX: &str = ".part";
/// The least that a file counts, which also bounds the number of files.
const BLOCK_BYTES: u64 = 4096;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Cache {
    pub(super) directory: PathBuf,
    /// The capacity in bytes.
    pub(super) size: u64,
}

impl Cache {
    /// Opens the file with this key, calling `fill` to write it if it is missing.
    pub(super) fn open_or_fill(
        &self,
        key: &str,
        cancel: &Cancel,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<File> {
        lock::make_private_directory(&self.directory)?;
        if let Some(file) = self.open(key)? {
            return Ok(file);
        }
        let partial = self.directory.join(format!("{key}{PARTIAL_SUFFIX}"));
        let mut file =
            lock::wait(&partial, Sharing::Exclusive, lock::open_or_create, || cancel.check())?;
        // The previous holder of the lock may have completed the download.
        if let Some(complete) = self.open(key)? {
            fs::remove_file(&partial)?;
            return Ok(complete);
        }
        let filled = file.set_len(0).and_then(|()| fill(&mut file));
        if filled.is_ok() && file.metadata()?.len() <= self.size {
            file.set_modified(SystemTime::now())?;
            durable::rename(&partial, self.directory.join(key))?;
            self.evict()?;
        } else {
            // A file that is larger than the cache serves this task only.
            fs::remove_file(&partial)?;
        }
        filled?;
        file.rewind()?;
        Ok(file)
    }

    fn open(&self, key: &str) -> io::Result<Option<File>> {
        let file = match File::open(self.directory.join(key)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        file.set_modified(SystemTime::now())?;
        Ok(Some(file))
    }

    /// Removes abandoned downloads, and the least recently used files that exceed the capacity.
    fn evict(&self) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if name.strip_suffix(PARTIAL_SUFFIX).is_some_and(is_sha256) {
                if let Some(_lock) = lock::if_unused(&path)? {
                    fs::remove_file(&path)?;
                }
            } else if is_sha256(&name)
                && let Ok(metadata) = entry.metadata()
            {
                files.push((metadata.modified()?, metadata.len().max(BLOCK_BYTES), path));
            }
        }
        files.sort();
        let mut total = 0;
        for (_, size, path) in files.iter().rev() {
            total += size;
            if total > self.size {
                // Another supervisor may be evicting the same file.
                let _missing = fs::remove_file(path);
            }
        }
        Ok(())
    }
}
