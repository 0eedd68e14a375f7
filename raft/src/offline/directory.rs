//! Replaces the data in a work directory without renaming the directory, which may be a mount point
//! or shared with an agent. A marker keeps a master from starting until the work is done.

use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::adapter::env::permissions::{SET_ASIDE, is_master_file};
use crate::adapter::env::{Disk, Environment, File};
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::database::open_file;

const MARKER: &str = "restoring";

/// The work directory of a stopped master.
#[derive(Debug, Clone, Copy)]
pub struct WorkDir<'a>(pub &'a Path);

impl WorkDir<'_> {
    fn failed(self, source: io::Error) -> StartError {
        StartError::Io { path: self.0.to_owned(), source }
    }

    fn files(self) -> io::Result<Vec<fs::DirEntry>> {
        let entries = match fs::read_dir(self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let own = entries.map(|entry| entry.and_then(|it| Ok(is_master_file(&it)?.then_some(it))));
        own.filter_map(Result::transpose).collect()
    }

    fn lock(self) -> Result<Option<Box<dyn File>>, StartError> {
        let log = Files::in_dir(self.0).log;
        log.exists().then(|| open_file(Environment::os().disk.as_ref(), &log)).transpose()
    }

    /// Returns whether it has a master's files, other than those of an interrupted command.
    ///
    /// # Errors
    /// Fails if a master runs on it.
    pub fn has_data(self) -> Result<bool, StartError> {
        self.lock()?;
        let files = self.files().map_err(|it| self.failed(it))?;
        Ok(!files.is_empty() && !self.0.join(MARKER).exists())
    }

    /// Keeps a master from starting here until [`Self::unblock`].
    ///
    /// # Errors
    /// Any I/O error.
    pub fn block(self) -> Result<(), StartError> {
        let created = Environment::os().disk.create_dir(self.0);
        let marked = created.and_then(|()| durable::write(self.0.join(MARKER), "1\n", 0o644));
        marked.map_err(|it| self.failed(it))
    }

    /// Lets a master start here.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn unblock(self) -> Result<(), StartError> {
        let marker = Some(self.0.join(MARKER)).filter(|it| it.exists());
        marker.map_or(Ok(()), durable::remove_file).map_err(|it| self.failed(it))
    }

    /// Blocks the directory, moves a master's files into a new folder inside it, and returns that.
    ///
    /// # Errors
    /// Fails if a master runs on it, or on an I/O error.
    pub fn set_aside(self) -> Result<Option<PathBuf>, StartError> {
        let _lock = self.lock()?;
        self.block()?;
        self.move_files().map_err(|it| self.failed(it))
    }

    fn move_files(self) -> io::Result<Option<PathBuf>> {
        // A repeated command continues in this folder, so that the old files stay together.
        let (partial, files) = (self.0.join(format!("{SET_ASIDE}partial")), self.files()?);
        if files.is_empty() && !partial.exists() {
            return Ok(None);
        }
        durable::create_dir_all(&partial, 0o700)?;
        for file in files {
            durable::rename(file.path(), partial.join(file.file_name()))?;
        }
        let mut names = (1..=u32::MAX).map(|number| self.0.join(format!("{SET_ASIDE}{number}")));
        let folder = names.find(|it| !it.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
        durable::rename(&partial, &folder).map(|()| Some(folder))
    }

    /// Gives the directory and a master's files to a user and group.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn set_owner(self, (uid, gid): (u32, u32)) -> Result<(), StartError> {
        let change = || {
            let files = self.files()?.into_iter().map(|it| it.path());
            files.chain([self.0.canonicalize()?]).try_for_each(|path| {
                lchown(&path, Some(uid), Some(gid)).and_then(|()| durable::sync(&path))
            })
        };
        change().map_err(|it| self.failed(it))
    }

    /// Fails if an interrupted command would make the master start with partial data, or none.
    pub(crate) fn check(self, disk: &dyn Disk) -> Result<(), StartError> {
        // Release 0.5.0 wrote beside the directory. Collecting components drops a trailing slash.
        let sibling = self.0.components().collect::<PathBuf>().with_added_extension(MARKER);
        let has = |path: &Path| disk.has_content(path).map_err(|it| self.failed(it));
        if (disk.is_dir(self.0) && has(&self.0.join(MARKER))?)
            || (disk.is_dir(&sibling) && !has(&Files::in_dir(self.0).log)?)
        {
            return Err(StartError::RestoreInterrupted { dir: self.0.to_owned() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_is_completed_and_leaves_other_files_alone() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, disk) = (WorkDir(folder.path()), Environment::os().disk);
        for name in ["lost+found", "set-aside-1", "set-aside-partial"] {
            fs::create_dir(dir.0.join(name)).unwrap();
        }
        for name in ["set-aside-partial/raft-log.redb", "raft-snapshot.redb", "agent.redb"] {
            fs::write(dir.0.join(name), "old").unwrap();
        }
        assert!(dir.has_data().unwrap());
        let aside = dir.set_aside().unwrap().unwrap();
        assert!(aside.ends_with("set-aside-2") && dir.0.join("agent.redb").exists());
        assert_eq!((aside.read_dir().unwrap().count(), dir.set_aside().unwrap()), (2, None));
        dir.check(disk.as_ref()).unwrap_err();
        dir.unblock().unwrap();
        dir.check(disk.as_ref()).unwrap();
        assert!(!dir.has_data().unwrap());
    }
}
