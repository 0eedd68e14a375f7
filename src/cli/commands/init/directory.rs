//! The output directory. Files are named by their relative paths, are readable only by their owner,
//! appear complete or not at all, and survive a power failure.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use durable::Draft;

use super::inventory::Host;
use crate::exit::Failure;

/// The file that is being written. Only an interrupted command leaves it behind.
const PARTIAL: &str = ".partial";

/// An output directory, locked against concurrent commands.
pub(super) struct Directory {
    /// An absolute path.
    root: String,
    written: Vec<String>,
    _lock: File,
}

impl Directory {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        durable::create_dir_all(path, 0o777).map_err(|error| unusable(path, error))?;
        Self::open(path)
    }

    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let root = path.canonicalize().map_err(|error| unusable(path, error))?;
        let root = root.to_str().ok_or_else(|| unusable(path, "the path is not UTF-8"))?;
        let lock = File::open(root).map_err(|error| unusable(path, error))?;
        lock.lock().map_err(|error| unusable(path, error))?;
        Ok(Self { root: root.to_owned(), written: Vec::new(), _lock: lock })
    }

    /// The last component of the directory's path.
    pub(super) fn name(&self) -> &str {
        self.root.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.root)
    }

    /// The files that this command has changed.
    pub(super) fn written(&self) -> &[String] {
        &self.written
    }

    /// Returns false only if the file is certainly absent, so that an I/O error or a dangling link
    /// never leads to a key being replaced.
    pub(super) fn has(&self, file: &str) -> bool {
        !fs::symlink_metadata(self.path(file)).is_err_and(|it| it.kind() == io::ErrorKind::NotFound)
    }

    pub(super) fn is_empty_except(&self, file: &str) -> Result<bool, Failure> {
        let mut entries = fs::read_dir(&self.root).map_err(|error| self.failure("", error))?;
        Ok(entries
            .all(|entry| entry.is_ok_and(|it| it.file_name() == PARTIAL || it.file_name() == file)))
    }

    pub(super) fn read(&self, file: &str) -> Result<String, Failure> {
        edge::input::read_file(self.path(file)).map_err(|error| self.failure(file, error))
    }

    /// Reads and parses a file.
    pub(super) fn parse<T, E: Display>(
        &self,
        file: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, Failure> {
        let text = self.read(file)?;
        parse(&text).map_err(|error| self.failure(file, error))
    }

    /// Writes a file only if it does not exist.
    pub(super) fn write_once(
        &mut self,
        file: &str,
        text: impl FnOnce(&Self) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        if self.has(file) {
            return Ok(());
        }
        let text = text(self)?;
        self.write(file, &text)
    }

    /// Creates or replaces a file, unless it has this text already.
    pub(super) fn write(&mut self, file: &str, text: &str) -> Result<(), Failure> {
        if self.read(file).is_ok_and(|old| old == text) {
            return Ok(());
        }
        let partial = self.path(PARTIAL);
        self.put(file, |path| Draft::create_at(partial, path, 0o600)?.commit_with(text))
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        let from = self.path(from);
        self.put(to, |path| durable::rename(from, path))
    }

    /// Creates a file's folder, calls `create` with the file's path, and records the change.
    fn put(
        &mut self,
        to: &str,
        create: impl FnOnce(String) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let folder = self.path(to.rsplit_once('/').map_or("", |(folder, _)| folder));
        durable::create_dir_all(folder, 0o700)
            .and_then(|()| create(self.path(to)))
            .map_err(|error| self.failure(to, error))?;
        if !self.written.iter().any(|file| file == to) {
            self.written.push(to.to_owned());
        }
        Ok(())
    }

    /// Moves the files of a process to `removed/`, so that adding its host again starts afresh.
    pub(super) fn archive(&mut self, kind: impl Display, host: &Host) -> Result<(), Failure> {
        let mut number = 1;
        while self.has(&format!("removed/{host}/{number}")) {
            number += 1;
        }
        for suffix in [".toml", ""] {
            let from = format!("hosts/{host}/{kind}{suffix}");
            if self.has(&from) {
                self.rename(&from, &format!("removed/{host}/{number}/{kind}{suffix}"))?;
            }
        }
        // Fails, as intended, if the host still has another process.
        let _ = fs::remove_dir(self.path(&format!("hosts/{host}")));
        Ok(())
    }

    /// Returns the path of a host's file: the current one, or else the one archived last.
    pub(super) fn latest(&self, host: &Host, name: &str) -> Option<String> {
        let archives = (1..).map(|number: u32| format!("removed/{host}/{number}"));
        let folders = archives.take_while(|it| Path::new(&self.path(it)).is_dir());
        let folders = folders.chain([format!("hosts/{host}")]);
        folders.map(|folder| format!("{folder}/{name}")).filter(|it| self.has(it)).last()
    }

    /// Deletes a file if it exists.
    pub(super) fn remove(&self, file: &str) -> Result<(), Failure> {
        if !self.has(file) {
            return Ok(());
        }
        durable::remove_file(self.path(file)).map_err(|error| self.failure(file, error))
    }

    pub(super) fn failure(&self, file: &str, error: impl Display) -> Failure {
        Failure::Refused(format!("init: {}: {error}", self.path(file)))
    }
}

fn unusable(path: &Path, error: impl Display) -> Failure {
    Failure::Usage(format!("init: --out {}: {error}", path.display()))
}
