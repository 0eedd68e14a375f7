//! Background maintenance: detects that the consensus core has died, and bounds the log by bytes,
//! since an entry may hold one call or a thousand.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio_util::sync::CancellationToken;

use crate::adapter::env::FatalHook;
use crate::adapter::types::{LogId, Raft, Types};
use crate::config::Limits;
use crate::error::FatalError;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::snapshot::store::SnapshotStore;

/// A purge keeps this multiple of the snapshot threshold. The surplus serves lagging followers.
const KEPT_FACTOR: u64 = 2;

pub(crate) struct Maintenance<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) limits: Limits,
    pub(crate) fatal: Arc<dyn FatalHook>,
    pub(crate) closing: CancellationToken,
}

impl<M: Machine> Maintenance<M> {
    /// Runs until the core stops, which is fatal unless the node is shutting down.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        // The applied index at the last snapshot request, to avoid duplicate requests.
        let mut requested_at = None;
        loop {
            let (running, snapshot, applied) = {
                let current = metrics.borrow_and_update();
                let index = |id: Option<LogId>| id.map(|id| id.index);
                (
                    current.running_state.clone(),
                    index(current.snapshot),
                    index(current.last_applied),
                )
            };
            if let Err(error) = running {
                return self.on_core_stopped(&error);
            }
            let compacted = self.compact(snapshot, applied, &mut requested_at).await;
            if let Err(error) = compacted {
                return self.on_core_stopped(&error);
            }
            if metrics.changed().await.is_err() {
                return self.on_core_stopped(&Fatal::Stopped);
            }
        }
    }

    /// Ends the process, which would otherwise look alive but serve nothing.
    fn on_core_stopped(&self, error: &Fatal<Types<M>>) {
        if !self.closing.is_cancelled() {
            self.fatal.fatal(&FatalError::Consensus(error.to_string()));
        }
    }

    /// Triggers a snapshot when enough bytes have accumulated, and purges old entries.
    async fn compact(
        &self,
        snapshot: Option<u64>,
        applied: Option<u64>,
        requested_at: &mut Option<u64>,
    ) -> Result<(), Fatal<Types<M>>> {
        let size_limit = self.limits.snapshot_log_bytes.max(self.snapshots.length());
        // The first snapshot after a start ignores the previous snapshot's size. The state may have
        // shrunk, and a node that restarts often would replay the same long log each time.
        let threshold =
            if requested_at.is_some() { size_limit } else { self.limits.snapshot_log_bytes };
        // Count from the last request too, since it may be declined while a peer downloads the
        // snapshot.
        if applied > snapshot && self.log.bytes_after(snapshot.max(*requested_at)) > threshold {
            *requested_at = applied;
            self.raft.trigger().snapshot().await?;
        }
        // Purge in small steps, because a restart reads the whole log.
        let kept = size_limit * KEPT_FACTOR;
        if self.log.bytes_after(None) > kept + kept / 8
            && let (Some(purge_index), Some(snapshot)) = (self.log.purge_index_for(kept), snapshot)
        {
            self.raft.trigger().purge_log(purge_index.min(snapshot)).await?;
        }
        Ok(())
    }
}
