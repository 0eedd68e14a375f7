//! Flags that select how tasks are isolated. `exec/isolation/host.rs` checks that the host supports
//! the selection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Args};
use edge::input::list as names;
use resources::format::parse;

use super::{ConfigError, invalid_flag};

const AUTO: &str = "auto";
/// Mesos' isolators for features that are always on.
const BUILT_IN: [&str; 8] = [
    "posix/cpu",
    "posix/mem",
    "posix/rlimits",
    "filesystem/posix",
    "environment_secret",
    "volume/host_path",
    "volume/sandbox_path",
    "volume/secret",
];

/// Flags for limits, mounts and containers.
#[derive(Debug, Clone, Args)]
pub struct IsolationFlags {
    /// `auto` for all that the host supports, or a list of cgroups/cpu, cgroups/mem, cgroups/pids,
    /// cgroups/all, disk/du, disk/xfs, filesystem/linux and docker/runtime
    #[arg(long, value_name = "auto|NAME,…", default_value = "posix/cpu,posix/mem")]
    pub isolation: String,
    /// `docker` is another way to enable the isolator docker/runtime
    #[arg(long, value_name = "mesos,docker", default_value = "mesos")]
    pub containerizers: String,
    /// `docker` is another way to enable the isolator docker/runtime
    #[arg(long, value_name = "docker")]
    pub image_providers: Option<String>,
    /// Directory where cgroups are mounted
    #[arg(long, value_name = "DIR", default_value = "/sys/fs/cgroup")]
    pub cgroups_hierarchy: String,
    /// Cgroup below which the cgroups of tasks are created
    #[arg(long, value_name = "NAME", default_value = "holdfast")]
    pub cgroups_root: String,
    /// Cgroup for the supervisors of tasks, so that signals to the agent's systemd unit miss them;
    /// default: the agent's own
    #[arg(long, value_name = "NAME")]
    pub supervisor_cgroup: Option<String>,
    /// Cap each task at its cpus, even if the host is idle
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_value = "false", default_missing_value = "true")]
    pub cgroups_enable_cfs: bool,
    /// Keep tasks from exceeding their memory by swapping; default: true with --isolation=auto
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_missing_value = "true")]
    pub cgroups_limit_swap: Option<bool>,
    /// Kill a task whose sandbox or volume exceeds its size; default: true with --isolation=auto
    #[arg(long, num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    #[arg(value_name = "BOOL", default_missing_value = "true")]
    pub enforce_container_disk_quota: Option<bool>,
    /// Time between measurements of a task's disk usage
    #[arg(long, value_name = "DURATION", default_value = "15secs")]
    pub container_disk_watch_interval: String,
    /// Path of the sandbox inside a container that has an image
    #[arg(long, value_name = "DIR", default_value = "/mnt/mesos/sandbox")]
    pub sandbox_directory: String,
    /// OCI runtime for tasks that have an image
    #[arg(long, value_name = "PROGRAM", default_value = "runc")]
    pub container_runtime: String,
    /// Files and directories of the host that tasks may mount, or `none`; default: all
    #[arg(long, value_name = "none|PATH,…")]
    pub allowed_host_paths: Option<String>,
}

/// A feature that `--isolation` can enable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Isolator {
    Cpu,
    Memory,
    /// Cgroups that only track processes.
    Pids,
    DiskDu,
    DiskXfs,
    Filesystem,
    Runtime,
}

impl Isolator {
    pub(crate) const ALL: [Self; 7] = [
        Self::Cpu,
        Self::Memory,
        Self::Pids,
        Self::DiskDu,
        Self::DiskXfs,
        Self::Filesystem,
        Self::Runtime,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cgroups/cpu",
            Self::Memory => "cgroups/mem",
            Self::Pids => "cgroups/pids",
            Self::DiskDu => "disk/du",
            Self::DiskXfs => "disk/xfs",
            Self::Filesystem => "filesystem/linux",
            Self::Runtime => "docker/runtime",
        }
    }
}

/// The isolation that the operator asked for.
#[derive(Debug, Clone)]
pub struct IsolationConfig {
    /// The isolators without which the agent must not start.
    required: BTreeSet<Isolator>,
    /// Whether to add all others that the host supports.
    pub(crate) is_auto: bool,
    pub(crate) cgroups_hierarchy: PathBuf,
    /// Relative to the hierarchy.
    pub(crate) cgroups_root: PathBuf,
    /// Relative to the hierarchy.
    pub(crate) supervisor_cgroup: Option<PathBuf>,
    pub(crate) enables_cfs: bool,
    /// `None` if the flag was not given.
    pub(crate) limits_swap: Option<bool>,
    pub(crate) enforces_disk: bool,
    pub(crate) disk_interval: Duration,
    pub(crate) sandbox_directory: PathBuf,
    pub(crate) runtime: String,
    /// `None` allows all.
    pub(crate) host_paths: Option<Vec<PathBuf>>,
}

impl IsolationConfig {
    /// Returns whether the flags name this isolator, or one that depends on it.
    pub(crate) fn has(&self, isolator: Isolator) -> bool {
        self.required.contains(&isolator)
    }
}

impl IsolationFlags {
    pub(super) fn config(&self) -> Result<IsolationConfig, ConfigError> {
        let is_auto = names(&self.isolation).any(|name| name == AUTO);
        let mut required = self.named_isolators()?;
        let has_xfs = required.contains(&Isolator::DiskXfs);
        let enforces_disk = self.enforce_container_disk_quota;
        for (flag, is_set, isolator) in [
            ("cgroups-enable-cfs", self.cgroups_enable_cfs, Isolator::Cpu),
            ("cgroups-limit-swap", self.cgroups_limit_swap == Some(true), Isolator::Memory),
            ("enforce-container-disk-quota", enforces_disk == Some(true), Isolator::DiskDu),
        ] {
            let is_implied = is_auto || (has_xfs && isolator == Isolator::DiskDu);
            if is_set && required.insert(isolator) && !is_implied {
                let expected = format!("{} in --isolation as well", isolator.name());
                return Err(invalid_flag(flag, true, &expected));
            }
        }
        let interval = &self.container_disk_watch_interval;
        let disk_interval = parse::duration(interval).ok().filter(|it| !it.is_zero());
        let disk_interval = disk_interval.ok_or_else(|| {
            invalid_flag("container-disk-watch-interval", interval, "a duration such as 15secs")
        })?;
        let cgroups_root = cgroup_path("cgroups-root", &self.cgroups_root)?;
        let supervisor_cgroup =
            self.supervisor_cgroup.as_ref().map(|it| cgroup_path("supervisor-cgroup", it));
        let supervisor_cgroup = supervisor_cgroup.transpose()?;
        // On v2, a cgroup with processes cannot pass limits on to those below it.
        if let Some(path) = supervisor_cgroup.as_ref().filter(|it| cgroups_root.starts_with(it)) {
            let expected = "a cgroup that does not contain --cgroups-root";
            return Err(invalid_flag("supervisor-cgroup", path.display().to_string(), expected));
        }
        Ok(IsolationConfig {
            required,
            is_auto,
            cgroups_hierarchy: absolute("cgroups-hierarchy", &self.cgroups_hierarchy)?,
            cgroups_root,
            supervisor_cgroup,
            enables_cfs: self.cgroups_enable_cfs,
            limits_swap: self.cgroups_limit_swap,
            enforces_disk: enforces_disk.unwrap_or(is_auto),
            disk_interval,
            sandbox_directory: absolute("sandbox-directory", &self.sandbox_directory)?,
            runtime: self.container_runtime.clone(),
            host_paths: self.allowed_host_paths.as_deref().map(host_paths).transpose()?,
        })
    }

    fn named_isolators(&self) -> Result<BTreeSet<Isolator>, ConfigError> {
        let mut all = BTreeSet::new();
        for name in names(&self.isolation).filter(|it| *it != AUTO && !BUILT_IN.contains(it)) {
            if name == "cgroups/all" {
                all.extend([Isolator::Cpu, Isolator::Memory, Isolator::Pids]);
                continue;
            }
            let found = Isolator::ALL.into_iter().find(|isolator| isolator.name() == name);
            all.insert(found.ok_or_else(|| {
                let known = Isolator::ALL.map(Isolator::name).join(", ");
                invalid_flag("isolation", format!("'{name}'"), &format!("auto, or any of {known}"))
            })?);
        }
        let providers = self.image_providers.as_deref().unwrap_or_default().to_lowercase();
        for (flag, text, known) in [
            ("containerizers", &self.containerizers, &["mesos", "docker"][..]),
            ("image-providers", &providers, &["docker"][..]),
        ] {
            if let Some(name) = names(text).find(|name| !known.contains(name)) {
                return Err(invalid_flag(flag, format!("'{name}'"), &known.join(" or ")));
            }
            all.extend(names(text).any(|name| name == "docker").then_some(Isolator::Runtime));
        }
        if all.contains(&Isolator::Runtime) {
            all.extend([Isolator::Pids, Isolator::Filesystem]);
        }
        Ok(all)
    }

    /// Returns the flags for `/flags`.
    pub(super) fn values(&self) -> BTreeMap<String, String> {
        let values = [
            ("isolation", Some(self.isolation.clone())),
            ("containerizers", Some(self.containerizers.clone())),
            ("image_providers", self.image_providers.clone()),
            ("cgroups_hierarchy", Some(self.cgroups_hierarchy.clone())),
            ("cgroups_root", Some(self.cgroups_root.clone())),
            ("supervisor_cgroup", self.supervisor_cgroup.clone()),
            ("cgroups_enable_cfs", Some(self.cgroups_enable_cfs.to_string())),
            ("cgroups_limit_swap", self.cgroups_limit_swap.map(|it| it.to_string())),
            (
                "enforce_container_disk_quota",
                self.enforce_container_disk_quota.map(|it| it.to_string()),
            ),
            ("container_disk_watch_interval", Some(self.container_disk_watch_interval.clone())),
            ("sandbox_directory", Some(self.sandbox_directory.clone())),
            ("allowed_host_paths", self.allowed_host_paths.clone()),
            ("container_runtime", Some(self.container_runtime.clone())),
        ];
        values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

fn cgroup_path(flag: &'static str, text: &str) -> Result<PathBuf, ConfigError> {
    let path = PathBuf::from(text.trim_start_matches('/'));
    if is_plain(&path) { Ok(path) } else { Err(invalid_flag(flag, text, "a path without '..'")) }
}

/// Returns whether a path consists of one or more ordinary names.
fn is_plain(path: &Path) -> bool {
    path.file_name().is_some() && path.components().all(|it| matches!(it, Component::Normal(_)))
}

fn host_paths(list: &str) -> Result<Vec<PathBuf>, ConfigError> {
    let paths = list
        .split([',', '\n'])
        .map(str::trim)
        .filter(|it| !it.is_empty() && !it.eq_ignore_ascii_case("none"));
    paths
        .map(|it| if it == "/" { Ok(it.into()) } else { absolute("allowed-host-paths", it) })
        .collect()
}

fn absolute(flag: &'static str, text: &str) -> Result<PathBuf, ConfigError> {
    let is_valid = Path::new(text).strip_prefix("/").is_ok_and(is_plain);
    if is_valid { Ok(text.into()) } else { Err(invalid_flag(flag, text, "an absolute path")) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: IsolationFlags,
    }

    fn config(line: &str) -> Result<IsolationConfig, ConfigError> {
        Command::parse_from(["agent"].into_iter().chain(line.split_whitespace())).flags.config()
    }

    #[test]
    fn flags_select_isolators() {
        for (line, expected, enforces_disk) in [
            ("", "", false),
            ("--isolation=filesystem/posix,cgroups/mem,disk/du", "cgroups/mem disk/du", false),
            ("--isolation=disk/du --enforce-container-disk-quota", "disk/du", true),
            (
                "--containerizers=docker,mesos",
                "cgroups/pids filesystem/linux docker/runtime",
                false,
            ),
            ("--isolation=auto --cgroups-enable-cfs", "cgroups/cpu", true),
            ("--isolation=auto --enforce-container-disk-quota=false", "", false),
        ] {
            let config = config(line).unwrap();
            let found: Vec<&str> = config.required.iter().map(|it| it.name()).collect();
            assert_eq!((found.join(" ").as_str(), config.enforces_disk), (expected, enforces_disk));
        }
    }

    #[test]
    fn flags_that_would_have_no_effect_are_refused() {
        for (line, text) in [
            ("--isolation=network/cni", "'network/cni'"),
            ("--cgroups-enable-cfs", "cgroups/cpu in --isolation"),
            ("--enforce-container-disk-quota", "disk/du in --isolation"),
            ("--allowed-host-paths=/srv,etc", "an absolute path"),
            ("--image-providers=appc", "'appc'"),
            ("--cgroups-root=../x", "without '..'"),
            ("--supervisor-cgroup=/", "without '..'"),
            ("--supervisor-cgroup=holdfast", "does not contain --cgroups-root"),
            ("--container-disk-watch-interval=0secs", "a duration"),
        ] {
            let error = config(line).unwrap_err().to_string();
            assert!(error.contains(text), "{line}: {error}");
        }
    }
}
