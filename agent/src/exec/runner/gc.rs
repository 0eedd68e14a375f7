//! Removes the sandboxes of ended executors by age, by count and when the disk runs low. It follows
//! no links and unmounts first, so that it never deletes volume data (field report V05).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustix::mount::UnmountFlags;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::config::ExecutorConfig;
use crate::exec::run_dir::{Claim, EVENT_LOG_FILE, run_directory};
use crate::exec::system::owner::PRIVATE;
use crate::storage::mounts::{MOUNTINFO, mount_points};
use crate::storage::usage::walk;
use crate::storage::volumes::directory::{open_root, remove};

/// Maximum time between sweeps.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// Minimum wait for a timed sweep. A change in the set of executors also triggers one.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Time between looks at the free space.
const DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Free space is critical below this amount, or below half of a smaller disk.
const CRITICAL_BYTES: u64 = 1 << 30;
/// Time for a client to read the last output of a task, unless free space is critical.
const READING_TIME: Duration = Duration::from_secs(60);
/// A framework's newest sandboxes explain its failures, so a low disk spares those that are small.
const SPARED_COUNT: usize = 3;
const SPARED_BYTES_MAX: u64 = 1 << 20;

/// The rules for removing sandboxes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GcPolicy {
    /// Age at which a finished sandbox is removed.
    pub(crate) delay: Duration,
    /// Whether the work directory comes from Mesos, whose sandboxes must stay unchanged.
    is_imported: bool,
    /// The share of the disk to keep free.
    headroom: f64,
    /// The number of finished sandboxes to keep for each framework.
    count_max: usize,
}

impl GcPolicy {
    pub(crate) fn new(config: &ExecutorConfig, is_imported: bool) -> Self {
        Self {
            delay: config.gc_delay,
            is_imported,
            headroom: config.gc_headroom,
            count_max: config.gc_count_max,
        }
    }

    /// If the disk is low, returns the age from which sandboxes make room.
    fn pressure(&self, work_dir: &Path) -> Option<Duration> {
        let disk = rustix::fs::statvfs(work_dir).ok().filter(|_| self.headroom > 0.0)?;
        let blocks = disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail;
        if disk.f_bavail < (CRITICAL_BYTES / disk.f_frsize.max(1)).min(blocks / 2) {
            return Some(Duration::ZERO);
        }
        let is_low = |free: u64, total: u64| (free as f64) < total as f64 * self.headroom;
        (is_low(disk.f_bavail, blocks) || is_low(disk.f_favail, disk.f_files))
            .then_some(READING_TIME)
    }
}

/// The sandbox of an ended executor.
struct Finished {
    sandbox: PathBuf,
    run: PathBuf,
    age: Duration,
    /// The number of newer ones of the same framework.
    newer: usize,
}

/// The results of all sweeps, for the metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GcCounts {
    pub(crate) removed: u64,
    pub(crate) failed: u64,
    /// Finished sandboxes that have not expired yet.
    pub(crate) pending: u64,
}

/// A handle to the garbage collection thread.
#[derive(Debug)]
pub(crate) struct SandboxGc {
    updates: mpsc::Sender<BTreeSet<String>>,
    pub(crate) counts: watch::Receiver<GcCounts>,
    pub(crate) policy: GcPolicy,
}

impl SandboxGc {
    /// Replaces the set of live container ids.
    pub(crate) fn set(&self, live: BTreeSet<String>) {
        if self.updates.send(live).is_err() {
            debug!("sandboxes are not removed any more");
        }
    }
}

/// Starts the garbage collection thread, which exits when the handle is dropped.
pub(crate) fn start(work_dir: &Path, policy: GcPolicy) -> std::io::Result<SandboxGc> {
    let (updates_tx, updates) = mpsc::channel();
    let (counts_tx, counts) = watch::channel(GcCounts::default());
    let work_dir = work_dir.to_owned();
    let run = move || {
        // No sandbox is known to be unused until the first set arrives.
        let Ok(mut live) = updates.recv() else { return };
        let mut counts = GcCounts::default();
        let mut sweep_at = Instant::now();
        loop {
            if sweep_at <= Instant::now() || policy.pressure(&work_dir).is_some() {
                sweep_at = Instant::now() + sweep_once(&work_dir, policy, &live, &mut counts);
                counts_tx.send_replace(counts);
            }
            let wait = sweep_at.saturating_duration_since(Instant::now());
            match updates.recv_timeout(wait.clamp(INTERVAL_MIN, DISK_INTERVAL)) {
                Ok(next) => (live, sweep_at) = (next, Instant::now()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            while let Ok(next) = updates.try_recv() {
                (live, sweep_at) = (next, Instant::now());
            }
        }
    };
    thread::Builder::new().name("agent-gc".to_owned()).spawn(run)?;
    Ok(SandboxGc { updates: updates_tx, counts, policy })
}

/// Removes expired sandboxes and returns the time until the next one expires.
fn sweep_once(
    work_dir: &Path,
    policy: GcPolicy,
    live: &BTreeSet<String>,
    counts: &mut GcCounts,
) -> Duration {
    counts.pending = 0;
    let mut next = INTERVAL_MAX;
    for Finished { sandbox, run, age, newer } in finished(work_dir, policy, live) {
        let makes_room = || {
            policy.pressure(work_dir).is_some_and(|age_min| age >= age_min)
                && (newer >= SPARED_COUNT || walk(&sandbox).bytes > SPARED_BYTES_MAX)
        };
        if age < policy.delay && newer < policy.count_max && !makes_room() {
            make_private(&sandbox);
            next = next.min(policy.delay - age);
            counts.pending += 1;
            continue;
        }
        // It is still cleaning up, or was started after `live` was sent.
        if Claim::running(&run).is_some() {
            next = INTERVAL_MIN;
            continue;
        }
        match remove_tree(&sandbox).and_then(|()| remove_tree(&run)) {
            Ok(()) => {
                info!(path = %sandbox.display(), "old sandbox removed");
                remove_empty_parents(&sandbox);
                counts.removed += 1;
            }
            Err(error) => {
                warn!(path = %sandbox.display(), %error, "a sandbox cannot be removed");
                counts.failed += 1;
            }
        }
    }
    next
}

/// Lists the sandboxes of ended executors, oldest first.
fn finished(work_dir: &Path, policy: GcPolicy, live: &BTreeSet<String>) -> Vec<Finished> {
    let describe = |sandbox: PathBuf| {
        let container = sandbox.file_name()?.to_str().filter(|name| !live.contains(*name))?;
        let run = run_directory(work_dir, container);
        let age =
            age_of(&run.join(EVENT_LOG_FILE)).or_else(|| age_of(&sandbox)).unwrap_or_default();
        // Only the sandboxes of this agent have a run directory.
        (!policy.is_imported || run.exists()).then_some(Finished { sandbox, run, age, newer: 0 })
    };
    let mut all: Vec<Finished> = sandboxes(work_dir).into_iter().filter_map(describe).collect();
    all.sort_by_key(|it| std::cmp::Reverse(it.age));
    let mut by_framework = BTreeMap::new();
    for it in all.iter_mut().rev() {
        let count = by_framework.entry(it.sandbox.ancestors().nth(4)).or_insert(0);
        it.newer = *count;
        *count += 1;
    }
    all
}

/// Closes the sandbox of an ended run to other users; older agents left them open. Running ones
/// stay as they are, because their processes may depend on that.
fn make_private(sandbox: &Path) {
    let is_open =
        fs::metadata(sandbox).is_ok_and(|metadata| metadata.permissions().mode() & 0o066 != 0);
    if is_open && let Err(error) = fs::set_permissions(sandbox, fs::Permissions::from_mode(PRIVATE))
    {
        warn!(path = %sandbox.display(), %error, "a sandbox stays readable by other users");
    }
}

/// Lists the sandboxes of all runs, excluding links such as `latest`.
pub(super) fn sandboxes(work_dir: &Path) -> Vec<PathBuf> {
    let mut level = vec![work_dir.join("slaves")];
    for component in ["", "frameworks", "", "executors", "", "runs", ""] {
        let next = level.iter().flat_map(|folder| {
            if component.is_empty() { subdirectories(folder) } else { vec![folder.join(component)] }
        });
        level = next.collect();
    }
    level
}

fn subdirectories(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    entries.map(|entry| entry.path()).collect()
}

fn age_of(path: &Path) -> Option<Duration> {
    let modified_at = fs::symlink_metadata(path).ok()?.modified().ok()?;
    SystemTime::now().duration_since(modified_at).ok()
}

/// Unmounts everything below a directory and removes it recursively.
pub(crate) fn remove_tree(path: &Path) -> std::io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    if fs::symlink_metadata(path).is_err() {
        return Ok(());
    }
    let mounts =
        mount_points().map_err(|error| std::io::Error::other(format!("{MOUNTINFO}: {error}")))?;
    // Innermost first.
    for mounted in mounts.iter().rev().filter(|mount_point| mount_point.starts_with(path)) {
        rustix::mount::unmount(mounted, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    let parent = open_root(parent)?;
    remove(&parent, &CString::new(name.as_bytes())?)
}

/// Removes the `latest` link and the parent directories that have become empty.
fn remove_empty_parents(sandbox: &Path) {
    let Some(runs) = sandbox.parent() else { return };
    if fs::read_link(runs.join("latest")).is_ok_and(|newest| newest == sandbox) {
        let _ignored = fs::remove_file(runs.join("latest"));
    }
    for folder in runs.ancestors().take(4) {
        if fs::remove_dir(folder).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP: GcPolicy =
        GcPolicy { delay: Duration::MAX, is_imported: false, headroom: 0.0, count_max: usize::MAX };

    #[test]
    fn count_and_disk_pressure_remove_the_oldest_and_the_large() {
        let folder = tempfile::tempdir().unwrap();
        let sandboxes = [1, 2, 3, 4, 5, 6, 7].map(|hours| {
            let framework = if hours == 6 { "quiet" } else { "looping" };
            let path = format!("slaves/S0/frameworks/{framework}/executors/{hours}/runs/{hours}");
            let path = folder.path().join(path);
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("core"), vec![1; if hours == 2 { 2 << 20 } else { 1 }]).unwrap();
            let ended = SystemTime::now() - INTERVAL_MAX * hours;
            fs::File::open(&path).unwrap().set_modified(ended).unwrap();
            (hours, path)
        });
        let left_by = |policy| -> Vec<u32> {
            sweep_once(folder.path(), policy, &["7".to_owned()].into(), &mut GcCounts::default());
            sandboxes.iter().filter(|(_, path)| path.exists()).map(|(hours, _)| *hours).collect()
        };
        assert_eq!(left_by(GcPolicy { count_max: 4, ..KEEP }), [1, 2, 3, 4, 6, 7]);
        assert_eq!(left_by(GcPolicy { headroom: 1.0, ..KEEP }), [1, 3, 6, 7]);
    }

    fn sweep(work_dir: &Path, delay: Duration, live: &BTreeSet<String>) -> Duration {
        sweep_once(work_dir, GcPolicy { delay, ..KEEP }, live, &mut GcCounts::default())
    }

    #[test]
    fn sandboxes_of_mesos_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let runs = folder.path().join("slaves/S0/frameworks/f/executors/t/runs");
        for path in [runs.join("mesos"), runs.join("own"), run_directory(folder.path(), "own")] {
            fs::create_dir_all(path).unwrap();
        }
        let mut counts = GcCounts::default();
        for (delay, removed, pending) in [(INTERVAL_MAX, 0, 1), (Duration::ZERO, 1, 0)] {
            let policy = GcPolicy { delay, is_imported: true, ..KEEP };
            sweep_once(folder.path(), policy, &BTreeSet::new(), &mut counts);
            assert_eq!(counts, GcCounts { removed, failed: 0, pending });
        }
        assert_eq!(subdirectories(&runs), [runs.join("mesos")]);
    }

    #[test]
    fn open_sandboxes_are_closed_when_their_run_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let runs = folder.path().join("slaves/S0/frameworks/f/executors/t/runs");
        for run in ["ended", "live"] {
            fs::create_dir_all(runs.join(run)).unwrap();
            fs::set_permissions(runs.join(run), fs::Permissions::from_mode(0o755)).unwrap();
        }
        sweep(folder.path(), INTERVAL_MAX, &BTreeSet::from(["live".to_owned()]));
        let mode = |run| fs::metadata(runs.join(run)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode("ended"), mode("live")), (0o700, 0o755));
    }

    #[test]
    #[ignore = "system: needs root"]
    fn v05_nothing_outside_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let work_dir = folder.path();
        let volume = work_dir.join("volumes/roles/ads/v1");
        fs::create_dir_all(&volume).unwrap();
        fs::write(volume.join("precious"), "x").unwrap();
        let runs = work_dir.join("slaves/S0/frameworks/f/executors/t/runs");
        for run in ["old", "live"] {
            fs::create_dir_all(runs.join(run)).unwrap();
            std::os::unix::fs::symlink(&volume, runs.join(run).join("data")).unwrap();
        }
        std::os::unix::fs::symlink(runs.join("live"), runs.join("latest")).unwrap();
        fs::create_dir(runs.join("old/mounted")).unwrap();
        let elsewhere = work_dir.join(std::ffi::OsStr::from_bytes(b"not-utf8-\xff"));
        fs::create_dir(&elsewhere).unwrap();
        let mount = |mount_point: &Path| rustix::mount::mount_bind(&volume, mount_point).is_ok();
        let is_mounted = mount(&runs.join("old/mounted")) && mount(&elsewhere);
        assert!(is_mounted, "this test needs the right to mount");
        let live = BTreeSet::from(["live".to_owned()]);
        let wait = sweep(work_dir, Duration::from_secs(60), &live);
        assert!(wait <= Duration::from_secs(60) && runs.join("old").exists());
        sweep(work_dir, Duration::ZERO, &live);
        rustix::mount::unmount(&elsewhere, UnmountFlags::DETACH).unwrap();
        assert!(!runs.join("old").exists());
        assert!(runs.join("live/data/precious").exists());
        sweep(work_dir, Duration::ZERO, &BTreeSet::new());
        assert!(!work_dir.join("slaves/S0/frameworks/f").exists());
        assert!(volume.join("precious").exists());
    }
}
