//! What a node does for itself in the background: notices that its consensus core has died, and
//! bounds the log by bytes, since an entry may hold one call or a thousand.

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

/// How many times as long as it must be for the next snapshot the log may get: the rest of it
/// serves followers that are a little late.
const KEPT: u64 = 4;

pub(crate) struct Upkeep<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) limits: Limits,
    pub(crate) fatal: Arc<dyn FatalHook>,
    pub(crate) closing: CancellationToken,
}

impl<M: Machine> Upkeep<M> {
    /// Runs until its core has ended, which is fatal unless the node closes.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        // Applied position when a snapshot was last asked for, so that it is asked for once.
        let mut asked = None;
        loop {
            let (running, snapshot, applied) = {
                let now = metrics.borrow_and_update();
                let index = |id: Option<LogId>| id.map(|id| id.index);
                (now.running_state.clone(), index(now.snapshot), index(now.last_applied))
            };
            if let Err(error) = running {
                return self.ended(&error);
            }
            let shrunk = self.shrink(snapshot, applied, &mut asked).await;
            if let Err(error) = shrunk {
                return self.ended(&error);
            }
            if metrics.changed().await.is_err() {
                return self.ended(&Fatal::Stopped);
            }
        }
    }

    /// A dead core in a living process would answer nobody and be missed by nobody.
    fn ended(&self, error: &Fatal<Types<M>>) {
        if !self.closing.is_cancelled() {
            self.fatal.fatal(&FatalError::Consensus(error.to_string()));
        }
    }

    /// Asks for a snapshot when one is due by bytes, and lets go of what is too old.
    async fn shrink(
        &self,
        snapshot: Option<u64>,
        applied: Option<u64>,
        asked: &mut Option<u64>,
    ) -> Result<(), Fatal<Types<M>>> {
        let due = self.limits.snapshot_log_bytes.max(self.snapshots.length());
        // The first one of a life does not wait for as much as the last one has: the state may have
        // shrunk since, and whoever is started often would apply the same long log each time.
        let behind_max = if asked.is_some() { due } else { self.limits.snapshot_log_bytes };
        // One that was asked for may be refused while a peer reads the last one.
        if applied > snapshot && self.log.bytes_behind(snapshot.max(*asked)) > behind_max {
            *asked = applied;
            self.raft.trigger().snapshot().await?;
        }
        if self.log.bytes_behind(None) > due * KEPT
            && let (Some(surplus), Some(snapshot)) =
                (self.log.index_leaving(due * KEPT / 2), snapshot)
        {
            self.raft.trigger().purge_log(surplus.min(snapshot)).await?;
        }
        Ok(())
    }
}
