//! The record of a running task or custom executor. With it, any process of the agent can start a
//! command in the task's cgroup and namespaces, with its user, environment and directory.
//!
//! The supervisor writes one file for each in `entries/` of the run directory, and removes it when
//! the process has ended. Supervisors before version 3 write none.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use proto::mesos::v1;
use rustix::mount::{MountPropagationFlags, UnmountFlags};
use serde::{Deserialize, Serialize};

use super::capabilities::Capabilities;
use super::cgroup::Cgroup;
use super::enter::{Launch, Starting, Streams, View, open_namespace};
use super::mounts::VolumePlan;
use super::rlimits::Rlimit;
use super::{mounts, on_own_thread};
use crate::exec::frame::{read_file, write_file};
use crate::exec::program::{Program, SupervisorCommand};
use crate::exec::run_dir::run_directory;
use crate::exec::script;
use crate::exec::system::user::User;
use crate::exec::system::{paths, process};

pub(crate) const ENTRIES: &str = "entries";
/// The name of a command task or custom executor. A task of a group has its container id as name.
pub(crate) const MAIN: &str = "main";

/// A running task or custom executor.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The file that holds this record.
    pub(crate) file: PathBuf,
    /// `None` for a custom executor.
    pub(crate) task_id: Option<String>,
    pub(crate) pid: u32,
    /// The start time of `pid`, to detect its reuse.
    pub(crate) started: u64,
    pub(crate) user: User,
    pub(crate) environment: BTreeMap<String, String>,
    /// The working directory, as the process sees it.
    pub(crate) directory: PathBuf,
    /// The sandbox, as the process sees it.
    pub(crate) sandbox: PathBuf,
    pub(crate) cgroup: Option<Cgroup>,
    pub(crate) rlimits: Vec<Rlimit>,
    pub(crate) confinement: Confinement,
    #[serde(default)]
    pub(crate) capabilities: Capabilities,
}

/// The namespaces that set a process apart from the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Confinement {
    None,
    /// The supervisor's mount namespace, in which some volumes are read-only.
    Supervisor,
    /// A mount namespace of its own.
    Mounts,
    /// Mount, pid and IPC namespaces, with an image.
    Container,
}

/// A command to run inside a task.
#[derive(Debug, Clone)]
pub(crate) struct Exec {
    pub(crate) program: Program,
    /// Added to the task's environment.
    pub(crate) environment: BTreeMap<String, String>,
    /// `None` selects the task's user.
    pub(crate) user: Option<User>,
    /// Whether standard input is a terminal, which the command gets as its controlling terminal.
    pub(crate) has_terminal: bool,
}

impl Entry {
    /// Returns the file of the entry with this name.
    pub(crate) fn file_of(run_dir: &Path, name: &str) -> PathBuf {
        run_dir.join(ENTRIES).join(name)
    }

    /// Finds the process with the container id of a `TaskStatus`.
    pub(crate) fn find(work_dir: &Path, id: &v1::ContainerId) -> io::Result<Option<Self>> {
        let (container, name) = match id.parent.as_deref() {
            None => (id.value.as_str(), MAIN),
            Some(parent) if parent.parent.is_none() => (parent.value.as_str(), id.value.as_str()),
            Some(_) => return Ok(None),
        };
        if !is_name(container) || !is_name(name) {
            return Ok(None);
        }
        Self::read(&run_directory(work_dir, container), name)
    }

    pub(crate) fn read(run_dir: &Path, name: &str) -> io::Result<Option<Self>> {
        Ok(read_file(&Self::file_of(run_dir, name))?.filter(Self::is_running))
    }

    /// Lists the running processes of the executor with this container id.
    pub(crate) fn list(work_dir: &Path, container: &str) -> io::Result<Vec<Self>> {
        let run_dir = run_directory(work_dir, container);
        let files = match fs::read_dir(run_dir.join(ENTRIES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };
        let mut entries = Vec::new();
        for file in files {
            if let Some(name) = file?.file_name().to_str().filter(|name| is_name(name)) {
                entries.extend(Self::read(&run_dir, name)?);
            }
        }
        Ok(entries)
    }

    pub(crate) fn write(&self) -> io::Result<()> {
        self.file.parent().map_or(Ok(()), fs::create_dir_all)?;
        write_file(&self.file, self)
    }

    pub(crate) fn is_running(&self) -> bool {
        process::start_time(self.pid) == Some(self.started) && process::is_alive(self.pid)
    }

    /// Starts a command inside the task. The caller must reap it promptly: a container cannot end
    /// while one of its processes is a zombie.
    pub(crate) fn spawn(
        &self,
        helper: &SupervisorCommand,
        exec: Exec,
        streams: Streams,
    ) -> io::Result<Starting> {
        let (pid, started) = (self.pid, self.started);
        let view = match self.confinement {
            Confinement::None => View::Inherited,
            other => View::Joined { pid, started, is_container: other == Confinement::Container },
        };
        let mut launch = Launch {
            program: exec.program,
            environment: self.environment.clone().into_iter().chain(exec.environment).collect(),
            directory: self.directory.clone(),
            user: exec.user.unwrap_or_else(|| self.user.clone()),
            cgroup: self.cgroup.clone(),
            rlimits: self.rlimits.clone(),
            capabilities: self.capabilities,
            view,
            has_terminal: exec.has_terminal,
        };
        let root = self.image_root().unwrap_or_else(|| "/".into());
        script::keep_variables(&mut launch.program, &launch.environment, &root);
        launch.spawn(helper, streams)
    }

    /// Returns the root file system of a container.
    pub(crate) fn image_root(&self) -> Option<PathBuf> {
        let is_container = self.confinement == Confinement::Container;
        is_container.then(|| format!("/proc/{}/root", self.pid).into())
    }

    /// Returns whether the process gets its volumes as mounts, not as links.
    pub(crate) fn has_mounts(&self) -> bool {
        matches!(self.confinement, Confinement::Mounts | Confinement::Container)
    }

    /// Mounts a volume in the sandbox of the running process.
    pub(crate) fn attach(&self, plan: &VolumePlan) -> io::Result<()> {
        let tree = mounts::clone_path(&plan.source)?;
        let name = Path::new(plan.target.file_name().unwrap_or_default());
        self.in_mount_namespace(|| {
            let path = self.sandbox.join(name);
            if mounts::is_attached(&tree, &path)? {
                return Ok(());
            }
            // Only the empty mount point of an earlier volume may be there.
            if fs::remove_dir(&path).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
                let name = name.display();
                return Err(io::Error::other(format!("'{name}' exists in the sandbox already")));
            }
            mounts::attach(&tree, &self.sandbox, name, Some(self.user.owner()))?;
            // The clone is a peer of the host's mount, which would receive the task's mounts.
            rustix::process::fchdir(&tree)?;
            rustix::mount::mount_change(".", MountPropagationFlags::PRIVATE)?;
            if plan.is_read_only { mounts::make_read_only(&tree) } else { Ok(()) }
        })
    }

    /// Removes a mount that [`Self::attach`] has made.
    pub(crate) fn detach(&self, plan: &VolumePlan) -> io::Result<()> {
        let path = self.sandbox.join(plan.target.file_name().unwrap_or_default());
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        let source = paths::open(&plan.source)?;
        self.in_mount_namespace(|| {
            // A task may have failed because another volume has this path.
            if mounts::is_attached(&source, &path)? {
                rustix::mount::unmount(&path, flags)?;
            }
            Ok(())
        })
    }

    pub(super) fn in_mount_namespace(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send,
    ) -> io::Result<()> {
        let namespace = open_namespace(self.pid, self.started, "mnt")?;
        on_own_thread(|| mounts::join(&namespace).and_then(|()| work()))
    }
}

/// Returns whether a part of a container id can name an entry or a run.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
