//! Files that are shown: folders and files under names, and nothing beside them. A path is judged
//! by where it really leads, and that very file is read then: no `..`, no link, and no link that is
//! put there a moment later leads out. Must not know who asks. Next: `files/endpoints.rs`.

mod endpoints;

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;

use proto::mesos::v1::{FileInfo, TimeInfo};
use rustix::fs::{Mode, OFlags};
use thiserror::Error;

pub use self::endpoints::{Endpoint, Found, look};

/// Most bytes of one read, as in Mesos: sixteen pages.
pub const READ_BYTES_MAX: u64 = 16 * 4096;
/// Most entries of one folder that are listed.
const ENTRIES_MAX: usize = 10_000;

/// Something that is shown under a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// How it is asked for.
    pub name: String,
    /// Where it is.
    pub place: PathBuf,
    /// Where links in there may lead: a volume lies outside the sandbox that it appears in.
    pub linked: Vec<PathBuf>,
    /// Whether it is for whoever asks.
    pub is_permitted: bool,
}

/// All that is shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// Under their names.
    pub shown: Vec<Shown>,
}

/// Why there is nothing to show.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FileError {
    /// There is no such file, or it is not shown.
    #[error("No such file or directory")]
    NotFound,
    /// It is not for whoever asks.
    #[error("These files are not for everybody to read")]
    Forbidden,
    /// It is not what was asked for, or the question is none.
    #[error("{0}")]
    Invalid(&'static str),
}

/// A part of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Size of the whole file.
    pub size: u64,
    /// The bytes.
    pub data: Vec<u8>,
}

/// A file or folder that may be shown. It is not open: that alone could set a device off, or free
/// a process that waits at the other end of a pipe.
struct Place {
    file: File,
    metadata: Metadata,
}

impl Files {
    /// The entries of a folder, by name.
    ///
    /// # Errors
    /// When there is no such folder.
    pub fn list(&self, path: &str) -> Result<Vec<FileInfo>, FileError> {
        let place = self.resolve(path)?;
        if !place.metadata.is_dir() {
            return Err(FileError::Invalid("Not a directory"));
        }
        let entries = fs::read_dir(own_path(&place.file)).map_err(|_| FileError::NotFound)?;
        let base = path.trim_end_matches('/');
        let entries = entries.take(ENTRIES_MAX).filter_map(|entry| {
            let entry = entry.ok()?;
            let name = format!("{base}/{}", entry.file_name().to_string_lossy());
            // Of a link that leads out of what is shown the link itself is told of.
            Some(info(name, &entry.metadata().ok()?))
        });
        let mut entries: Vec<FileInfo> = entries.collect();
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// A part of a file, at most [`READ_BYTES_MAX`] long; nothing behind its end.
    ///
    /// # Errors
    /// When there is no such file.
    pub fn read(&self, path: &str, offset: u64, length: Option<u64>) -> Result<Part, FileError> {
        let (file, size) = self.open(path)?;
        let length = length.unwrap_or(READ_BYTES_MAX).min(READ_BYTES_MAX);
        let length = length.min(size.saturating_sub(offset));
        let mut data = vec![0; usize::try_from(length).unwrap_or_default()];
        let mut filled = 0;
        while filled < data.len() {
            match file.read_at(&mut data[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Err(FileError::NotFound),
            }
        }
        data.truncate(filled);
        Ok(Part { size, data })
    }

    /// A whole file, to be read by the caller, and its size.
    ///
    /// # Errors
    /// When there is no such file.
    pub fn open(&self, path: &str) -> Result<(File, u64), FileError> {
        let place = self.resolve(path)?;
        if place.metadata.is_dir() {
            return Err(FileError::Invalid("Cannot read from a directory"));
        }
        if !place.metadata.is_file() {
            return Err(FileError::Invalid("Not a regular file"));
        }
        let file = File::open(own_path(&place.file)).map_err(|_| FileError::NotFound)?;
        Ok((file, place.metadata.len()))
    }

    fn resolve(&self, path: &str) -> Result<Place, FileError> {
        let (shown, rest) = self.find(path).ok_or(FileError::NotFound)?;
        if !shown.is_permitted {
            return Err(FileError::Forbidden);
        }
        let root = fs::canonicalize(&shown.place).map_err(|_| FileError::NotFound)?;
        let full = if rest.is_empty() { root.clone() } else { root.join(rest) };
        let file = rustix::fs::open(&full, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let file = File::from(file.map_err(|_| FileError::NotFound)?);
        let real = fs::read_link(own_path(&file)).map_err(|_| FileError::NotFound)?;
        let linked = shown.linked.iter().filter_map(|place| fs::canonicalize(place).ok());
        if !std::iter::once(root).chain(linked).any(|allowed| real.starts_with(allowed)) {
            return Err(FileError::NotFound);
        }
        let metadata = file.metadata().map_err(|_| FileError::NotFound)?;
        Ok(Place { file, metadata })
    }

    /// The longest name that the path begins with in whole segments, and what follows it.
    fn find<'p>(&self, path: &'p str) -> Option<(&Shown, &'p str)> {
        let path = path.trim_end_matches('/');
        let begins = self.shown.iter().filter_map(|shown| {
            let rest = path.strip_prefix(shown.name.trim_end_matches('/'))?;
            let is_whole = rest.is_empty() || rest.starts_with('/');
            is_whole.then(|| (shown, rest.trim_start_matches('/')))
        });
        begins.max_by_key(|(shown, _)| shown.name.len())
    }
}

/// This very file, whatever has its name by now.
fn own_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

fn info(path: String, metadata: &Metadata) -> FileInfo {
    let seconds = metadata.mtime().saturating_mul(1_000_000_000);
    FileInfo {
        path,
        nlink: i32::try_from(metadata.nlink()).ok(),
        size: Some(metadata.len()),
        mtime: Some(TimeInfo { nanoseconds: seconds.saturating_add(metadata.mtime_nsec()) }),
        mode: Some(metadata.mode()),
        uid: Some(metadata.uid().to_string()),
        gid: Some(metadata.gid().to_string()),
    }
}

#[cfg(test)]
mod tests;
