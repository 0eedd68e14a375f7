//! One step of a backup job on this agent: its volumes and its progress.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use agent_protocol::backup::{BackupReport, BackupWork, Capture, WorkKind, WorkStatus};
use parking_lot::Mutex;
use resources::resource::Resource;
use tokio::sync::OwnedSemaphorePermit;

use super::slots::Slots;
use super::{Host, Shared, fail};
use crate::core::event::{VolumeKey, VolumeRecord};
use crate::jobs::{Control, Pass};
use crate::storage::volumes::directory::open_root;

pub(super) struct Job {
    pub(super) work: BackupWork,
    pub(super) shared: Arc<Shared>,
    pub(super) control: Control<WorkStatus>,
    /// The volumes that it still needs, by name.
    keys: Mutex<BTreeMap<String, VolumeKey>>,
    /// The containers that have used those volumes since the assignment.
    seen_users: Mutex<BTreeSet<String>>,
    total_bytes: AtomicU64,
    found_damage: AtomicBool,
    is_queued: AtomicBool,
}

/// An open volume.
pub(super) struct Volume {
    /// Its name in the service file, and in a snapshot.
    pub(super) name: String,
    pub(super) resource: Resource,
    pub(super) record: VolumeRecord,
    pub(super) path: PathBuf,
    pub(super) root: OwnedFd,
}

impl Volume {
    pub(super) fn open(shared: &Shared, name: String, key: &VolumeKey) -> io::Result<Self> {
        let Some((resource, record)) = shared.inventory().volumes.get(key).cloned() else {
            return fail(format!("volume {key} does not exist on this agent"));
        };
        let volumes = &shared.host.context.volumes;
        let path = volumes.verify(&resource, &record).and_then(|()| volumes.path_of(&resource));
        let path = path.or_else(|reason| fail(format!("volume {key} is unavailable: {reason}")))?;
        Ok(Self { name, resource, record, root: open_root(&path)?, path })
    }
}

impl Job {
    pub(super) fn new(work: BackupWork, shared: Arc<Shared>) -> Self {
        let mut keys = BTreeMap::new();
        if let WorkKind::Backup(Capture { volumes, .. }) | WorkKind::Restore { volumes, .. } =
            &work.kind
        {
            for (name, id) in volumes.clone() {
                keys.insert(name, VolumeKey { role: work.role.clone(), id });
            }
        }
        let job = Self {
            work,
            control: Control::new(shared.runtime.clone(), WorkStatus::Running),
            shared,
            keys: Mutex::new(keys),
            seen_users: Mutex::default(),
            total_bytes: AtomicU64::new(0),
            found_damage: AtomicBool::new(false),
            is_queued: AtomicBool::new(false),
        };
        job.note_users();
        job
    }

    pub(super) fn host(&self) -> &Host {
        &self.shared.host
    }

    pub(super) async fn wait_for(&self, slots: &Slots) -> Option<OwnedSemaphorePermit> {
        self.is_queued.store(true, Ordering::Relaxed);
        let slot = slots.acquire(&self.work.role).await;
        self.is_queued.store(false, Ordering::Relaxed);
        slot
    }

    /// Opens the volumes, if their directories are the ones that this agent created.
    pub(super) fn volumes(&self) -> io::Result<Vec<Volume>> {
        let keys = self.keys.lock().clone();
        keys.into_iter().map(|(name, key)| Volume::open(&self.shared, name, &key)).collect()
    }

    /// Returns the volume of this agent that contains a path without links.
    pub(super) fn volume_around(&self, path: &Path) -> Option<VolumeKey> {
        let (inventory, volumes) = (self.shared.inventory(), &self.host().context.volumes);
        inventory.volumes.values().find_map(|(volume, _)| {
            let root = volumes.path_of(volume).ok()?.canonicalize().ok()?;
            VolumeKey::of(volume).filter(|_| path.starts_with(root))
        })
    }

    /// Lets the step continue even if its volumes are destroyed.
    pub(super) fn release_volumes(&self) {
        self.keys.lock().clear();
    }

    /// Returns the containers that use the volumes now.
    pub(super) fn users(&self) -> BTreeSet<String> {
        self.shared.inventory().users_of(|key| self.needs(key))
    }

    pub(super) fn note_users(&self) {
        let users = self.users();
        self.seen_users.lock().extend(users);
    }

    /// Returns a number that grows before any task starts on the volumes.
    pub(super) fn launches(&self) -> usize {
        self.seen_users.lock().len()
    }

    /// Starts to count the progress of a phase.
    pub(super) fn begin(&self, status: WorkStatus, total_bytes: u64) {
        self.control.bytes.store(0, Ordering::Relaxed);
        self.set_total(total_bytes);
        self.set_status(status);
    }

    pub(super) fn set_total(&self, total_bytes: u64) {
        self.total_bytes.store(total_bytes, Ordering::Relaxed);
    }

    pub(super) fn advance(&self, bytes: u64) {
        self.control.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.control.bytes.load(Ordering::Relaxed)
    }

    /// Notes that the step is about to fail on missing or corrupt data.
    pub(super) fn note_damage(&self) {
        self.found_damage.store(true, Ordering::SeqCst);
    }

    pub(super) fn set_status(&self, status: WorkStatus) {
        self.control.status.send_if_modified(|old| std::mem::replace(old, status) != *old);
    }
}

impl Pass for Job {
    type Work = BackupWork;
    type Status = WorkStatus;

    fn work(&self) -> &BackupWork {
        &self.work
    }

    fn control(&self) -> &Control<WorkStatus> {
        &self.control
    }

    fn needs(&self, key: &VolumeKey) -> bool {
        self.keys.lock().values().any(|own| own == key)
    }

    fn overlaps(&self, other: &Self) -> bool {
        let keys = self.keys.lock().clone();
        self.work.repository == other.work.repository || keys.values().any(|key| other.needs(key))
    }

    fn run(&self) {
        super::run(self);
    }

    fn fail(&self, reason: String) {
        self.set_status(WorkStatus::Failed(reason));
    }

    fn report(&self, status: WorkStatus) {
        let BackupWork { job, pass, .. } = self.work;
        let total_bytes = self.total_bytes.load(Ordering::Relaxed);
        let bytes = if total_bytes == 0 { self.bytes() } else { self.bytes().min(total_bytes) };
        let found_damage = self.found_damage.load(Ordering::SeqCst);
        let is_queued = self.is_queued.load(Ordering::Relaxed);
        let report =
            BackupReport { job, pass, bytes, total_bytes, status, found_damage, is_queued };
        (self.host().report)(report);
    }
}
