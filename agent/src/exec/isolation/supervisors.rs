//! Moves supervisors out of the agent's cgroup. systemd signals every process in the cgroup of a
//! unit, whatever its `KillMode`, and reports those that outlast a restart.
//!
//! Under cgroups v1, only the hierarchy in which systemd tracks processes changes, so the resource
//! limits of the unit still cover the tasks.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use super::cgroup::write;
use super::context;
use crate::exec::run_dir::{Claim, live_runs, run_directory};
use crate::exec::system::process;

/// Passes over the process table. Each finds the children that were forked during the last.
const PASSES_MAX: usize = 10;

/// A cgroup without limits, as its directory in each hierarchy in which systemd tracks processes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct SupervisorCgroup(Vec<PathBuf>);

impl SupervisorCgroup {
    /// Creates the cgroup. If that fails, supervisors stay in the agent's.
    pub(crate) fn create(hierarchy: &Path, path: &Path) -> Self {
        Self::try_create(hierarchy, path).unwrap_or_else(|error| {
            warn!(%error, "supervisors stay in the agent's cgroup, and get its unit's signals");
            Self::default()
        })
    }

    fn try_create(hierarchy: &Path, path: &Path) -> io::Result<Self> {
        // v2 is mounted at the top. A hybrid host has both of the others, and v1 only the last.
        let roots = ["", "unified", "systemd"].map(|name| hierarchy.join(name));
        let mounted = roots.iter().filter(|root| root.join("cgroup.procs").exists());
        let directories: Vec<PathBuf> = mounted.map(|root| root.join(path)).collect();
        if directories.is_empty() {
            let hierarchy = hierarchy.display();
            return Err(io::Error::other(format!(
                "{hierarchy} has neither cgroups v2 nor the hierarchy name=systemd"
            )));
        }
        for directory in &directories {
            fs::create_dir_all(directory).map_err(context("create the cgroup", directory))?;
        }
        Ok(Self(directories))
    }

    /// Moves a process with all its threads. A failure is no reason to refuse a task.
    pub(crate) fn add(&self, pid: u32) {
        let move_to = |it: &PathBuf| write(&it.join("cgroup.procs"), &pid.to_string());
        if let Err(error) = self.0.iter().try_for_each(move_to)
            && process::is_alive(pid)
        {
            warn!(%error, pid, "a process of a task stays in the agent's cgroup");
        }
    }

    /// Moves the running supervisors that an earlier agent has left in this one's cgroup, with
    /// their descendants. `uses_v2` tells whether the tasks of a run have v2 cgroups of their own.
    pub(super) fn adopt(&self, work_dir: &Path, uses_v2: impl Fn(&Path) -> bool) {
        if self.0.is_empty() {
            return;
        }
        let own = unit_cgroups(std::process::id());
        // A supervisor is a subreaper, so all processes of its tasks remain its descendants.
        let family = |run_dir: &PathBuf, table: &[process::Entry]| {
            let supervisor = Vec::from_iter(Claim::running(run_dir).map(|it| it.pid));
            let mut all = process::with_descendants(table, supervisor.clone());
            // On v2, moving a process that is just joining its task's cgroup would take it out
            // again. It joins before it has a child, and then needs no help.
            if uses_v2(run_dir) {
                let has_child = |pid: &u32| table.iter().any(|it| it.parent == *pid);
                all.retain(|pid| supervisor.contains(pid) || has_child(pid));
            }
            all
        };
        let runs = live_runs(&run_directory(work_dir, "")).unwrap_or_default();
        let mut seen = BTreeSet::new();
        for _ in 0..PASSES_MAX {
            let table = process::table();
            let mut found: Vec<u32> = runs.iter().flat_map(|it| family(it, &table)).collect();
            let shares = |pid| unit_cgroups(pid).iter().any(|it| own.contains(it));
            found.retain(|pid| shares(*pid) && seen.insert(*pid));
            if found.is_empty() {
                break;
            }
            info!(processes = found.len(), "moving running tasks out of the agent's cgroup");
            for pid in found {
                self.add(pid);
            }
        }
    }
}

/// Returns the lines of `/proc/PID/cgroup` from which systemd takes the unit of a process.
fn unit_cgroups(pid: u32) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let is_tracked = |line: &&str| matches!(line.split(':').nth(1), Some("" | "name=systemd"));
    text.lines().filter(is_tracked).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cgroup_is_in_each_hierarchy_of_systemd() {
        for (mounted, used) in [
            (&[""][..], &[""][..]),
            (&["unified", "systemd", "memory"], &["unified", "systemd"]),
            (&["systemd", "freezer"], &["systemd"]),
            (&["freezer"], &[]),
        ] {
            let top = tempfile::tempdir().unwrap();
            for root in mounted.iter().map(|it| top.path().join(it)) {
                fs::create_dir_all(&root).unwrap();
                fs::write(root.join("cgroup.procs"), "").unwrap();
            }
            let expected = used.iter().map(|it| top.path().join(it).join("s")).collect();
            let created = SupervisorCgroup::create(top.path(), Path::new("s"));
            assert_eq!(created, SupervisorCgroup(expected));
            assert!(created.0.iter().all(|it| it.is_dir()));
        }
    }
}
