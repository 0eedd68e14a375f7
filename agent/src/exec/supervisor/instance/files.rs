//! Writes the files of an instance, and gives its processes their secrets.
//!
//! The bytes of a secret never enter the sandbox or a volume, which the agent serves, exports and
//! backs up. With a mount namespace they are mounted from memory over an empty file. Otherwise the
//! file is a link to a directory that lasts as long as the task.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use crate::exec::extras::{self, ConfigFile, Content};
use crate::exec::isolation::mounts::{MountPlan, Source};
use crate::exec::protocol::{Job, ProcessPlan};
use crate::exec::supervisor::sandbox::SEARCH_ONLY;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};
use crate::exec::system::paths::{Missing, open_beneath};
use crate::exec::volumes::ownership::access_of;
use crate::secrets::SecretValues;

/// The files and secrets of one supervisor.
pub(in super::super) struct Files {
    pub(in super::super) secrets: Arc<SecretValues>,
    run_dir: PathBuf,
    may_mount: bool,
    /// The secret files, whose links and mount points are removed at the end.
    placeholders: Vec<ConfigFile>,
}

impl Files {
    pub(in super::super) fn new(job: &Job) -> Self {
        Self {
            secrets: Arc::new(job.secrets.clone()),
            run_dir: job.run.clone(),
            may_mount: job.isolation.hidden.is_some(),
            placeholders: Vec::new(),
        }
    }

    /// Writes the files of a task. The error is for the operator.
    pub(super) fn write(&mut self, plan: &ProcessPlan, owner: Owner) -> Result<(), String> {
        plan.extras.files.iter().try_for_each(|file| {
            let written = self.write_one(file, &plan.directory, owner);
            written.map_err(|error| {
                format!("cannot write the file '{}': {error}", file.target.display())
            })
        })
    }

    fn write_one(&mut self, file: &ConfigFile, sandbox: &Path, owner: Owner) -> io::Result<()> {
        let (parent, name) = vacate(file, Missing::Directory(owner))?;
        let secret = match &file.content {
            Content::Text(text) => return create(&parent, name, text.as_bytes(), owner, file.mode),
            Content::Secret(secret) => self.secrets.bytes(secret).map_err(io::Error::other)?,
        };
        self.placeholders.push(file.clone());
        if self.may_mount {
            return create(&parent, name, &[], owner, file.mode);
        }
        let directory = extras::secrets_directory(&self.run_dir);
        DirBuilder::new().recursive(true).mode(PRIVATE).create(&directory)?;
        set_access(directory.parent().unwrap_or(&directory), Owner::agent(), SEARCH_ONLY)?;
        let number = self.placeholders.len().to_string();
        create(&File::open(&directory)?.into(), number.as_ref(), secret, owner, file.mode)?;
        // Whatever the file's mode, only those who can enter the sandbox may reach it.
        let (sandbox_owner, mode) = access_of(&fs::metadata(sandbox)?);
        set_access(&directory, sandbox_owner, mode & 0o710)?;
        Ok(rustix::fs::symlinkat(directory.join(number), &parent, name)?)
    }

    /// Returns a plan with the values of its secret variables and the mounts of its files.
    pub(in super::super) fn complete(
        &self,
        plan: &ProcessPlan,
        owner: Owner,
    ) -> Result<ProcessPlan, String> {
        let mut complete = plan.clone();
        for (variable, secret) in &plan.extras.secret_env {
            complete.environment.insert(variable.clone(), self.secrets.text(secret)?.to_owned());
        }
        for file in plan.extras.files.iter().filter(|_| self.may_mount).cloned() {
            let ConfigFile { target, base, beneath, is_in_image, mode, content } = file;
            let source = match content {
                Content::Secret(name) => {
                    Source::SecretFile { bytes: self.secrets.bytes(&name)?.to_vec(), owner, mode }
                }
                Content::Text(_) if is_in_image => {
                    Source::Path { base, beneath, is_host: false, is_created: false }
                }
                Content::Text(_) => continue,
            };
            complete.mounts.push(MountPlan { source, target, is_read_only: false });
        }
        Ok(complete)
    }

    /// Removes the secret files, once all processes are gone.
    pub(in super::super) fn remove_secrets(&mut self) {
        for file in self.placeholders.drain(..) {
            // The next start replaces one that stays.
            let _removed = vacate(&file, Missing::Fail);
        }
        extras::remove_secrets(&self.run_dir);
    }
}

/// Removes whatever has a file's name, and returns its directory and that name. An earlier task may
/// have left a symbolic or hard link there, so nothing that exists is ever written to.
fn vacate(file: &ConfigFile, missing: Missing) -> io::Result<(OwnedFd, &OsStr)> {
    let (parent, name) = file.beneath.parent().zip(file.beneath.file_name()).ok_or(Errno::ISDIR)?;
    let parent = open_beneath(&file.base, parent, missing)?;
    match rustix::fs::unlinkat(&parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok((parent, name)),
        Err(errno) => Err(errno.into()),
    }
}

fn create(parent: &OwnedFd, name: &OsStr, bytes: &[u8], owner: Owner, mode: u32) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::openat(parent, name, flags, Mode::RUSR)?);
    file.write_all(bytes)?;
    fchown(&file, Some(owner.uid), Some(owner.gid))?;
    Ok(rustix::fs::fchmod(&file, Mode::from_raw_mode(mode))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn write(work_dir: &Path, path: &str, content: Content) -> io::Result<Files> {
        let mut files = Files {
            secrets: SecretValues([("key".to_owned(), b"value".to_vec())].into()).into(),
            run_dir: work_dir.join("meta/runs/c"),
            may_mount: false,
            placeholders: Vec::new(),
        };
        let (base, target, beneath) = (work_dir.join("volume"), path.into(), path.into());
        let file = ConfigFile { target, base, beneath, is_in_image: false, mode: 0o640, content };
        files.write_one(&file, work_dir, Owner::agent()).map(|()| files)
    }

    #[test]
    fn links_that_a_task_left_are_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let [volume, other] = ["volume", "other"].map(|name| folder.path().join(name));
        fs::create_dir(&volume).unwrap();
        fs::write(&other, "kept").unwrap();
        symlink(&other, volume.join("soft")).unwrap();
        symlink(folder.path(), volume.join("up")).unwrap();
        fs::hard_link(&other, volume.join("hard")).unwrap();
        let write = |path| write(folder.path(), path, Content::Text("new".to_owned())).map(drop);
        for path in ["soft", "hard", "a/b"] {
            write(path).unwrap();
            assert_eq!(fs::read(volume.join(path)).unwrap(), b"new");
            assert_eq!(access_of(&fs::symlink_metadata(volume.join(path)).unwrap()).1, 0o640);
        }
        assert!(write("up/other").unwrap_err().to_string().contains("symbolic link"));
        assert_eq!(fs::read(other).unwrap(), b"kept");
    }

    #[test]
    fn a_secret_stays_outside_the_volume_and_ends_with_the_task() {
        let folder = tempfile::tempdir().unwrap();
        let volume = folder.path().join("volume");
        fs::create_dir(&volume).unwrap();
        let mut files = write(folder.path(), "tls.key", Content::Secret("key".to_owned())).unwrap();
        let real = fs::read_link(volume.join("tls.key")).unwrap();
        assert!(!real.starts_with(&volume));
        assert_eq!(fs::read(&real).unwrap(), b"value");
        files.remove_secrets();
        assert_eq!((real.exists(), fs::read_dir(volume).unwrap().count()), (false, 0));
    }
}
