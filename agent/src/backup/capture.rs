//! Copies all volumes of an instance as they are at one point in time. Most of the work happens
//! while the task runs. The rest happens in one freeze for all volumes, because data and log from
//! different moments do not make a database.
//!
//! A reflink also delays the writes to its file, which `max_pause` does not cover. Without cgroups,
//! the freeze does not pause the commands of `task exec`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use agent_protocol::backup::{Method, WorkStatus};
use jiff::Timestamp;
use rustix::mount::{UnmountFlags, mount_bind, unmount};

use super::job::{Job, Volume};
use super::space::{Scratch, Space, delete_if_snapshot};
use super::{Host, fail, within};
use crate::archive::mirror::{Check, Mirror, TreeSize, measure};
use crate::exec::helper::{Interruption, while_paused};
use crate::exec::isolation::entry::Entry;
use crate::exec::runner::gc::remove_tree;
use crate::storage::volumes::directory::open_root;
use crate::storage::volumes::staging;

/// Freezes that may exceed the limit before the backup fails.
const PAUSES_MAX: u32 = 3;
/// The least time for which a task runs between two freezes.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Passes before a freeze are repeated, up to `ROUNDS_MAX` times, until one is this short.
const SHORT_ROUND: Duration = Duration::from_millis(250);
const ROUNDS_MAX: u32 = 4;
/// Entries and blocks between checks of the free space.
const STEPS_PER_CHECK: u64 = 8;

/// The backup or export for which a capture is made.
pub(super) trait Caller {
    fn host(&self) -> &Host;
    /// Returns the containers that use the volumes now.
    fn users(&self) -> BTreeSet<String>;
    /// Returns a number that grows before any task starts on the volumes.
    fn launches(&self) -> usize;
    /// Fails if the capture is no longer wanted.
    fn check(&self) -> io::Result<()>;
    fn on_start(&self, _total_bytes: u64) {}
    fn on_progress(&self, _bytes: u64) {}
    /// Precedes another freeze. `was_slow` says that the last one reached the limit.
    fn on_retry(&self, reason: String, was_slow: bool) -> io::Result<()>;
}

impl Caller for Job {
    fn host(&self) -> &Host {
        &self.shared.host
    }

    fn users(&self) -> BTreeSet<String> {
        Self::users(self)
    }

    fn launches(&self) -> usize {
        Self::launches(self)
    }

    fn check(&self) -> io::Result<()> {
        self.control.cancellation.check()
    }

    fn on_start(&self, total_bytes: u64) {
        self.begin(WorkStatus::Capturing, total_bytes);
    }

    fn on_progress(&self, bytes: u64) {
        self.advance(bytes);
    }

    fn on_retry(&self, reason: String, _was_slow: bool) -> io::Result<()> {
        self.set_status(WorkStatus::Retrying(reason));
        Ok(())
    }
}

/// The copies of an instance's volumes. They are removed when this is dropped.
pub(super) struct Captured {
    /// Has a directory for each volume. It is dropped first, because it has mounts of the others.
    pub(super) tree: Scratch,
    _elsewhere: Vec<Scratch>,
    pub(super) sizes: Vec<(String, TreeSize)>,
    pub(super) at: Timestamp,
    pub(super) pause: Duration,
    pub(super) method: Method,
}

struct Staged {
    volume: Volume,
    path: PathBuf,
    /// `None` for a btrfs snapshot.
    mirror: Option<Mirror>,
}

pub(super) async fn run(
    caller: &dyn Caller,
    volumes: Vec<Volume>,
    space: &Space<'_>,
    limit: Duration,
) -> io::Result<Captured> {
    let context = &caller.host().context;
    // All of a MOUNT disk belongs to its volume, so the copy goes elsewhere.
    let disk_of = |it: &Volume| context.volumes.disk_of(&it.resource).map(|(root, _)| root);
    let home = volumes.iter().find_map(disk_of).unwrap_or_else(|| context.work_dir.clone());
    let (mut elsewhere, tree) = (Vec::new(), Scratch::new(caller.host(), &home)?);
    let (mut copies, mut bytes) = (Vec::new(), 0);
    for volume in volumes {
        // restic needs all volumes in one directory. A copy on another disk is mounted there.
        let own_disk = disk_of(&volume).filter(|root| *root == home || can_mount(&tree.0));
        let mut directory = tree.0.clone();
        if let Some(root) = own_disk.as_ref().filter(|root| **root != home) {
            let scratch = Scratch::new(caller.host(), root)?;
            directory.clone_from(&scratch.0);
            elsewhere.push(scratch);
        }
        space.watch(own_disk.as_ref().unwrap_or(&home))?;
        let size = measure(&volume.root).map_err(within(format!("volume '{}'", volume.name)))?;
        bytes += size.bytes;
        let is_snapshot =
            own_disk.is_some() && staging::is_subvolume(&volume.root) && !size.has_subvolumes;
        copies.push(Staged::new(volume, &directory, is_snapshot)?);
    }
    space.check()?;
    caller.on_start(bytes);
    let (at, pause) = copy_with_retries(caller, space, &mut copies, limit).await?;
    let method = copies.iter().filter_map(Staged::method).max().unwrap_or(Method::Copy);
    let mut sizes = Vec::new();
    for Staged { volume, path, .. } in copies {
        let in_tree = tree.0.join(&volume.name);
        if path != in_tree {
            fs::create_dir(&in_tree)?;
            mount_bind(&path, &in_tree)?;
        }
        sizes.push((volume.name, measure(&open_root(&path)?)?));
    }
    Ok(Captured { tree, _elsewhere: elsewhere, sizes, at, pause, method })
}

fn can_mount(directory: &Path) -> bool {
    mount_bind(directory, directory).and_then(|()| unmount(directory, UnmountFlags::DETACH)).is_ok()
}

async fn copy_with_retries(
    caller: &dyn Caller,
    space: &Space<'_>,
    copies: &mut [Staged],
    limit: Duration,
) -> io::Result<(Timestamp, Duration)> {
    let steps = Cell::new(0_u64);
    let check = |bytes: u64| {
        caller.on_progress(bytes);
        if !steps.replace(steps.get() + 1).is_multiple_of(STEPS_PER_CHECK) {
            return Ok(());
        }
        caller.check().and_then(|()| space.check())
    };
    let (mut pauses, mut disturbed_since) = (0, None);
    loop {
        for _ in 0..ROUNDS_MAX {
            let started_at = Instant::now();
            copies.iter_mut().try_for_each(|copy| copy.prepare(&check))?;
            if started_at.elapsed() < SHORT_ROUND {
                break;
            }
        }
        // Snapshots and reflinks write dirty pages first, which should not happen in the freeze.
        for copy in copies.iter().filter(|it| it.method().is_some_and(|it| it < Method::Copy)) {
            rustix::fs::syncfs(&copy.volume.root)?;
        }
        caller.check()?;
        let at = Timestamp::now();
        let outcome = attempt(caller, copies, limit, &check)?;
        let was_slow = matches!(outcome, Err(Interruption::Deadline));
        let (reason, delay) = match outcome {
            Ok(pause) => return Ok((at, pause)),
            Err(Interruption::Deadline) => {
                pauses += 1;
                let reason = format!("the capture needs a longer pause than max_pause ({limit:?})");
                if pauses == PAUSES_MAX {
                    return fail(format!(
                        "{reason}, in {PAUSES_MAX} attempts; raise max_pause, use a btrfs disk \
                         (snapshots) or XFS (reflinks), or set backup.command, which needs no pause"
                    ));
                }
                (reason, RETRY_DELAY.max(limit * 2))
            }
            Err(Interruption::Task(reason)) => {
                if disturbed_since.get_or_insert_with(Instant::now).elapsed()
                    > caller.host().config.timeout
                {
                    return fail(format!("cannot capture the volumes: {reason}"));
                }
                (reason, RETRY_DELAY)
            }
        };
        caller.on_retry(reason, was_slow)?;
        tokio::time::sleep(delay).await;
    }
}

/// Completes the copies while nothing can write to the volumes.
fn attempt(
    caller: &dyn Caller,
    copies: &mut [Staged],
    limit: Duration,
    check: Check<'_>,
) -> io::Result<Result<Duration, Interruption>> {
    let disturbed = |reason: &str| Ok(Err(Interruption::Task(reason.to_owned())));
    let launches = caller.launches();
    let Some(entries) = processes(caller)? else {
        return disturbed("the task is starting or ending");
    };
    let mut outcome = Ok((0, None));
    let mut work = || outcome = complete(copies, check).and_then(|it| Ok((it, processes(caller)?)));
    let pause = if entries.is_empty() {
        work();
        Ok(Duration::ZERO)
    } else {
        while_paused(&caller.host().helper, &entries, limit, work)?
    };
    let (unstable, entries_after) = outcome?;
    // A backup never delays a launch, so a task or sidecar may have started meanwhile.
    match pause {
        Ok(_) if caller.launches() != launches || entries_after != Some(entries) => {
            disturbed("the task started during the capture")
        }
        Ok(_) if unstable > 0 => disturbed("a process outside the task is changing the files"),
        pause => Ok(pause),
    }
}

/// Lists the processes that use the volumes. Returns `None` if a task has none at the moment.
fn processes(caller: &dyn Caller) -> io::Result<Option<Vec<Entry>>> {
    let mut all = Vec::new();
    for container in caller.users() {
        let entries = Entry::list(&caller.host().context.work_dir, &container)?;
        if entries.is_empty() {
            return Ok(None);
        }
        all.extend(entries);
    }
    all.sort_by_key(|entry| entry.pid);
    Ok(Some(all))
}

/// Returns the number of files that changed while they were read.
fn complete(copies: &mut [Staged], check: Check<'_>) -> io::Result<u64> {
    thread::scope(|scope| {
        let (mut snapshots, mut unstable) = (Vec::new(), 0);
        for copy in copies {
            if copy.mirror.is_some() {
                unstable += copy.update(None, check)?;
                continue;
            }
            // Snapshots that are made at the same time can share one commit of the file system.
            let snapshot = move || staging::snapshot(&copy.volume.path, &copy.path);
            snapshots.push(thread::Builder::new().spawn_scoped(scope, snapshot)?);
        }
        for snapshot in snapshots {
            snapshot
                .join()
                .unwrap_or_else(|_| Err("a thread panicked".to_owned()))
                .or_else(fail)?;
        }
        Ok(unstable)
    })
}

impl Staged {
    fn new(volume: Volume, directory: &Path, is_snapshot: bool) -> io::Result<Self> {
        let (path, mut mirror) = (directory.join(&volume.name), None);
        if !is_snapshot {
            fs::create_dir(&path)?;
            mirror = Some(Mirror::new(open_root(&path)?, path.with_added_extension("index")));
        }
        Ok(Self { volume, path, mirror })
    }

    /// Returns `None` for a volume without files.
    fn method(&self) -> Option<Method> {
        let Some(mirror) = &self.mirror else { return Some(Method::Snapshot) };
        Some(if mirror.has_reflinks()? { Method::Reflink } else { Method::Copy })
    }

    /// Does the part of the work that needs no freeze.
    fn prepare(&mut self, check: Check<'_>) -> io::Result<()> {
        if self.mirror.is_some() {
            return self.update(Some(SystemTime::now()), check).map(drop);
        }
        delete_if_snapshot(&self.path);
        remove_tree(&self.path)?;
        Ok(rustix::fs::syncfs(&self.volume.root)?)
    }

    fn update(&mut self, now: Option<SystemTime>, check: Check<'_>) -> io::Result<u64> {
        let Some(mirror) = &mut self.mirror else { return Ok(0) };
        let summary = mirror.update(&self.volume.root, now, check);
        Ok(summary.map_err(within(format!("volume '{}'", self.volume.name)))?.unstable)
    }
}
