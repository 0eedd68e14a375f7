//! Finds and repairs damage in the files of a running node, with the state in memory as the source.
//!
//! A damaged snapshot is built again. A damaged entry that is applied is no longer needed once a
//! snapshot covers it, so it is purged. One that is not applied has no such replacement, and ends
//! the node. Transfers and replication report what they find, and a periodic scrub reads the rest.
//!
//! On a full disk, a large snapshot is also replaced once the state has become small.
//!
//! Three things are verified only at startup: the journal, the cached end of the log, and entries
//! that release 0.6.0 or earlier wrote, which have no checksum. A page on which either database
//! fails ends the node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use crate::adapter::env::Executor;
use crate::adapter::env::deferring::{FREE_BYTES, is_abandoned, is_out_of_space};
use crate::adapter::types::{LogId, Raft, Types};
use crate::apply::state_machine::StateMachine;
use crate::error::Damage;
use crate::log::damage::DamageRecord;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::node::Node;
use crate::snapshot::builder;
use crate::snapshot::store::SnapshotStore;

/// Delay before a repair is tried again, as on a full disk or in quarantine.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which a node checks whether a smaller snapshot would free a full disk.
const SHRINK_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Scrubber<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) state: StateMachine<M>,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) interval: Duration,
    pub(crate) heartbeat: Duration,
}

impl<M: Machine> Scrubber<M> {
    /// Never returns. The repairs run side by side, because the log's may wait for a snapshot.
    pub(crate) async fn run(self) {
        let (snapshots, logs) = (self.repair_snapshots(), self.repair_logs());
        tokio::join!(biased; self.scrub(), snapshots, logs, self.shrink_snapshots());
    }

    /// A full disk takes too few entries to trigger the snapshot that drops released data.
    async fn shrink_snapshots(&self) {
        loop {
            tokio::time::sleep(SHRINK_INTERVAL).await;
            if self.snapshots.length() > FREE_BYTES
                && !self.snapshots.damage.is_pending()
                && let Err(error) = self.shrink_snapshot().await
            {
                tracing::debug!(%error, "cannot shrink the snapshot; retrying");
            }
        }
    }

    async fn shrink_snapshot(&self) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let free = self.executor.run(move || snapshots.free_bytes_if_full()).await?;
        let Some(free) = free else { return Ok(()) };
        // The old snapshot stays until the new one is durable, so that must fit beside it. Encoding
        // stops at the first chunk that does not.
        let fits = move |_, state: &M::Snapshot| {
            M::chunks(state)
                .try_fold(free, |left, it| left.checked_sub(it.0.len() as u64))
                .is_some()
        };
        if self.state.read_in_background(fits).await? != Some(true) {
            return Ok(());
        }
        builder::build(&self.raft, &self.state, self.heartbeat).await.map_err(io::Error::other)?;
        let snapshots = self.snapshots.clone();
        self.executor.run(move || snapshots.compact()).await?
    }

    async fn scrub(&self) {
        loop {
            tokio::time::sleep(self.interval).await;
            // The stores record what they find, and other errors mean that they are closed.
            if self.snapshots.last().is_some() && !self.snapshots.damage.is_pending() {
                let snapshots = self.snapshots.clone();
                drop(self.executor.run(move || snapshots.scrub()).await);
            }
            if let Some(applied) = self.applied() {
                drop(self.log.scrub(applied).await);
            }
        }
    }

    async fn repair_snapshots(&self) {
        let damage = &self.snapshots.damage;
        loop {
            damage.pending().await;
            match self.state.repair_snapshot().await {
                Ok(()) => {}
                Err(error) if is_out_of_space(&error) || is_abandoned(&error) => {
                    tracing::debug!(%error, "no space to repair the snapshot; retrying");
                }
                Err(error) => drop(damage.stop(format!("it cannot be replaced: {error}"))),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn repair_logs(&self) {
        loop {
            self.log.damage().pending().await;
            if let Err(error) = self.repair_log().await {
                tracing::debug!(%error, "cannot repair the log; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn repair_log(&self) -> io::Result<()> {
        let mut metrics = self.raft.metrics();
        while let Some(index) = self.log.damaged_index() {
            // `apply` either has read a committed entry while it was intact, or ends the node.
            let committed = metrics.borrow_watched().local_committed;
            let mut applied = self.state.applied();
            applied.wait_for(|it| *it >= committed).await.map(drop).map_err(io::Error::other)?;
            if self.applied() < Some(index) {
                let reason = format!("entry {index} cannot be read, and is not applied yet");
                return Err(self.log.damage().stop(reason));
            }
            // Purge all that the snapshot covers, since damage seldom ends with one row.
            let built = builder::build(&self.raft, &self.state, self.heartbeat).await;
            let covered = built.map_err(io::Error::other)?.0;
            self.raft.trigger().purge_log(covered).await.map_err(io::Error::other)?;
            // A leader postpones the purge while followers read the entries. If it loses the lead
            // meanwhile, only the next snapshot lets openraft purge.
            let term = |id: Option<LogId>| id.map(|id| id.committed_leader_id().term);
            let before = term(metrics.borrow_watched().snapshot);
            let is_over = |now: &RaftMetrics<Types<M>>| {
                now.purged.is_some_and(|id| id.index >= covered) || term(now.last_applied) > before
            };
            while !is_over(&metrics.borrow_and_update()) {
                metrics.changed().await.map_err(io::Error::other)?;
            }
        }
        self.log.sync_purges().await?;
        if self.log.damaged_index().is_none() {
            self.log.damage().mark_repaired();
        }
        Ok(())
    }

    fn applied(&self) -> Option<u64> {
        self.state.applied().borrow().map(|id| id.index)
    }
}

impl<M: Machine> Node<M> {
    /// Returns the last damage that this process has found in each of its files.
    #[must_use]
    pub fn damage(&self) -> Vec<Damage> {
        let records = [self.inner.log.damage(), &self.inner.snapshots.damage];
        records.into_iter().filter_map(DamageRecord::last).collect()
    }
}
