//! Copies the volumes of moves between agents (see docs/volumes/moving-volumes.md). The leader
//! assigns each pass of a move to both agents, with the move's secret. The target then posts an
//! inventory of its copy to the source's port and receives the difference, in the format of
//! `archive`.
//!
//! Nothing here is checkpointed. After a restart the leader assigns the pass again, and the
//! inventory makes it skip what has arrived.
//!
//! - `job.rs`: one assigned pass, its volumes and its errors
//! - `source.rs`: authenticates the target and sends the difference
//! - `target.rs`: requests the difference, and retries

mod job;
mod source;
mod target;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tls::Tls;
use tokio::runtime::Handle as Runtime;
use tracing::warn;

use agent_protocol::transfer::{Transfer, TransferReport};
use resources::resource::Resource;

use self::job::{Job, Scratch};
use crate::core::event::RecordedVolumes;
use crate::jobs::Runner;
use crate::storage::volumes::Volumes;

/// The prefix of the paths that a target requests. The move, the pass and the index of the volume
/// follow.
pub(crate) const PATH: &str = "/api/v1/transfers/";
/// The directory for indexes and inventories, in the work directory.
const SCRATCH: &str = "transfers";

/// The transfers of this agent. Clones share them.
#[derive(Clone)]
pub(crate) struct Transfers {
    shared: Arc<Shared>,
    jobs: Arc<Runner<Job>>,
}

struct Shared {
    runtime: Runtime,
    volumes: Volumes,
    scratch: PathBuf,
    tls: Option<Tls>,
    report: Box<dyn Fn(TransferReport) + Send + Sync>,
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
        let (runtime, report) = (Runtime::current(), Box::new(report));
        let shared = Arc::new(Shared { runtime, volumes, scratch, tls, report });
        Self { shared, jobs: Runner::new() }
    }

    /// Starts the transfers that are new, and cancels those that are not listed.
    pub(crate) fn assign(&self, transfers: Vec<Transfer>, recorded: &RecordedVolumes) {
        self.jobs.assign(transfers, |transfer, ended| {
            // A pass continues from the indexes of the one before it.
            let previous = ended.iter().find(|job| job.transfer.secret == transfer.secret);
            let scratch = match previous {
                Some(job) => Arc::clone(&job.scratch),
                None => Arc::new(Scratch::below(&self.shared.scratch)),
            };
            Job::new(transfer, recorded, scratch, Arc::clone(&self.shared))
        });
    }

    /// Cancels the transfers of these volumes, and blocks until none has one of them open.
    pub(crate) fn release<'a>(&self, volumes: impl Iterator<Item = &'a Resource>) {
        self.jobs.release(volumes);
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
