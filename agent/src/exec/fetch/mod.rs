//! Copies or downloads the URIs of a task into its sandbox and extracts archives. Reading,
//! downloading and extracting run as the task's user, so the fetcher gives a task no access that it
//! does not already have.
//!
//! A download continues while the agent restarts, and needs the final status 200. Volumes are
//! attached after the last fetch, so an archive cannot write to them. Archives are extracted into
//! the top of the sandbox, even if `output_file` names a directory. Zip files may use Deflate,
//! Deflate64 or bzip2. Local files are not cached, and downloads in progress do not count towards
//! the cache's capacity.
//!
//! - `uri.rs`: translates a URI into a plan
//! - `download.rs`: HTTP and HTTPS
//! - `trust.rs`: verifies the certificates of servers
//! - `cache.rs`: downloads shared by the tasks of one user
//! - `archive.rs`: reads tar, zip and gzip files
//! - `destination.rs`: creates files without leaving the sandbox
//! - `budget.rs`: limits the bytes written
//! - `cancel.rs`, `lock.rs`: cancellation and file locks, which the image store also uses

mod archive;
pub(super) mod budget;
mod cache;
mod cancel;
mod destination;
mod download;
pub(super) mod lock;
#[cfg(test)]
mod tests;
mod trust;
mod uri;

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use resources::types::truncate;

use self::archive::Format;
use self::budget::Budget;
pub(crate) use self::cancel::Cancel;
use self::destination::Destination;
use self::download::Downloader;
pub(crate) use self::download::{describe, http_client};
pub(crate) use self::uri::{FilePlan, plan};
use super::system::user::User;

/// The start of the message of a failed fetch, by which the agent counts them.
pub(crate) const FAILURE_PREFIX: &str = "cannot fetch";
const FILE_MODE: u32 = 0o644;
const EXECUTABLE_MODE: u32 = 0o755;

/// Fetches one file into `directory`. The error is for the framework.
pub(crate) fn fetch(
    plan: &FilePlan,
    directory: &Path,
    user: &User,
    cancel: &Cancel,
) -> Result<(), String> {
    let fetcher = Fetcher { plan, directory, user, cancel };
    let fetched = if plan.is_local() { user.run_as(|| fetcher.copy()) } else { fetcher.download() };
    fetched.map_err(|error| format!("{FAILURE_PREFIX} {}: {error}", uri::redacted(&plan.source)))
}

/// Returns the SHA-256 hash in hexadecimal.
pub(super) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// Returns whether a text has the form of a result of [`sha256`].
pub(super) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

struct Fetcher<'a> {
    plan: &'a FilePlan,
    directory: &'a Path,
    user: &'a User,
    cancel: &'a Cancel,
}

impl Fetcher<'_> {
    fn copy(&self) -> io::Result<()> {
        // Copying a pipe or a device might never end.
        let metadata = fs::metadata(&self.plan.source)?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut source = File::open(&self.plan.source)?;
        let mut budget = Budget::new(self.plan.limit.at_least(metadata.len()), self.cancel);
        self.place(metadata.mode(), |file| budget.copy(&mut source, file).map(drop))
    }

    fn download(&self) -> io::Result<()> {
        let Self { plan, user, cancel, .. } = self;
        // The agent's user reads the root certificates.
        let download = || Downloader::new(plan, cancel);
        let Some(cache) = &plan.cache else {
            let downloader = download()?;
            return user.run_as(|| self.place(FILE_MODE, |file| downloader.write_to(file)));
        };
        let key = sha256(format!("{}:{}", user.owner().uid, plan.source).as_bytes());
        let mut cached = cache.open_or_fill(&key, cancel, |file| {
            let downloader = download()?;
            user.run_as(|| downloader.write_to(file))
        })?;
        user.run_as(|| match self.format() {
            // As in Mesos, a cached archive is extracted without being copied.
            Some(format) => self.extract(cached, format),
            None => {
                let mut budget = Budget::new(plan.limit, cancel);
                self.place(FILE_MODE, |file| budget.copy(&mut cached, file).map(drop))
            }
        })
    }

    /// Creates the file in the sandbox, and extracts it if it is an archive.
    fn place(&self, mode: u32, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let mode = if self.plan.is_executable { EXECUTABLE_MODE } else { mode };
        let mut destination = Destination::new(self.directory)?;
        let mut file = destination.file(Path::new(&self.plan.name), mode)?;
        fill(&mut file)?;
        destination.commit()?;
        file.rewind()?;
        self.format().map_or(Ok(()), |format| self.extract(file, format))
    }

    fn format(&self) -> Option<Format<'_>> {
        Format::of(&self.plan.name).filter(|_| self.plan.is_extracted)
    }

    fn extract(&self, file: File, format: Format<'_>) -> io::Result<()> {
        let budget = Budget::new(self.plan.limit, self.cancel);
        archive::extract(file, format, self.directory, budget).map_err(|error| {
            let name = truncate::text(&self.plan.name);
            io::Error::other(format!("cannot extract {name}: {error}"))
        })
    }
}
