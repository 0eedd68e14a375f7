//! Copies the volumes of moves between agents (see docs/moving-volumes.md). The leader assigns each
//! pass of a move to both agents, with the move's secret. The target then posts an inventory of
//! its copy to the source's port and receives the difference, in the format of `storage::archive`.
//!
//! Nothing here is checkpointed. After a restart the leader assigns the pass again, and the
//! inventory makes it skip what has arrived.
//!
//! - `job.rs`: one assigned pass, its status and its cancellation
//! - `source.rs`: authenticates the target and sends the difference
//! - `target.rs`: requests the difference, and retries
//! - `stream.rs`: HTTP bodies as blocking readers and writers

mod job;
mod source;
mod stream;
mod target;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tls::Tls;
use tokio::runtime::Handle as Runtime;
use tracing::{info, warn};

use agent_protocol::transfer::{Transfer, TransferReport};
use resources::resource::Resource;

use self::job::{Job, Scratch};
use crate::core::event::{VolumeKey, VolumeRecord};
use crate::storage::volumes::Volumes;

/// The prefix of the paths that a target requests. The move, the pass and the index of the volume
/// follow.
pub(crate) const PATH: &str = "/api/v1/transfers/";
/// The directory for indexes and inventories, in the work directory.
const SCRATCH: &str = "transfers";

/// The transfers of this agent. Clones share them.
#[derive(Clone)]
pub(crate) struct Transfers(Arc<Shared>);

struct Shared {
    runtime: Runtime,
    volumes: Volumes,
    scratch: PathBuf,
    tls: Option<Tls>,
    report: Box<dyn Fn(TransferReport) + Send + Sync>,
    assigned: Mutex<Vec<Arc<Job>>>,
    /// Cancelled jobs whose thread may still have a volume open.
    stopping: Mutex<Vec<Weak<Job>>>,
}

impl fmt::Debug for Transfers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transfers").finish_non_exhaustive()
    }
}

impl Transfers {
    /// Creates an empty set and deletes the files of earlier runs. `report` may drop a report,
    /// because each is repeated. Must be called within a Tokio runtime.
    pub(crate) fn new(
        work_dir: &Path,
        volumes: Volumes,
        tls: Option<Tls>,
        report: impl Fn(TransferReport) + Send + Sync + 'static,
    ) -> Self {
        let scratch = work_dir.join(SCRATCH);
        remove_scratch(&scratch);
        Self(Arc::new(Shared {
            runtime: Runtime::current(),
            volumes,
            scratch,
            tls,
            report: Box::new(report),
            assigned: Mutex::default(),
            stopping: Mutex::default(),
        }))
    }

    /// Starts the transfers that are new, and cancels those that are not listed.
    pub(crate) fn assign(&self, transfers: Vec<Transfer>, recorded: &[(Resource, VolumeRecord)]) {
        let mut assigned = self.0.assigned.lock();
        let (kept, ended): (Vec<_>, Vec<_>) =
            assigned.drain(..).partition(|job| transfers.contains(&job.transfer));
        *assigned = kept;
        self.cancel(&ended);
        for transfer in transfers {
            if assigned.iter().any(|job| job.transfer == transfer) {
                continue;
            }
            info!(%transfer, "transfer assigned");
            // A pass continues from the indexes of the one before it.
            let previous = ended.iter().find(|job| job.transfer.secret == transfer.secret);
            let scratch = match previous {
                Some(job) => Arc::clone(&job.scratch),
                None => Arc::new(Scratch::below(&self.0.scratch)),
            };
            let job = Arc::new(Job::new(transfer, recorded, scratch, self.0.runtime.clone()));
            let (shared, reported) = (Arc::clone(&self.0), Arc::clone(&job));
            self.0.runtime.spawn(async move { reported.repeat_reports(&*shared.report).await });
            if job.transfer.source.is_some() {
                let transfers = self.clone();
                job.spawn(move |job| target::run(&transfers, job));
            }
            assigned.push(job);
        }
    }

    /// Cancels the transfers of these volumes, and blocks until none has one of them open.
    pub(crate) fn release<'a>(&self, volumes: impl Iterator<Item = &'a Resource>) {
        let keys: Vec<VolumeKey> = volumes.filter_map(VolumeKey::of).collect();
        let assigned = self.0.assigned.lock().clone();
        self.cancel(&assigned.into_iter().filter(|job| job.has_any(&keys)).collect::<Vec<_>>());
        self.wait_for_cancelled(&keys);
    }

    fn cancel(&self, jobs: &[Arc<Job>]) {
        let mut stopping = self.0.stopping.lock();
        stopping.retain(|job| job.strong_count() > 0);
        for job in jobs {
            job.cancel();
            stopping.push(Arc::downgrade(job));
        }
    }

    fn wait_for_cancelled(&self, keys: &[VolumeKey]) {
        let stopping: Vec<_> = self.0.stopping.lock().iter().filter_map(Weak::upgrade).collect();
        for job in stopping.iter().filter(|job| job.has_any(keys)) {
            drop(job.working.lock());
        }
    }
}

fn remove_scratch(path: &Path) {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            warn!(path = %path.display(), %error, "cannot delete the files of a transfer");
        }
        Ok(()) | Err(_) => {}
    }
}
