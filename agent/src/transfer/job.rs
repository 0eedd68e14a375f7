//! One pass of a move on this agent: its volumes and its errors.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;

use agent_protocol::transfer::{Transfer, TransferReport, TransferStatus};
use resources::resource::Resource;

use super::{Shared, target};
use crate::core::event::{RecordedVolumes, VolumeKey, VolumeRecord};
use crate::jobs::{Control, Pass};
use crate::storage::volumes::directory::open_root;

/// Errors of this agent after which a pass fails. Those of the connection do not count.
const LOCAL_ERRORS_MAX: u32 = 3;

/// An assigned pass.
pub(super) struct Job {
    pub(super) transfer: Transfer,
    /// The name and record of each volume. It has no record if this agent lacks it.
    pub(super) keys: Vec<VolumeKey>,
    records: Vec<Option<VolumeRecord>>,
    pub(super) scratch: Arc<Scratch>,
    pub(super) shared: Arc<Shared>,
    pub(super) control: Control<TransferStatus>,
    /// Held while the source answers a request.
    pub(super) sending: Mutex<()>,
    local_errors: AtomicU32,
}

impl Job {
    pub(super) fn new(
        transfer: Transfer,
        recorded: &RecordedVolumes,
        scratch: Arc<Scratch>,
        shared: Arc<Shared>,
    ) -> Self {
        let record = |volume: &Resource| Some(recorded.get(&VolumeKey::of(volume)?)?.1);
        Self {
            keys: transfer.volumes.iter().filter_map(VolumeKey::of).collect(),
            records: transfer.volumes.iter().map(record).collect(),
            transfer,
            scratch,
            control: Control::new(shared.runtime.clone(), TransferStatus::Running),
            shared,
            sending: Mutex::new(()),
            local_errors: AtomicU32::new(0),
        }
    }

    /// Opens a volume's directory, if it is the one that this agent created.
    pub(super) fn open(&self, index: usize) -> io::Result<OwnedFd> {
        self.control.cancellation.check()?;
        let unusable = |reason: String| io::Error::new(ErrorKind::InvalidInput, reason);
        let (Some(volume), Some(Some(record))) =
            (self.transfer.volumes.get(index), self.records.get(index))
        else {
            return Err(unusable("the agent does not have this volume".to_owned()));
        };
        let volumes = &self.shared.volumes;
        let root = open_root(&volumes.path_of(volume).map_err(unusable)?);
        volumes.verify(volume, record).map_err(unusable)?;
        Ok(root?)
    }

    /// Blocks until the future completes. Fails as soon as the job is cancelled.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> io::Result<T> {
        self.control.cancellation.block_on(&self.control.runtime, future)
    }

    pub(super) fn sleep(&self, time: Duration) -> io::Result<()> {
        self.block_on(async { tokio::time::sleep(time).await })
    }

    pub(super) fn set_status(&self, status: TransferStatus) {
        self.control.status.send_if_modified(|current| {
            let is_change = *current != status && !matches!(current, TransferStatus::Failed(_));
            if is_change {
                *current = status;
            }
            is_change
        });
    }

    /// Records an error with a volume. Returns whether another attempt may succeed.
    pub(super) fn record_error(&self, index: usize, error: &io::Error) -> bool {
        if self.control.cancellation.check().is_err() {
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
        if *self.control.status.borrow() != status {
            warn!(transfer = %self.transfer, volume, %error, is_permanent, "a copy failed");
        }
        self.set_status(status);
        !is_permanent
    }
}

impl Pass for Job {
    type Work = Transfer;
    type Status = TransferStatus;

    fn work(&self) -> &Transfer {
        &self.transfer
    }

    fn control(&self) -> &Control<TransferStatus> {
        &self.control
    }

    fn needs(&self, key: &VolumeKey) -> bool {
        self.keys.contains(key)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.keys.iter().any(|key| other.needs(key))
    }

    fn run(&self) {
        // A source works only when its target asks.
        if self.transfer.source.is_some() {
            target::run(self);
        }
    }

    fn fail(&self, reason: String) {
        self.set_status(TransferStatus::Failed(reason));
    }

    fn report(&self, status: TransferStatus) {
        // A copy that was destroyed since must not count as done.
        if self.control.cancellation.check().is_ok() {
            let Transfer { move_id, pass, .. } = self.transfer;
            let bytes = self.control.bytes.load(Ordering::Relaxed);
            (self.shared.report)(TransferReport { move_id, pass, bytes, status });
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
