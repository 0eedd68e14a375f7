//! One pass of a move on this agent: its volumes, its status and its cancellation.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle as Runtime;
use tokio::sync::watch;
use tracing::warn;

use agent_protocol::transfer::{Transfer, TransferReport, TransferStatus};
use resources::resource::Resource;

use crate::core::event::{VolumeKey, VolumeRecord};
use crate::storage::volumes::Volumes;
use crate::storage::volumes::directory::open_root;

/// Time between reports while the status does not change.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Errors of this agent after which a pass fails. Those of the connection do not count.
const LOCAL_ERRORS_MAX: u32 = 3;

/// An assigned pass.
pub(super) struct Job {
    pub(super) transfer: Transfer,
    /// The name and record of each volume. It has no record if this agent lacks it.
    pub(super) keys: Vec<VolumeKey>,
    records: Vec<Option<VolumeRecord>>,
    pub(super) scratch: Arc<Scratch>,
    pub(super) runtime: Runtime,
    /// Held by the thread that has the volumes open.
    pub(super) working: Mutex<()>,
    pub(super) bytes: AtomicU64,
    local_errors: AtomicU32,
    status: watch::Sender<TransferStatus>,
    is_cancelled: watch::Sender<bool>,
}

impl Job {
    pub(super) fn new(
        transfer: Transfer,
        recorded: &[(Resource, VolumeRecord)],
        scratch: Arc<Scratch>,
        runtime: Runtime,
    ) -> Self {
        let record = |volume: &Resource| {
            let key = VolumeKey::of(volume);
            recorded.iter().find(|(own, _)| VolumeKey::of(own) == key).map(|(_, record)| *record)
        };
        Self {
            keys: transfer.volumes.iter().filter_map(VolumeKey::of).collect(),
            records: transfer.volumes.iter().map(record).collect(),
            transfer,
            scratch,
            runtime,
            working: Mutex::new(()),
            bytes: AtomicU64::new(0),
            local_errors: AtomicU32::new(0),
            status: watch::Sender::new(TransferStatus::Running),
            is_cancelled: watch::Sender::new(false),
        }
    }

    pub(super) fn has_any(&self, keys: &[VolumeKey]) -> bool {
        self.keys.iter().any(|key| keys.contains(key))
    }

    /// Opens a volume's directory, if it is the one that this agent created.
    pub(super) fn open(&self, volumes: &Volumes, index: usize) -> io::Result<OwnedFd> {
        self.check_cancelled()?;
        let unusable = |reason: String| io::Error::new(ErrorKind::InvalidInput, reason);
        let (Some(volume), Some(Some(record))) =
            (self.transfer.volumes.get(index), self.records.get(index))
        else {
            return Err(unusable("the agent does not have this volume".to_owned()));
        };
        let root = open_root(&volumes.path_of(volume).map_err(unusable)?);
        volumes.verify(volume, record).map_err(unusable)?;
        Ok(root?)
    }

    /// Runs `work` on a new thread. The runtime's pool would delay the exit of the process.
    pub(super) fn spawn(self: &Arc<Self>, work: impl FnOnce(&Self) + Send + 'static) {
        let job = Arc::clone(self);
        let thread = thread::Builder::new().name("agent-transfer".to_owned());
        if let Err(error) = thread.spawn(move || work(&job)) {
            self.set_status(TransferStatus::Failed(format!("cannot start a thread: {error}")));
        }
    }

    pub(super) fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }

    pub(super) fn check_cancelled(&self) -> io::Result<()> {
        if *self.is_cancelled.borrow() { Err(disconnected("cancelled")) } else { Ok(()) }
    }

    async fn cancelled(&self) {
        // The job holds the sender, so the wait cannot fail.
        let _ = self.is_cancelled.subscribe().wait_for(|is_cancelled| *is_cancelled).await;
    }

    /// Blocks until the future completes. Fails as soon as the job is cancelled.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> io::Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.cancelled() => Err(disconnected("cancelled")),
                output = future => Ok(output),
            }
        })
    }

    pub(super) fn sleep(&self, time: Duration) -> io::Result<()> {
        self.block_on(async { tokio::time::sleep(time).await })
    }

    pub(super) fn set_status(&self, status: TransferStatus) {
        self.status.send_if_modified(|current| {
            let is_change = *current != status && !matches!(current, TransferStatus::Failed(_));
            if is_change {
                *current = status;
            }
            is_change
        });
    }

    /// Records an error with a volume. Returns whether another attempt may succeed.
    pub(super) fn record_error(&self, index: usize, error: &io::Error) -> bool {
        if self.check_cancelled().is_err() {
            return false;
        }
        let (is_permanent, advice) = match error.kind() {
            ErrorKind::ConnectionAborted | ErrorKind::UnexpectedEof => (false, ""),
            ErrorKind::FileTooLarge => (true, "; grow the volume, or delete data in it"),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::InvalidInput => {
                (true, "")
            }
            _ => (self.local_errors.fetch_add(1, Ordering::Relaxed) + 1 >= LOCAL_ERRORS_MAX, ""),
        };
        let side = if self.transfer.source.is_some() { "target" } else { "source" };
        let volume = self.transfer.volumes.get(index).and_then(Resource::volume_id);
        let volume = volume.map(ToString::to_string).unwrap_or_default();
        let text = format!("volume '{volume}' on the {side}: {error}{advice}");
        let status = if is_permanent {
            TransferStatus::Failed(text)
        } else {
            TransferStatus::Retrying(text)
        };
        if *self.status.borrow() != status {
            warn!(transfer = %self.transfer, volume, %error, is_permanent, "a copy failed");
        }
        self.set_status(status);
        !is_permanent
    }

    /// Reports the status when it changes and at intervals, until the job is cancelled.
    pub(super) async fn repeat_reports(&self, report: &(dyn Fn(TransferReport) + Send + Sync)) {
        let mut changes = self.status.subscribe();
        loop {
            let Transfer { move_id, pass, .. } = self.transfer;
            let status = changes.borrow_and_update().clone();
            let bytes = self.bytes.load(Ordering::Relaxed);
            report(TransferReport { move_id, pass, bytes, status });
            tokio::select! {
                biased;
                () = self.cancelled() => return,
                _ = changes.changed() => {}
                () = tokio::time::sleep(REPORT_INTERVAL) => {}
            }
        }
    }
}

/// Returns the error for a stream that ended early. Such errors never make a pass fail.
pub(super) fn disconnected(reason: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::ConnectionAborted, reason.into())
}

/// The directory for the files of one move. It is deleted when the last pass drops it.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn below(parent: &Path) -> Self {
        Self(parent.join(format!("{:016x}", rand::random::<u64>())))
    }

    /// Returns the path of a file in the directory. Only the agent may read the files, because they
    /// list the names in a volume.
    pub(super) fn file(&self, name: &str) -> io::Result<PathBuf> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        Ok(self.0.join(name))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        super::remove_scratch(&self.0);
    }
}
