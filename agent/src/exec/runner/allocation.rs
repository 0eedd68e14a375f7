//! Derives limits from resources, and keeps those of a custom executor in step with its tasks.
//!
//! A supervisor does not know the tasks of a custom executor. The agent therefore changes the
//! executor's cgroup and mounts itself, before it delivers a task, and leaves the disk quotas in a
//! file for the supervisor.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use proto::mesos::v1;
use resources::resource::{DiskSourceKind, Resource, VolumeMode};
use resources::task::TaskInfo;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::context::{LaunchContext, decode};
use super::volume_plan::Layout;
use crate::exec::frame::{read_file, write_file};
use crate::exec::isolation::entry::{Entry, MAIN};
use crate::exec::isolation::host::Isolation;
use crate::exec::isolation::limits::{Allocation, Limits, MEGABYTE, UNLIMITED, VolumeQuota};
use crate::exec::isolation::mounts::VolumePlan;
use crate::exec::system::process::Backoff;

/// The file in the run directory of a custom executor.
const CURRENT_FILE: &str = "allocation";
/// Attempts to read an entry that is about to be written: about a second.
const ENTRY_ATTEMPTS: usize = 10;

/// The resources of a custom executor together with its live tasks.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Current {
    allocation: Allocation,
    task_volumes: Vec<VolumePlan>,
}

/// Returns the allocation of a task, or of an executor if `limits` is empty.
pub(super) fn of(
    context: &LaunchContext,
    resources: &[Resource],
    limits: &BTreeMap<String, v1::value::Scalar>,
) -> Allocation {
    let sum = |is_wanted: &dyn Fn(&Resource) -> bool| {
        resources.iter().filter(|it| is_wanted(it)).map(milli).fold(0, u64::saturating_add)
    };
    let limit = |name: &str| {
        let limit = resources::resource::value::Scalar::from_f64(limits.get(name)?.value);
        Some(limit.and_then(|it| u64::try_from(it.milli()).ok()).unwrap_or(UNLIMITED))
    };
    let (cpu, memory) = (sum(&|it| it.name == "cpus"), sum(&|it| it.name == "mem"));
    let (cpu_cap, memory_cap) = (limit("cpus"), limit("mem"));
    let is_sandbox = |it: &Resource| {
        it.name == "disk" && !it.is_persistent_volume() && it.disk_source().is_none()
    };
    Allocation {
        limits: Limits {
            cpu,
            cpu_cap: cpu_cap.unwrap_or(cpu),
            has_cpu_limit: cpu_cap.is_some_and(|cap| cap != UNLIMITED),
            memory: bytes(memory),
            memory_cap: bytes(memory_cap.unwrap_or(memory)),
            has_memory_limit: memory_cap.is_some_and(|cap| cap != UNLIMITED),
        },
        is_separate: false,
        sandbox_bytes: bytes(sum(&is_sandbox)),
        volumes: resources.iter().filter_map(|resource| quota(context, resource)).collect(),
    }
}

/// Returns the allocation of a task of a custom executor.
pub(super) fn of_task(context: &LaunchContext, task: &TaskInfo) -> Allocation {
    of(context, &task.resources, &decode::<v1::TaskInfo>(&task.wire).unwrap_or_default().limits)
}

fn milli(resource: &Resource) -> u64 {
    u64::try_from(resource.value.quantity().milli()).unwrap_or_default()
}

/// Converts thousandths of a MB. An amount that overflows is unlimited.
fn bytes(milli: u64) -> u64 {
    milli.checked_mul(MEGABYTE).map_or(UNLIMITED, |product| product / 1_000)
}

fn quota(context: &LaunchContext, resource: &Resource) -> Option<VolumeQuota> {
    let disk = resource.disk.as_ref()?;
    let is_mount = resource.disk_source().is_some_and(|it| it.kind == DiskSourceKind::Mount);
    let is_read_only = disk.volume.as_ref()?.mode == VolumeMode::Ro;
    if is_mount || is_read_only || context.volumes.space_of(resource).is_some() {
        return None;
    }
    let id = disk.persistence.as_ref()?.id.to_string();
    let path = context.volumes.path_of(resource).ok()?;
    Some(VolumeQuota { id, path, bytes: bytes(milli(resource)) })
}

/// Gives a custom executor the limits of its own resources and those of its live tasks, and
/// unmounts the volumes of tasks that have ended.
pub(super) fn update<'t>(
    context: &LaunchContext,
    run_dir: &Path,
    own: &[Resource],
    tasks: impl Iterator<Item = &'t TaskInfo>,
) -> io::Result<()> {
    let isolation = Isolation::recorded(run_dir);
    if isolation == Isolation::default() {
        return Ok(());
    }
    let tasks: Vec<&TaskInfo> = tasks.collect();
    let volumes_of = |resources: &[Resource]| {
        Layout::new(context, Path::new(""), resources, &[]).unwrap_or_default().volumes
    };
    let task_volumes: Vec<_> = tasks.iter().flat_map(|it| volumes_of(&it.resources)).collect();
    let file = run_dir.join(CURRENT_FILE);
    if let Some(entry) = Entry::read(run_dir, MAIN)?.filter(Entry::has_mounts) {
        let (before, own) = (read_file::<Current>(&file)?.unwrap_or_default(), volumes_of(own));
        let is_ended = |plan: &&VolumePlan| !task_volumes.contains(plan) && !own.contains(plan);
        for plan in before.task_volumes.iter().filter(is_ended) {
            if let Err(error) = entry.detach(plan) {
                warn!(%error, volume = %plan.source.display(), "cannot unmount a volume");
            }
        }
    }
    let mut all: Vec<Allocation> = tasks.iter().map(|task| of_task(context, task)).collect();
    all.push(of(context, own, &BTreeMap::new()));
    let allocation = Allocation::sum(&all);
    if let Some(cgroup) = isolation.cgroup_of(run_dir) {
        cgroup.resize(isolation.policy, &allocation.limits)?;
    }
    write_file(&file, &Current { allocation, task_volumes })
}

/// Returns the allocation of a custom executor with its tasks, once it has had a task.
pub(crate) fn current(run_dir: &Path) -> Option<Allocation> {
    Some(read_file::<Current>(&run_dir.join(CURRENT_FILE)).ok()??.allocation)
}

/// Returns the entry of a custom executor if its volumes are mounts.
pub(super) fn mounting_entry(run_dir: &Path) -> Result<Option<Entry>, String> {
    if Isolation::recorded(run_dir).hidden.is_none() {
        return Ok(None);
    }
    // The supervisor writes the entry just after the start, and a quick executor may be first.
    let mut backoff = Backoff::default();
    for _ in 0..ENTRY_ATTEMPTS {
        if let Some(entry) = Entry::read(run_dir, MAIN).map_err(|error| error.to_string())? {
            return Ok(Some(entry));
        }
        backoff.wait();
    }
    Err("the executor has ended".to_owned())
}
