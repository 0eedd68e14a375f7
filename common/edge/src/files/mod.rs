//! Serves files and directories that are attached under virtual paths. `endpoints.rs` implements
//! the HTTP endpoints.
//!
//! A path is first opened with `O_PATH`, then its real location is checked, and then that same
//! descriptor is read. Neither `..`, a symlink, nor a symlink swapped in after the check can
//! escape.

mod endpoints;

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;

use proto::mesos::v1::{FileInfo, TimeInfo};
use rustix::fs::{Mode, OFlags};
use thiserror::Error;

pub use self::endpoints::{Endpoint, FileResponse, serve_query};

/// Maximum size of one read: 16 pages, as in Mesos.
pub const READ_BYTES_MAX: u64 = 16 * 4096;
/// Maximum number of entries in a directory listing.
const ENTRIES_MAX: usize = 10_000;

/// A file or directory attached under a virtual path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The virtual path.
    pub name: String,
    /// The path on disk.
    pub path: PathBuf,
    /// Further allowed symlink targets. A volume is stored outside the sandbox that links to it.
    pub link_targets: Vec<PathBuf>,
    /// Whether the caller is authorized to read it.
    pub is_permitted: bool,
}

/// The files that one request can access.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The attached files and directories.
    pub attachments: Vec<Attachment>,
}

/// A failed file request.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FileError {
    /// The file does not exist or is outside the attached paths.
    #[error("No such file or directory")]
    NotFound,
    /// The caller is not authorized.
    #[error("Not authorized to read these files")]
    Forbidden,
    /// The request is malformed, or the file has the wrong type.
    #[error("{0}")]
    Invalid(&'static str),
}

/// The result of a ranged read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileChunk {
    /// Size of the whole file.
    pub size: u64,
    /// The bytes that were read.
    pub data: Vec<u8>,
}

/// An `O_PATH` handle to an allowed file. Really opening it could trigger a device or unblock a
/// process at the other end of a FIFO.
struct PathHandle {
    file: File,
    metadata: Metadata,
}

impl Files {
    /// Lists a directory, sorted by name.
    ///
    /// # Errors
    /// Fails if the path is not an accessible directory.
    pub fn list(&self, path: &str) -> Result<Vec<FileInfo>, FileError> {
        let target = self.resolve(path)?;
        if !target.metadata.is_dir() {
            return Err(FileError::Invalid("Not a directory"));
        }
        let entries = fs::read_dir(fd_path(&target.file)).map_err(|_| FileError::NotFound)?;
        let base = path.trim_end_matches('/');
        let entries = entries.take(ENTRIES_MAX).filter_map(|entry| {
            let entry = entry.ok()?;
            let name = format!("{base}/{}", entry.file_name().to_string_lossy());
            // Symlinks are not followed, since they may point outside the attached paths.
            Some(file_info(name, &entry.metadata().ok()?))
        });
        let mut entries: Vec<FileInfo> = entries.collect();
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// Reads up to [`READ_BYTES_MAX`] bytes. Returns no data past the end of the file.
    ///
    /// # Errors
    /// Fails if the path is not an accessible regular file.
    pub fn read(
        &self,
        path: &str,
        offset: u64,
        length: Option<u64>,
    ) -> Result<FileChunk, FileError> {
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
        Ok(FileChunk { size, data })
    }

    /// Opens a file and returns it with its size.
    ///
    /// # Errors
    /// Fails if the path is not an accessible regular file.
    pub fn open(&self, path: &str) -> Result<(File, u64), FileError> {
        let target = self.resolve(path)?;
        if target.metadata.is_dir() {
            return Err(FileError::Invalid("Cannot read from a directory"));
        }
        if !target.metadata.is_file() {
            return Err(FileError::Invalid("Not a regular file"));
        }
        let file = File::open(fd_path(&target.file)).map_err(|_| FileError::NotFound)?;
        Ok((file, target.metadata.len()))
    }

    fn resolve(&self, path: &str) -> Result<PathHandle, FileError> {
        let (attachment, rest) = self.find(path).ok_or(FileError::NotFound)?;
        if !attachment.is_permitted {
            return Err(FileError::Forbidden);
        }
        let root = fs::canonicalize(&attachment.path).map_err(|_| FileError::NotFound)?;
        let full = if rest.is_empty() { root.clone() } else { root.join(rest) };
        let file = rustix::fs::open(&full, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let file = File::from(file.map_err(|_| FileError::NotFound)?);
        let real = fs::read_link(fd_path(&file)).map_err(|_| FileError::NotFound)?;
        let linked =
            attachment.link_targets.iter().filter_map(|target| fs::canonicalize(target).ok());
        if !std::iter::once(root).chain(linked).any(|allowed| real.starts_with(allowed)) {
            return Err(FileError::NotFound);
        }
        let metadata = file.metadata().map_err(|_| FileError::NotFound)?;
        Ok(PathHandle { file, metadata })
    }

    /// Returns the attachment with the longest prefix of `path` in whole segments, and the
    /// remainder.
    fn find<'p>(&self, path: &'p str) -> Option<(&Attachment, &'p str)> {
        let path = path.trim_end_matches('/');
        let candidates = self.attachments.iter().filter_map(|attachment| {
            let rest = path.strip_prefix(attachment.name.trim_end_matches('/'))?;
            let is_segment_end = rest.is_empty() || rest.starts_with('/');
            is_segment_end.then(|| (attachment, rest.trim_start_matches('/')))
        });
        candidates.max_by_key(|(attachment, _)| attachment.name.len())
    }
}

/// Returns a path to this exact open file, even if it has since been renamed or replaced.
fn fd_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

fn file_info(path: String, metadata: &Metadata) -> FileInfo {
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
