//! Finds out which isolators the host supports, and holds the resulting settings.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::cgroup::{Cgroup, Policy};
use super::disk::DiskWatch;
use super::limits::Limits;
use super::runtime::Runtime;
use super::supervisors::SupervisorCgroup;
use super::{context, mounts, on_own_thread};
use crate::config::isolation::{IsolationConfig, Isolator};
use crate::exec::frame::{read_file, write_file};
use crate::names::resolver::Resolver;

/// The file in a run directory with the settings of its supervisor.
const RECORD_FILE: &str = "isolation";

/// The isolation of tasks. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Isolation {
    /// The parent of the executors' cgroups.
    pub(crate) cgroups: Option<Cgroup>,
    pub(crate) policy: Policy,
    pub(crate) disk: Option<DiskWatch>,
    /// With mount namespaces, the directories that tasks do not see.
    pub(crate) hidden: Option<Vec<PathBuf>>,
    pub(crate) runtime: Option<Runtime>,
    /// The paths within which tasks may mount from the host; `None` allows all.
    #[serde(default)]
    pub(crate) host_paths: Option<Vec<PathBuf>>,
    /// Set if tasks resolve the names of services.
    #[serde(default)]
    pub(crate) resolver: Option<Resolver>,
    /// Only the agent uses this.
    #[serde(skip)]
    pub(crate) supervisors: SupervisorCgroup,
}

impl Isolation {
    /// Checks the isolators that the flags name, and under `auto` adds those that work.
    /// `work_dir` and `other_directories` hold the agent's state and volumes.
    pub(crate) fn probe(
        config: &IsolationConfig,
        work_dir: &Path,
        other_directories: impl Iterator<Item = PathBuf>,
    ) -> Result<Self, String> {
        let wants = |isolator| config.is_auto || config.has(isolator);
        let root = Cgroup::new(&config.cgroups_hierarchy, &config.cgroups_root);
        let wants_cgroups =
            [Isolator::Cpu, Isolator::Memory, Isolator::Pids].into_iter().any(wants);
        let offered =
            if wants_cgroups { probe_cgroups(&root, work_dir) } else { Ok(Policy::default()) };
        let offered = offered.map_err(|error| error.to_string());
        let controller = |has: fn(&Policy) -> bool, name: &str| match &offered {
            Ok(offered) if has(offered) => Ok(()),
            Ok(_) => Err(format!("the cgroup {root} has no {name} controller")),
            Err(reason) => Err(reason.clone()),
        };
        let mut chosen = Vec::new();
        let mut choose = |isolator: Isolator, probe: &mut dyn FnMut() -> Result<(), String>| {
            let name = isolator.name();
            match wants(isolator).then(probe) {
                None => return Ok(false),
                Some(Ok(())) => chosen.push(name),
                Some(Err(reason)) if config.has(isolator) => {
                    return Err(format!("--isolation: {name} is not available: {reason}"));
                }
                Some(Err(reason)) => warn!(reason, "--isolation=auto leaves out {name}"),
            }
            Ok(chosen.last() == Some(&name))
        };
        let cpu = choose(Isolator::Cpu, &mut || controller(|it| it.cpu, "cpu"))?;
        let memory = choose(Isolator::Memory, &mut || controller(|it| it.memory, "memory"))?;
        let tracks = choose(Isolator::Pids, &mut || controller(|_| true, ""))?;
        let measures = choose(Isolator::DiskDu, &mut || Ok(()))?;
        let may_mount = choose(Isolator::Filesystem, &mut probe_mounts)?;
        let mut runtime = None;
        choose(Isolator::Runtime, &mut || {
            if !(tracks && may_mount) {
                return Err("it needs cgroups and filesystem/linux".to_owned());
            }
            runtime = Some(Runtime::probe(&config.runtime, &config.sandbox_directory)?);
            Ok(())
        })?;
        let offered = offered.unwrap_or_default();
        let policy = Policy {
            cpu,
            cfs: cpu && config.enables_cfs,
            memory,
            swap: memory && offered.swap && config.limits_swap.unwrap_or(config.is_auto),
        };
        if config.enables_cfs && !offered.cfs {
            return Err("--cgroups-enable-cfs: this kernel cannot cap CPU time".to_owned());
        }
        if config.limits_swap == Some(true) && !offered.swap {
            return Err("--cgroups-limit-swap: this kernel does not account for swap".to_owned());
        }
        if !chosen.is_empty() {
            let (isolators, enforces_disk) = (chosen.join(","), config.enforces_disk);
            info!(isolators, enforces_disk, caps_cpu = policy.cfs, "tasks are isolated");
        }
        let (interval, is_enforced) = (config.disk_interval, config.enforces_disk);
        let create = |path| SupervisorCgroup::create(&config.cgroups_hierarchy, path);
        Ok(Self {
            cgroups: (cpu || memory || tracks).then_some(root),
            policy,
            disk: measures.then_some(DiskWatch { interval, is_enforced }),
            hidden: may_mount.then(|| outermost(other_directories.chain([work_dir.to_owned()]))),
            runtime,
            host_paths: config.host_paths.clone(),
            resolver: None,
            supervisors: config.supervisor_cgroup.as_deref().map(create).unwrap_or_default(),
        })
    }

    /// Refuses finite `limits` that would not be enforced.
    pub(crate) fn check_limits(&self, limits: &Limits) -> Result<(), String> {
        for (is_ignored, name, isolator) in [
            (limits.has_cpu_limit && !self.policy.cpu, "cpus", Isolator::Cpu),
            (limits.has_memory_limit && !self.policy.memory, "mem", Isolator::Memory),
        ] {
            if is_ignored {
                return Err(needs(&format!("'limits' on {name}"), isolator));
            }
        }
        Ok(())
    }

    /// Returns the cgroup of the executor with this run directory.
    pub(crate) fn cgroup_of(&self, run_dir: &Path) -> Option<Cgroup> {
        Some(self.cgroups.as_ref()?.child(run_dir.file_name()?))
    }

    /// Returns the cgroup of an earlier run. These settings apply if it has no record of its own.
    pub(crate) fn find_cgroup(&self, run_dir: &Path) -> Option<Cgroup> {
        Self::recorded(run_dir).cgroup_of(run_dir).or_else(|| self.cgroup_of(run_dir))
    }

    /// Moves the running tasks of an earlier agent out of this one's cgroup.
    pub(crate) fn adopt_supervisors(&self, work_dir: &Path) {
        let uses_v2 =
            |run_dir: &Path| Self::recorded(run_dir).cgroups.is_some_and(|it| it.is_unified);
        self.supervisors.adopt(work_dir, uses_v2);
    }

    /// Stores the settings of a run, for an agent that restarts with other flags.
    pub(crate) fn record(&self, run_dir: &Path) -> io::Result<()> {
        if *self == Self::default() { Ok(()) } else { write_file(&run_dir.join(RECORD_FILE), self) }
    }

    /// Returns the settings of a run.
    pub(crate) fn recorded(run_dir: &Path) -> Self {
        read_file(&run_dir.join(RECORD_FILE)).ok().flatten().unwrap_or_default()
    }
}

/// The message for a feature whose isolator is not enabled.
pub(crate) fn needs(feature: &str, isolator: Isolator) -> String {
    let name = isolator.name();
    format!("{feature} needs the isolator {name}, which this agent lacks; see its --isolation flag")
}

/// Returns an agent's trial cgroup. Its name lasts, so that the next start removes one that a
/// killed agent has left.
fn trial_cgroup(root: &Cgroup, work_dir: &Path) -> io::Result<Cgroup> {
    let found = fs::metadata(work_dir).map_err(context("find", work_dir))?;
    Ok(root.child(format!("probe-{:x}-{:x}", found.dev(), found.ino())))
}

/// Moves a process into a trial cgroup. Returns the limits that the cgroup offers.
fn probe_cgroups(root: &Cgroup, work_dir: &Path) -> io::Result<Policy> {
    let trial = trial_cgroup(root, work_dir)?;
    let leaf = trial.child("leaf");
    let offered = leaf.create().and_then(|()| {
        for file in leaf.join_files() {
            let mut shell = Command::new("/bin/sh");
            if !shell.args(["-c", "echo 0 > \"$0\""]).arg(&file).output()?.status.success() {
                return Err(context("write to", &file)(io::ErrorKind::PermissionDenied));
            }
        }
        leaf.offered()
    });
    trial.destroy();
    offered
}

fn probe_mounts() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("the agent is not root".to_owned());
    }
    let probed = on_own_thread(|| {
        mounts::unshare()?;
        mounts::clone_path(Path::new("/proc")).map(drop)
    });
    probed.map_err(|error| format!("{error}; it needs CAP_SYS_ADMIN and Linux 5.2 or later"))
}

/// Returns the real paths of the directories, without those that lie inside another.
fn outermost(directories: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    let real = directories.into_iter().map(|path| fs::canonicalize(&path).unwrap_or(path));
    let mut real: Vec<PathBuf> = real.filter(|path| path.parent().is_some()).collect();
    real.sort();
    real.dedup_by(|inner, outer| inner.starts_with(outer));
    real
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn a_probe_removes_the_cgroup_of_an_interrupted_one() {
        test_support::require::root();
        let work_dir = tempfile::tempdir().unwrap();
        let name = PathBuf::from(format!("holdfast-test-probe-{}", std::process::id()));
        let root = Cgroup::new(Path::new("/sys/fs/cgroup"), &name);
        let leftover = trial_cgroup(&root, work_dir.path()).unwrap().child("leaf");
        let exists = || leftover.join_files().into_iter().any(|file| file.exists());
        leftover.create().unwrap();
        let (before, probed, after) = (exists(), probe_cgroups(&root, work_dir.path()), exists());
        root.destroy();
        probed.unwrap();
        assert_eq!((before, after), (true, false));
    }
}
