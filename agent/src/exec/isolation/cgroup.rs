//! Creates, limits, kills and removes cgroups by writing their files.
//!
//! An executor has the cgroup `<root>/<container id>` with the sum of its limits. Its processes are
//! in leaves below, one for each task, because v2 allows no process in a parent and v1 counts an
//! out-of-memory kill only in the victim's cgroup.

use std::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::context;
use super::limits::{Limitation, Limited, Limits, MEGABYTE, UNLIMITED, megabytes};
use crate::exec::system::process::{self, Backoff};

/// The v1 hierarchies that tasks join. Only the freezer is required.
const CONTROLLERS: [&str; 4] = [FREEZER, "memory", "cpu", "cpuacct"];
const FREEZER: &str = "freezer";
/// Mesos' smallest memory limit.
const MEMORY_MIN: u64 = 32 * MEGABYTE;
/// v1 shows a missing limit as a number near 2^63.
const FINITE_MAX: u64 = 1 << 62;
/// The period of the CPU cap in microseconds, which is the kernel's default.
const PERIOD: u64 = 100_000;
/// The kernel's bounds for the quota of one period.
const QUOTA_MIN: u64 = 1_000;
const QUOTA_MAX: u64 = (1 << 44) - 1;
/// Attempts to remove a cgroup whose last process is still exiting: about two seconds.
const REMOVAL_ATTEMPTS: usize = 11;

/// The limits that are applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Policy {
    /// CPU shares, and a cap for tasks with `limits`.
    pub(crate) cpu: bool,
    /// A CPU cap for all tasks.
    pub(crate) cfs: bool,
    pub(crate) memory: bool,
    pub(crate) swap: bool,
}

/// A cgroup, which on v1 is one directory for each controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cgroup {
    hierarchy: PathBuf,
    /// Whether the host uses v2.
    pub(super) is_unified: bool,
    /// Relative to the hierarchy.
    pub(super) path: PathBuf,
}

impl fmt::Display for Cgroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.path.display(), self.hierarchy.display())
    }
}

impl Cgroup {
    pub(super) fn new(hierarchy: &Path, path: &Path) -> Self {
        let is_unified = hierarchy.join("cgroup.controllers").exists();
        Self { hierarchy: hierarchy.to_owned(), is_unified, path: path.to_owned() }
    }

    pub(crate) fn child(&self, name: impl AsRef<Path>) -> Self {
        Self { path: self.path.join(name), ..self.clone() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.directories().iter().any(|it| it.exists())
    }

    fn parent(&self) -> Self {
        Self { path: self.path.parent().unwrap_or(&self.path).to_owned(), ..self.clone() }
    }

    pub(super) fn children(&self) -> Vec<Self> {
        subdirectories(&self.directory(FREEZER)).map(|it| self.child(it.file_name())).collect()
    }

    fn directory(&self, controller: &str) -> PathBuf {
        self.hierarchy.join(if self.is_unified { "" } else { controller }).join(&self.path)
    }

    /// Returns the directories of the controllers that this host has.
    fn directories(&self) -> Vec<PathBuf> {
        if self.is_unified {
            return vec![self.directory("")];
        }
        let is_mounted = |name: &&str| self.hierarchy.join(name).join("tasks").exists();
        CONTROLLERS.into_iter().filter(is_mounted).map(|name| self.directory(name)).collect()
    }

    /// Returns the path of a control file, whose name starts with that of its controller.
    fn file(&self, name: &str) -> PathBuf {
        let controller = name.split('.').next().filter(|it| CONTROLLERS.contains(it));
        self.directory(controller.unwrap_or(FREEZER)).join(name)
    }

    /// Picks the name or value for this version of cgroups.
    pub(super) fn pick<T>(&self, v1: T, v2: T) -> T {
        if self.is_unified { v2 } else { v1 }
    }

    /// Reads a control file; a missing one is empty.
    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.read(name).trim().parse().ok()
    }

    /// Reads the number after `key` in a file with one key and value on each line.
    pub(super) fn field(&self, name: &str, key: &str) -> Option<u64> {
        let text = self.read(name);
        text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse().ok())
    }

    fn write(&self, name: &str, value: impl fmt::Display) -> io::Result<()> {
        write(&self.file(name), &value.to_string())
    }

    /// Creates the cgroup and its ancestors.
    pub(crate) fn create(&self) -> io::Result<()> {
        if !self.is_unified && !self.hierarchy.join(FREEZER).join("tasks").exists() {
            let hierarchy = self.hierarchy.display();
            return Err(io::Error::other(format!(
                "{hierarchy} has neither cgroups v2 nor the freezer of v1"
            )));
        }
        for directory in self.directories() {
            fs::create_dir_all(&directory).map_err(context("create the cgroup", &directory))?;
        }
        if self.is_unified {
            let ancestors: Vec<&Path> = self.path.ancestors().skip(1).collect();
            for ancestor in ancestors.into_iter().rev() {
                let control = self.hierarchy.join(ancestor).join("cgroup.subtree_control");
                let enabled = fs::read_to_string(&control).unwrap_or_default();
                for name in ["cpu", "memory"] {
                    if !enabled.split_whitespace().any(|it| it == name) {
                        // A controller that stays off is found when its limit is written.
                        let _enabled = write(&control, &format!("+{name}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the limits that this cgroup has files for.
    pub(super) fn offered(&self) -> io::Result<Policy> {
        let has = |v1, v2| self.file(self.pick(v1, v2)).exists();
        if !has("freezer.state", "cgroup.freeze") {
            return Err(io::Error::other("cgroups v2 needs Linux 5.2 or later"));
        }
        Ok(Policy {
            cpu: has("cpu.shares", "cpu.weight"),
            cfs: has("cpu.cfs_quota_us", "cpu.max"),
            memory: has("memory.limit_in_bytes", "memory.max"),
            swap: has("memory.memsw.limit_in_bytes", "memory.swap.max"),
        })
    }

    /// Returns the files to which a process writes 0 to join. On v1, moving only the calling
    /// thread avoids a system-wide lock that takes milliseconds.
    pub(super) fn join_files(&self) -> Vec<PathBuf> {
        let name = self.pick("tasks", "cgroup.procs");
        self.directories().into_iter().map(|directory| directory.join(name)).collect()
    }

    /// Moves the calling thread into the cgroup. It must then call `exec`.
    pub(super) fn join(&self) -> io::Result<()> {
        self.join_files().iter().try_for_each(|file| write(file, "0"))
    }

    /// Makes the kernel kill all processes of this leaf if it kills one for lack of memory. Only v2
    /// can; otherwise the supervisor does it a moment later.
    pub(crate) fn kill_together(&self) {
        let _set = self.is_unified.then(|| self.write("memory.oom.group", 1));
    }

    /// Lets a leaf without limits of its own use all of its executor's `memory.low`.
    pub(crate) fn inherit_protection(&self) {
        let _set = self.is_unified.then(|| self.write("memory.low", "max"));
    }

    /// Gives each ancestor of an executor's cgroup the sum of its children's `memory.low`, because
    /// the kernel protects no cgroup beyond its parent's value. Those above the agent's root
    /// belong to the operator: they are never lowered, and may not be writable.
    pub(crate) fn protect_through_ancestors(&self) {
        if !self.is_unified {
            return;
        }
        // Other supervisors add up the same files.
        let _lock = fs::File::open(self.parent().directory("")).inspect(|it| drop(it.lock()));
        let ancestors = self.path.ancestors().skip(1).filter(|path| path.file_name().is_some());
        for (height, path) in ancestors.enumerate() {
            let ancestor = Self { path: path.to_owned(), ..self.clone() };
            let children = ancestor.children().into_iter().filter_map(|it| it.number("memory.low"));
            let sum = children.fold(0, u64::saturating_add).min(FINITE_MAX);
            if ancestor.number("memory.low").is_some_and(|own| height == 0 || own < sum) {
                let _set = ancestor.write("memory.low", sum);
            }
        }
    }

    /// Sets the limits of a new cgroup.
    pub(crate) fn limit(&self, policy: Policy, limits: &Limits) -> io::Result<()> {
        // Before Linux 5.11, a v1 limit may not cover the cgroups below.
        if self.number("memory.use_hierarchy") == Some(0) {
            self.write("memory.use_hierarchy", 1)?;
        }
        self.set_cpu(policy, limits)?;
        self.set_memory(policy, limits, UNLIMITED)
    }

    /// Changes the limits. The memory limit is never lowered, which could kill a process.
    pub(crate) fn resize(&self, policy: Policy, limits: &Limits) -> io::Result<()> {
        let current = self.memory_limit().unwrap_or(UNLIMITED);
        let limits = Limits { memory_cap: limits.memory_cap.max(current), ..*limits };
        self.set_memory(policy, &limits, current)?;
        self.protect_through_ancestors();
        self.set_cpu(policy, &limits)
    }

    fn set_cpu(&self, policy: Policy, limits: &Limits) -> io::Result<()> {
        if !policy.cpu {
            return Ok(());
        }
        if self.is_unified {
            self.write("cpu.weight", (limits.cpu / 10).clamp(1, 10_000))?;
        } else {
            self.write("cpu.shares", (limits.cpu.saturating_mul(1024) / 1000).clamp(2, 262_144))?;
        }
        let name = self.pick("cpu.cfs_quota_us", "cpu.max");
        if (policy.cfs || limits.has_cpu_limit) && limits.cpu_cap != UNLIMITED {
            let quota = limits.cpu_cap.saturating_mul(PERIOD / 1000);
            self.write(name, quota.clamp(QUOTA_MIN, QUOTA_MAX))
        } else if self.cpu_cap().is_some() {
            self.write(name, self.pick("-1", "max"))
        } else {
            Ok(())
        }
    }

    fn set_memory(&self, policy: Policy, limits: &Limits, current: u64) -> io::Result<()> {
        if !policy.memory {
            return Ok(());
        }
        let cap = limits.memory_cap.max(MEMORY_MIN);
        let text = if cap < FINITE_MAX { cap.to_string() } else { self.pick("-1", "max").into() };
        let request = limits.memory.clamp(MEMORY_MIN, FINITE_MAX);
        self.write(self.pick("memory.soft_limit_in_bytes", "memory.low"), request)?;
        let mut writes = vec![(self.pick("memory.limit_in_bytes", "memory.max"), text.as_str())];
        if policy.swap {
            let with_swap = ("memory.memsw.limit_in_bytes", text.as_str());
            writes.push(self.pick(with_swap, ("memory.swap.max", "0")));
        }
        // On v1 the limit of memory plus swap must never be below that of memory.
        if cap > current {
            writes.reverse();
        }
        writes.into_iter().try_for_each(|(name, value)| self.write(name, value))
    }

    /// Returns the CPU cap in thousandths of a CPU.
    pub(super) fn cpu_cap(&self) -> Option<u64> {
        let text = self.read(self.pick("cpu.cfs_quota_us", "cpu.max"));
        let quota: u64 = text.split_whitespace().next()?.parse().ok()?;
        Some(quota / (PERIOD / 1000))
    }

    pub(super) fn memory_limit(&self) -> Option<u64> {
        self.number(self.pick("memory.limit_in_bytes", "memory.max")).filter(|it| *it < FINITE_MAX)
    }

    /// Reports whether the kernel has killed a process of this leaf for lack of memory. The exit
    /// status does not tell: the victim may be a child whose parent exits with 0.
    pub(crate) fn memory_breach(&self) -> Option<Limitation> {
        let kills = self.field(self.pick("memory.oom_control", "memory.events"), "oom_kill");
        kills.filter(|kills| *kills > 0)?;
        let limited = if self.memory_limit().is_some() { self.clone() } else { self.parent() };
        let limit = limited.memory_limit();
        // v2 has no peak before Linux 5.19.
        let peak = limited.number(self.pick("memory.max_usage_in_bytes", "memory.peak"));
        let used_bytes = peak.or(limit).unwrap_or_default();
        let used = megabytes(used_bytes);
        let message = match limit {
            Some(limit) if used_bytes + MEGABYTE >= limit => format!(
                "Memory limit exceeded: used {used} of {}, and the kernel killed a process; \
                 request more 'mem'",
                megabytes(limit)
            ),
            Some(_) | None => {
                format!("The agent's host ran out of memory and killed the task, which used {used}")
            }
        };
        Some(Limitation { resource: Limited::Memory, used_bytes, message })
    }

    pub(super) fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let (v1, v2) = if is_frozen { ("FROZEN", "1") } else { ("THAWED", "0") };
        self.write(self.pick("freezer.state", "cgroup.freeze"), self.pick(v1, v2))
    }

    /// Returns whether all processes have stopped.
    pub(super) fn is_frozen(&self) -> bool {
        if self.is_unified {
            self.field("cgroup.events", "frozen") == Some(1)
        } else {
            self.read("freezer.state").trim() == "FROZEN"
        }
    }

    /// Lists the processes in this cgroup itself.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.read("cgroup.procs").lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Kills all processes here and below, and returns when they are gone, however long that
    /// takes: a survivor could write to a volume that is handed to another task.
    pub(crate) fn kill(&self) {
        self.children().iter().for_each(Self::kill);
        let mut backoff = Backoff::default();
        while !self.pids().is_empty() {
            if self.write("cgroup.kill", 1).is_err() {
                // Freezing stops forks. It may never complete, so it is not waited for.
                let _frozen = self.set_frozen(true);
                self.pids().into_iter().for_each(process::kill);
                // On v1 a frozen process outlives SIGKILL until it and its ancestors are thawed.
                let _thawed = self.set_frozen(false).and(self.parent().set_frozen(false));
            }
            backoff.wait();
        }
    }

    /// Kills all processes and removes the cgroup with those below it.
    pub(crate) fn destroy(&self) {
        self.kill();
        if self.is_unified {
            return remove(&self.directory(""));
        }
        // The container runtime also creates the cgroup in hierarchies that are not used here.
        subdirectories(&self.hierarchy).for_each(|it| remove(&it.path().join(&self.path)));
    }
}

/// Writes a control file, which is never created.
pub(super) fn write(file: &Path, value: &str) -> io::Result<()> {
    let opened = fs::File::options().write(true).open(file);
    let written = opened.and_then(|mut opened| opened.write_all(value.as_bytes()));
    written.map_err(context(&format!("write {value} to"), file))
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
}

fn remove(directory: &Path) {
    let mut backoff = Backoff::default();
    for _ in 0..REMOVAL_ATTEMPTS {
        subdirectories(directory).for_each(|child| remove(&child.path()));
        match fs::remove_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => backoff.wait(),
            Ok(()) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ancestors_cover_the_memory_protection_of_all_executors() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("cgroup.controllers"), "memory").unwrap();
        let cgroup = |path: &str| Cgroup::new(folder.path(), Path::new(path));
        let tree = [
            ("a", 90, 90),
            ("a/b", 0, 30),
            ("a/b/root", 50, 30),
            ("a/b/root/1", 10, 10),
            ("a/b/root/2", 20, 20),
        ];
        for (path, before, _) in tree {
            fs::create_dir(folder.path().join(path)).unwrap();
            fs::write(cgroup(path).file("memory.low"), before.to_string()).unwrap();
        }
        cgroup("a/b/root/2").protect_through_ancestors();
        for (path, _, after) in tree {
            assert_eq!(cgroup(path).number("memory.low"), Some(after), "{path}");
        }
    }
}
