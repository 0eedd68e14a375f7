//! Creates the sandbox of a process and places its volumes.
//!
//! With `filesystem/linux`, volumes are mounts in the process's own namespace. Otherwise a volume
//! is a symbolic link to its directory. A read-only one is then first bind-mounted read-only onto
//! itself in the supervisor's mount namespace, if the system allows it. Other processes still see
//! the writable directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount};

use super::prepare::Prepared;
use crate::config::isolation::Isolator;
use crate::exec::isolation::enter::View;
use crate::exec::isolation::entry::Confinement;
use crate::exec::isolation::host::needs;
use crate::exec::isolation::mounts::{self, MountPlan, Namespace, Source, VolumePlan};
use crate::exec::logs;
use crate::exec::protocol::{Job, ProcessPlan, TASKS};
use crate::exec::runner::volume_plan::is_single_name;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};
use crate::exec::system::paths::{Missing, link_to, metadata_in_root, open_beneath};
use crate::exec::system::user::User;
use crate::exec::volumes::access;
use crate::exec::volumes::ownership::{OPEN, Recipient, access_of};

/// The prefix of the directories of tasks whose id was reused.
pub(super) const ENDED_TASK: &str = "ended-task-";
/// Others may pass through the directory, but not list it.
pub(super) const SEARCH_ONLY: u32 = 0o711;
/// The number of directories between the work directory and a sandbox.
const SANDBOX_DEPTH: usize = 7;

/// Enters a private mount namespace if the job may need one. Returns whether it did.
pub(super) fn enter_mount_namespace(job: &Job) -> bool {
    let processes = job.executor.iter().chain(job.tasks.iter().map(|task| &task.process));
    let is_needed = processes.flat_map(|process| &process.volumes).any(|v| v.is_read_only);
    // More groups of tasks may come to a DEFAULT executor.
    (is_needed || job.group.is_some())
        && job.isolation.hidden.is_none()
        && rustix::process::geteuid().is_root()
        && mounts::unshare().is_ok()
}

/// Creates sandboxes and tracks the volume mounts of one supervisor.
#[derive(Debug)]
pub(super) struct SandboxBuilder {
    /// Whether the supervisor has a mount namespace of its own.
    may_mount: bool,
    /// Set if each process gets a mount namespace, in which these directories are empty.
    hidden: Option<Vec<PathBuf>>,
    host_paths: Option<Vec<PathBuf>>,
    run_dir: PathBuf,
    /// Volumes that are read-only here.
    read_only: BTreeSet<PathBuf>,
    /// Volumes that a task of this supervisor uses read-write.
    read_write: BTreeSet<PathBuf>,
    /// The number of task directories renamed because their task id was reused.
    renamed_count: usize,
    /// The volumes of a DEFAULT executor, which stay for its lifetime.
    executor_volumes: Vec<VolumePlan>,
    /// Those that no task has taken yet, each with the uid of the framework's user.
    untaken: BTreeMap<PathBuf, u32>,
    /// The sandbox of a DEFAULT executor.
    parent_sandbox: Option<PathBuf>,
}

impl SandboxBuilder {
    pub(super) fn new(may_mount: bool, job: &Job) -> Self {
        Self {
            may_mount,
            hidden: job.isolation.hidden.clone(),
            host_paths: job.isolation.host_paths.clone(),
            run_dir: job.run.clone(),
            read_only: BTreeSet::new(),
            read_write: BTreeSet::new(),
            renamed_count: 0,
            executor_volumes: Vec::new(),
            untaken: BTreeMap::new(),
            parent_sandbox: job.group.as_ref().map(|_| job.sandbox.clone()),
        }
    }

    /// Returns the namespaces of a process that has none of its own.
    pub(super) fn confinement(&self) -> Confinement {
        if self.may_mount { Confinement::Supervisor } else { Confinement::None }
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
        let user = User::resolve(group.user.as_deref(), None)?;
        self.executor_volumes.clone_from(&group.volumes);
        for plan in &group.volumes {
            access::grant_access(plan, self.recipient(&user))?;
            self.untaken.insert(plan.source.clone(), user.owner().uid);
            if self.hidden.is_some() {
                // The link is only for those who browse the sandbox.
                access::link(plan)?;
            } else {
                self.link(plan, sandbox, &User::Agent)?;
            }
        }
        Ok(())
    }

    fn recipient(&self, user: &User) -> Recipient<'_> {
        let mounting_run = self.hidden.as_ref().map(|_| &*self.run_dir);
        Recipient { user: user.owner(), mounting_run, template: None }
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
            let renamed = sandbox.join(format!("{ENDED_TASK}{}", self.renamed_count));
            fs::rename(directory, renamed).map_err(failure("rename", directory))?;
        }
        DirBuilder::new().mode(PRIVATE).create(directory).map_err(failure("make", directory))
    }

    /// Refuses volumes that need mounts if there are none.
    pub(super) fn check(&self, plan: &ProcessPlan) -> Result<(), String> {
        let problem = |mount: &MountPlan| {
            let feature = match mount.source {
                _ if !is_single_name(&mount.target) => "a container path that is not a single name",
                Source::Secret(_) | Source::SecretFile { .. } => "a secret",
                Source::Path { .. } if mount.is_read_only => "a read-only sandbox path",
                Source::Path { .. } => return None,
            };
            let target = mount.target.display();
            Some(format!("volume '{target}': {}", needs(feature, Isolator::Filesystem)))
        };
        plan.mounts.iter().filter(|_| self.hidden.is_none()).find_map(problem).map_or(Ok(()), Err)
    }

    /// Gives a task of a group access to the directories that it mounts from its executor's volumes
    /// and sandbox. Returns the groups that its user needs. The error is for the framework.
    pub(super) fn share_parent_paths(
        &mut self,
        plan: &ProcessPlan,
        prepared: &Prepared,
    ) -> Result<BTreeSet<u32>, String> {
        let (user, mut groups) = (prepared.user.owner(), BTreeSet::new());
        if user.uid == Owner::agent().uid {
            return Ok(groups);
        }
        for mount in &plan.mounts {
            let Source::Path { base, beneath, is_host: false, .. } = &mount.source else {
                continue;
            };
            let gid = access::group_of(base);
            let share = |directory: &Path, is_read_only: bool| {
                access::share(directory, user, gid, is_read_only)
                    .map_err(|error| mount.failure()(error).to_string())
            };
            if let Some(volume) = self.executor_volumes.iter().find(|it| it.source == *base) {
                // The first writer becomes the owner, as databases require, unless a root task has
                // given the volume to another.
                let (owner, mode) = access_of(&fs::metadata(base).map_err(failure("find", base))?);
                if !mount.is_read_only && self.untaken.remove(base) == Some(owner.uid) {
                    let template = template(plan, volume, prepared);
                    let recipient = Recipient { template, ..self.recipient(&prepared.user) };
                    access::grant_access(volume, recipient)?;
                    // Readers that started earlier keep their access.
                    if owner.gid == gid && volume.group.is_none() {
                        set_access(base, Owner { gid, ..user }, mode)
                            .map_err(failure("share", base))?;
                    }
                }
                // A link to a directory inside passes through the top one.
                if self.hidden.is_none() {
                    share(base, true)?;
                }
            } else if self.parent_sandbox.as_ref() != Some(base) || is_private(beneath) {
                continue;
            }
            // Placing the volume creates a missing directory for this user, or reports the error.
            if let Ok(directory) = open_beneath(base, beneath, Missing::Fail) {
                share(&link_to(&directory), mount.is_read_only)?;
            }
            groups.insert(gid);
        }
        Ok(groups)
    }

    /// Gives the user access to the volumes, and links them or returns the namespace to mount them
    /// in. The error is for the framework.
    pub(super) fn place_volumes(
        &mut self,
        plan: &ProcessPlan,
        prepared: &Prepared,
    ) -> Result<View, String> {
        let user = &prepared.user;
        let (directory, owner) = (&plan.directory, user.owner());
        // The same volume may be mounted read-only already, for another task.
        for volume in plan.volumes.iter().filter(|it| !self.read_only.contains(&it.source)) {
            let template = template(plan, volume, prepared);
            access::grant_access(volume, Recipient { template, ..self.recipient(user) })?;
        }
        let mounts = plan.volumes.iter().map(MountPlan::from).chain(plan.mounts.clone());
        let mut mounts: Vec<MountPlan> = mounts.collect();
        if let Some(hidden) = self.hidden.clone() {
            let lasting: Vec<_> =
                plan.volumes.iter().flat_map(|it| it.lasting_mounts(&mounts)).collect();
            mounts.extend(lasting);
            mounts.sort_by(|left, right| left.target.cmp(&right.target));
            let (sandbox, user, host_paths) =
                (directory.clone(), user.clone(), self.host_paths.clone());
            return Ok(View::New(Namespace {
                hidden,
                sandbox,
                mounts,
                user,
                host_paths,
                dns: None,
            }));
        }
        for mount in &mounts {
            if let Source::Path { base, beneath, is_host: true, .. } = &mount.source {
                mounts::open_host_path(base, beneath, user, self.host_paths.as_deref())
                    .map_err(|error| mount.failure()(error).to_string())?;
            }
        }
        for plan in &plan.volumes {
            self.link(plan, directory, user)?;
        }
        for mount in &plan.mounts {
            link_path(mount, directory, owner)
                .map_err(|error| mount.failure()(error).to_string())?;
        }
        Ok(View::Inherited)
    }

    fn link(&mut self, plan: &VolumePlan, directory: &Path, user: &User) -> Result<(), String> {
        access::link(plan)?;
        if !plan.is_read_only {
            self.read_write.insert(plan.source.clone());
        } else if !self.make_read_only(&plan.source) {
            let name = plan.target.file_name().unwrap_or_default().display().to_string();
            // Read-only mode is best effort: warn, and run the task anyway.
            let note = format!("holdfast: nothing keeps this task from writing to {name}\n");
            let stderr = logs::open(directory, "stderr", user);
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

/// Returns the owner and mode of a volume's mount point in the image of a process.
fn template(plan: &ProcessPlan, volume: &VolumePlan, prepared: &Prepared) -> Option<(Owner, u32)> {
    let (image, path) = prepared.image.as_ref().zip(plan.absolute_path_of(volume))?;
    let found = metadata_in_root(&image.rootfs, path).ok().filter(fs::Metadata::is_dir);
    Some(found.as_ref().map_or((prepared.user.owner(), OPEN), access_of))
}

/// Returns whether a path in a DEFAULT executor's sandbox belongs to the agent or to one task.
fn is_private(path: &Path) -> bool {
    let first = path.iter().find(|name| *name != "/").map(|name| name.to_string_lossy());
    first.is_none_or(|name| name == TASKS || name.starts_with(ENDED_TASK))
}

/// Creates an instance's scratch directories. Its init steps and sidecars may have other users, so
/// all can write there; the sandbox keeps the rest of the host out.
pub(super) fn make_scratch(plan: &ProcessPlan, owner: Owner) -> Result<(), String> {
    for mount in &plan.mounts {
        let Source::Path { base, beneath, .. } = &mount.source else { continue };
        if *base == plan.directory && is_single_name(beneath) {
            let path = base.join(beneath);
            // An archive may have left a link of this name, which this does not follow.
            let made = open_beneath(base, beneath, Missing::Directory(owner));
            made.and_then(|_| set_access(&path, owner, 0o777)).map_err(failure("make", &path))?;
        }
    }
    Ok(())
}

/// Creates a sandbox and atomically points the `latest` link at it.
fn make_with_link(sandbox: &Path, latest: &Path) -> io::Result<()> {
    let make = || {
        fs::create_dir_all(sandbox.parent().unwrap_or(sandbox))?;
        DirBuilder::new().mode(PRIVATE).create(sandbox)
    };
    // The collection of another sandbox removes parents that are still empty.
    make().or_else(|_| make())?;
    // An older release may have made them under a strict umask.
    for parent in sandbox.ancestors().skip(1).take(SANDBOX_DEPTH) {
        let (owner, mode) = access_of(&fs::metadata(parent)?);
        if owner == Owner::agent() {
            set_access(parent, owner, mode | SEARCH_ONLY)?;
        }
    }
    let temp_path = latest.with_extension("new");
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    symlink(sandbox, &temp_path)?;
    fs::rename(&temp_path, latest)
}

/// Creates the directory of a sandbox path, and links it at its container path.
fn link_path(mount: &MountPlan, sandbox: &Path, owner: Owner) -> io::Result<()> {
    let Source::Path { base, beneath, is_created, .. } = &mount.source else {
        return Err(io::Error::other(needs("a secret", Isolator::Filesystem)));
    };
    open_beneath(
        base,
        beneath,
        if *is_created { Missing::Directory(owner) } else { Missing::Fail },
    )?;
    let (source, target) = (base.join(beneath), sandbox.join(&mount.target));
    if source == target { Ok(()) } else { symlink(source, target) }
}

fn failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot {action} {}: {error}", path.display())
}
