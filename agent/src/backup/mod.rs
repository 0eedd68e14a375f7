//! Runs the steps of backup jobs with restic (see docs/backups/backup-methods.md). The leader
//! assigns them like the passes of moves. Each runs on a thread of its own, and is cancelled by
//! dropping its future, which ends its processes and removes its files.
//!
//! Nothing here is checkpointed. A restarted agent removes what the previous one has left, and the
//! leader assigns the step again.
//!
//! - `job.rs`: one assigned step, its volumes and its progress
//! - `slots.rs`: the number of steps that run at the same time
//! - `store.rs`, `restore.rs`: the steps that write and read a backup's data
//! - `catalog.rs`: the tags of snapshots, and the steps that list and remove them
//! - `checks.rs`: the steps that probe a target and verify a backup
//! - `keys.rs`: chooses and changes the password of a repository
//! - `locks.rs`: removes the locks of dead processes
//! - `holes.rs`: makes restored files sparse again
//! - `capture.rs`: copies all volumes of an instance at one point in time
//! - `export.rs`: such a copy of one volume, for `volume export --freeze`
//! - `space.rs`: temporary directories, and the disk space that volumes need
//! - `command.rs`: runs a service's backup and restore commands
//! - `restic.rs`: runs restic within its limits, and explains its failures
//! - `target.rs`, `bucket.rs`: check and list directories and S3 buckets

mod bucket;
mod capture;
mod catalog;
mod checks;
mod command;
mod export;
mod holes;
mod job;
mod keys;
mod locks;
mod restic;
mod restore;
mod slots;
mod space;
mod store;
mod target;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Instant;

use agent_protocol::backup::{BackupReport, BackupWork, WorkKind, WorkStatus};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use resources::resource::Resource;
use tokio::runtime::Handle as Runtime;
use tracing::{info, warn};

pub(crate) use self::export::Exporter;
use self::job::Job;
use self::restic::Restic;
use self::slots::Slots;
use crate::config::backups::BackupConfig;
use crate::core::Core;
use crate::core::event::{RecordedVolumes, VolumeKey, VolumeRecord};
use crate::exec::program::SupervisorCommand;
use crate::exec::runner::context::LaunchContext;
use crate::jobs::Runner;
use crate::secrets::JobInputs;

/// Completed restores that are remembered.
const RESTORED_MAX: usize = 256;

type FetchSecrets = dyn Fn(u64) -> BoxFuture<'static, Result<JobInputs, String>> + Send + Sync;

/// The parts of the agent that backups use.
pub(crate) struct Host {
    pub(crate) config: BackupConfig,
    pub(crate) context: LaunchContext,
    pub(crate) helper: SupervisorCommand,
    /// Returns the secrets of a job.
    pub(crate) secrets: Box<FetchSecrets>,
    /// It may drop a report, because each is repeated.
    pub(crate) report: Box<dyn Fn(BackupReport) + Send + Sync>,
}

/// The agent's volumes, and the containers that use them.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    volumes: RecordedVolumes,
    users: Vec<(VolumeKey, String)>,
}

impl Inventory {
    pub(crate) fn of(core: &Core) -> Self {
        let mut users = Vec::new();
        for (task, row, _) in core.tasks().filter(|(.., status)| !status.state.is_terminal()) {
            for key in row.info.resources.iter().filter_map(VolumeKey::of) {
                let executor = core.executors().find(|(name, _)| {
                    name.framework_id == task.framework_id && name.executor_id == row.executor_id
                });
                users.extend(executor.map(|(_, executor)| (key, executor.container.clone())));
            }
        }
        for (_, executor) in core.executors() {
            let held = executor.info.iter().flat_map(|info| &info.resources);
            users.extend(
                held.filter_map(VolumeKey::of).map(|key| (key, executor.container.clone())),
            );
        }
        Self { volumes: core.recorded_volumes(), users }
    }

    fn users_of(&self, is_wanted: impl Fn(&VolumeKey) -> bool) -> BTreeSet<String> {
        let users = self.users.iter().filter(|(key, _)| is_wanted(key));
        users.map(|(_, container)| container.clone()).collect()
    }
}

/// The backup work of this agent. Clones share it.
#[derive(Clone)]
pub(crate) struct Backups {
    shared: Arc<Shared>,
    jobs: Arc<Runner<Job>>,
}

struct Shared {
    host: Host,
    runtime: Runtime,
    /// Kept up to date only while there is work.
    inventory: Mutex<Arc<Inventory>>,
    /// The number of `Exporter`s, which count as work.
    exports: AtomicUsize,
    slots: Slots,
    probe_slots: Slots,
    /// The repositories that were pruned recently, each with the time.
    pruned: Mutex<BTreeMap<String, Instant>>,
    /// Set when the processes and files of the previous agent are gone.
    cleaned: OnceLock<()>,
    /// The snapshots that have been restored, each with its volumes.
    restored: Mutex<VecDeque<(String, Vec<VolumeRecord>)>>,
}

impl Shared {
    fn inventory(&self) -> Arc<Inventory> {
        Arc::clone(&self.inventory.lock())
    }
}

impl Backups {
    /// Starts to remove what earlier runs have left. Must be called within a Tokio runtime.
    pub(crate) fn start(host: Host) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            host,
            runtime: Runtime::current(),
            inventory: Mutex::default(),
            exports: AtomicUsize::new(0),
            slots: Slots::default(),
            probe_slots: Slots::default(),
            pruned: Mutex::default(),
            cleaned: OnceLock::new(),
            restored: Mutex::default(),
        });
        let own = Arc::clone(&shared);
        spawn(move || {
            command::end_leftovers(&own.host.context.work_dir);
            for directory in own.host.context.volumes.staged() {
                restic::end_leftovers(&directory);
                space::remove(&directory);
            }
            own.cleaned.get_or_init(|| ());
        })?;
        Ok(Self { shared, jobs: Runner::new() })
    }

    /// Starts the steps that are new, and cancels those that are not listed.
    pub(crate) fn assign(&self, all: Vec<BackupWork>, inventory: Inventory) {
        *self.shared.inventory.lock() = Arc::new(inventory);
        self.jobs.assign(all, |work, _| Job::new(work, Arc::clone(&self.shared)));
    }

    /// Prepares the capture of a volume that was just locked for an export.
    pub(crate) fn exporter(&self, key: VolumeKey, inventory: Inventory) -> Exporter {
        *self.shared.inventory.lock() = Arc::new(inventory);
        Exporter::new(Arc::clone(&self.shared), key)
    }

    /// Notes a change of volumes or executors. Must be called before a new executor starts.
    pub(crate) fn observe(&self, inventory: impl FnOnce() -> Inventory) {
        let jobs = self.jobs.passes();
        let has_exports = self.shared.exports.load(Ordering::SeqCst) > 0;
        if has_exports || jobs.iter().any(|job| job.control.is_working()) {
            *self.shared.inventory.lock() = Arc::new(inventory());
            jobs.iter().for_each(|job| job.note_users());
        }
    }

    /// Fails the steps that still need one of these volumes, and blocks until they have ended.
    pub(crate) fn release<'a>(&self, volumes: impl Iterator<Item = &'a Resource>) {
        self.jobs.release(volumes);
    }

    /// Cancels all work, and blocks until it has ended.
    pub(crate) fn stop(&self) {
        self.jobs.stop();
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("agent-backup".to_owned()).spawn(work).map(drop)
}

fn run(job: &Job) {
    job.shared.cleaned.wait();
    let result = job.control.cancellation.block_on(&job.shared.runtime, Box::pin(execute(job)));
    let result = result.unwrap_or_else(Err);
    match &result {
        Err(error) if job.control.is_assigned() => {
            warn!(work = %job.work, %error, "backup work failed")
        }
        Err(_) => info!(work = %job.work, "backup work cancelled"),
        Ok(_) => info!(work = %job.work, "backup work done"),
    }
    job.set_status(result.unwrap_or_else(|error| WorkStatus::Failed(error.to_string())));
}

async fn execute(job: &Job) -> io::Result<WorkStatus> {
    let _slot = match job.work.kind {
        WorkKind::Restore { .. } => None,
        WorkKind::Probe(_) => job.wait_for(&job.shared.probe_slots).await,
        _ => job.wait_for(&job.shared.slots).await,
    };
    let inputs = (job.host().secrets)(job.work.job).await.map_err(io::Error::other)?;
    let restic = Restic::new(job, &job.work.repository, &inputs.secrets).await?;
    match &job.work.kind {
        WorkKind::Backup(capture) => {
            return store::run(&restic, capture).await.map(WorkStatus::Stored);
        }
        WorkKind::Scan => {
            return catalog::scan(&restic, &job.work.repository).await.map(WorkStatus::Scanned);
        }
        WorkKind::Verify { snapshot, only_structure, scans } => {
            if *scans {
                checks::find_by_scan(&restic).await?;
            }
            checks::verify(&restic, snapshot, *only_structure).await?;
        }
        WorkKind::Probe(probe) => checks::probe(&restic, probe).await?,
        WorkKind::Rekey { repositories, new_password } => {
            keys::change(&restic, repositories, new_password).await?;
        }
        WorkKind::Forget { snapshots } => catalog::forget(&restic, snapshots).await?,
        WorkKind::Restore { snapshot, command, .. } => {
            // The masters may switch to the volumes on a report that is still under way, so a
            // repeated assignment must not empty them again.
            let restored = (snapshot.clone(), job.volumes()?.iter().map(|it| it.record).collect());
            if !job.shared.restored.lock().contains(&restored) {
                restore::run(&restic, snapshot, command.as_ref(), &inputs).await?;
                let mut all = job.shared.restored.lock();
                all.push_front(restored);
                all.truncate(RESTORED_MAX);
            }
        }
    }
    Ok(WorkStatus::Done)
}

fn fail<T>(message: impl Into<String>) -> io::Result<T> {
    Err(io::Error::other(message.into()))
}

/// Returns a function that says where an error happened.
fn within(place: impl std::fmt::Display) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{place}: {error}"))
}

#[cfg(test)]
mod tests;
