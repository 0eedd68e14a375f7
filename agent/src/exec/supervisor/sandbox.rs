//! Prepares the sandbox of a process: its directory, owner, fetched files and volumes.
//!
//! A volume appears as a symbolic link to its directory. A read-only volume is first bind-mounted
//! read-only onto itself in the supervisor's mount namespace, if the system allows it. Other
//! processes still see the writable directory.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount_bind, mount_change, mount_remount,
};
use rustix::thread::UnshareFlags;

use super::fetch::fetch;
use super::user::User;
use crate::exec::runner::protocol::{Job, ProcessPlan, TASKS, VolumePlan};
use crate::exec::runner::volume;
use crate::exec::runner::volume::{Owner, PRIVATE, set_access};

/// Others may pass through the directory, but not list it.
const SEARCH_ONLY: u32 = 0o711;

/// Enters a private mount namespace if the job may need one. Returns whether it did.
pub(super) fn enter_mount_namespace(job: &Job) -> bool {
    let processes = job.executor.iter().chain(job.tasks.iter().map(|task| &task.process));
    let is_needed = processes.flat_map(|process| &process.volumes).any(|v| v.is_read_only);
    // More groups of tasks may come to a DEFAULT executor.
    if !(is_needed || job.group.is_some()) || !rustix::process::geteuid().is_root() {
        return false;
    }
    #[expect(deprecated, reason = "it is unsafe for file descriptors only, which stay shared")]
    let unshared = rustix::thread::unshare(UnshareFlags::NEWNS);
    // Later host mounts propagate into this namespace, but not the other way.
    let flags = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    unshared.and_then(|()| mount_change("/", flags)).is_ok()
}

/// Creates sandboxes and tracks the volume mounts of one supervisor.
#[derive(Debug)]
pub(super) struct SandboxBuilder {
    may_mount: bool,
    /// Volumes that are read-only here.
    read_only: BTreeSet<PathBuf>,
    /// Volumes that a task of this supervisor uses read-write.
    read_write: BTreeSet<PathBuf>,
    /// The number of task directories renamed because their task id was reused.
    renamed_count: usize,
    /// The volumes of a DEFAULT executor, which stay for its lifetime.
    executor_volumes: Vec<VolumePlan>,
}

impl SandboxBuilder {
    pub(super) fn new(may_mount: bool) -> Self {
        let (read_only, read_write) = (BTreeSet::new(), BTreeSet::new());
        Self { may_mount, read_only, read_write, renamed_count: 0, executor_volumes: Vec::new() }
    }

    /// Forgets the volumes that no running task uses, and takes their read-only mounts off: a later
    /// task may get them under another user or mode.
    pub(super) fn retain_volumes<'p>(&mut self, used: impl Iterator<Item = &'p VolumePlan>) {
        let mut used: BTreeSet<&PathBuf> = used.map(|plan| &plan.source).collect();
        used.extend(self.executor_volumes.iter().map(|plan| &plan.source));
        self.read_write.retain(|source| used.contains(source));
        self.read_only.retain(|source| {
            used.contains(source) || rustix::mount::unmount(source, UnmountFlags::DETACH).is_err()
        });
    }

    /// Makes the executor's sandbox. The error is for the framework.
    pub(super) fn make_sandbox(&mut self, job: &Job) -> Result<(), String> {
        let sandbox = &job.sandbox;
        make_with_link(sandbox, &job.latest).map_err(failure("make the sandbox", sandbox))?;
        let Some(group) = &job.group else { return Ok(()) };
        // Tasks of different users pass through these two, and must not be able to change them:
        // the supervisor creates the directories of later tasks there.
        let tasks = sandbox.join(TASKS);
        fs::create_dir(&tasks).map_err(failure("make", &tasks))?;
        for directory in [sandbox, &tasks] {
            set_access(directory, Owner::agent(), SEARCH_ONLY)
                .map_err(failure("open", directory))?;
        }
        if group.volumes.is_empty() {
            return Ok(());
        }
        let user = User::resolve(group.user.as_deref())?;
        self.executor_volumes.clone_from(&group.volumes);
        for plan in &group.volumes {
            volume::grant_access(plan, user.owner())?;
            self.link(plan, sandbox, &User::Agent)?;
        }
        Ok(())
    }

    /// Makes the directory of a task of a group. That of an earlier task with the same id is
    /// renamed, because its content is under that task's control.
    pub(super) fn make_task_directory(
        &mut self,
        sandbox: &Path,
        directory: &Path,
    ) -> Result<(), String> {
        if directory.exists() {
            self.renamed_count += 1;
            let renamed = sandbox.join(format!("ended-task-{}", self.renamed_count));
            fs::rename(directory, renamed).map_err(failure("rename", directory))?;
        }
        DirBuilder::new().mode(PRIVATE).create(directory).map_err(failure("make", directory))
    }

    /// Fills the new directory of a process. The error is for the framework.
    pub(super) fn prepare(&mut self, plan: &ProcessPlan) -> Result<User, String> {
        let directory = &plan.directory;
        let mut user = User::resolve(plan.user.as_deref())?;
        user.add_groups(plan.volumes.iter().filter_map(|volume| volume.group));
        let owner = user.owner();
        let restrict = || {
            set_access(directory, owner, PRIVATE).map_err(failure("change the owner of", directory))
        };
        restrict()?;
        for name in ["stdout", "stderr"] {
            open_log(directory, name, &user).map_err(|error| error.to_string())?;
        }
        // The same volume may be mounted read-only already, for another task.
        for plan in plan.volumes.iter().filter(|plan| !self.read_only.contains(&plan.source)) {
            volume::grant_access(plan, owner)?;
        }
        let fetched = plan.files.iter().try_for_each(|file| fetch(file, directory, &user));
        // An archive's entry for "." changes the mode of the directory.
        restrict()?;
        fetched?;
        // Last, so that no archive can replace a link or write through it.
        for plan in &plan.volumes {
            self.link(plan, directory, &user)?;
        }
        Ok(user)
    }

    fn link(&mut self, plan: &VolumePlan, directory: &Path, user: &User) -> Result<(), String> {
        volume::link(plan)?;
        if !plan.is_read_only {
            self.read_write.insert(plan.source.clone());
        } else if !self.make_read_only(&plan.source) {
            let name = plan.target.file_name().unwrap_or_default().display().to_string();
            // Read-only mode is best effort: warn, and run the task anyway.
            let note = format!("holdfast: nothing keeps this task from writing to {name}\n");
            let stderr = open_log(directory, "stderr", user);
            let _written = stderr.and_then(|mut file| file.write_all(note.as_bytes()));
        }
        Ok(())
    }

    fn make_read_only(&mut self, source: &Path) -> bool {
        if self.read_only.contains(source) {
            return true;
        }
        if !self.may_mount || self.read_write.contains(source) {
            return false;
        }
        let flags = MountFlags::BIND | MountFlags::RDONLY;
        let mounted = mount_bind(source, source).and_then(|()| mount_remount(source, flags, ""));
        if mounted.is_ok() {
            self.read_only.insert(source.to_owned());
        }
        mounted.is_ok()
    }
}

/// Creates a sandbox and atomically points the `latest` link at it.
fn make_with_link(sandbox: &Path, latest: &Path) -> io::Result<()> {
    fs::create_dir_all(sandbox.parent().unwrap_or(sandbox))?;
    DirBuilder::new().mode(PRIVATE).create(sandbox)?;
    let temp_path = latest.with_extension("new");
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    symlink(sandbox, &temp_path)?;
    fs::rename(&temp_path, latest)
}

/// Opens `stdout` or `stderr` for appending, as the user. A fetched archive may have put anything
/// there, so a link is not followed and a pipe is not waited for.
pub(super) fn open_log(directory: &Path, name: &str, user: &User) -> io::Result<File> {
    let path = directory.join(name);
    let opened = user.run_as(|| {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let file = match rustix::fs::open(&path, flags, Mode::from_raw_mode(0o644)) {
            Err(Errno::LOOP) => return Err(io::Error::other("it is a symbolic link")),
            opened => File::from(opened?),
        };
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
        Ok(file)
    });
    opened.map_err(|error| io::Error::other(failure("open", &path)(error)))
}

fn failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot {action} {}: {error}", path.display())
}
