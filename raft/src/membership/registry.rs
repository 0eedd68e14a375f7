//! The task that updates the member table from the Raft membership and persists the store ids and
//! the cluster id.

use std::io;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;

use crate::adapter::types::{Raft, Types};
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::network::Handshake;

pub(crate) struct MemberRegistry<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) members: Arc<Members>,
    pub(crate) handshake: Arc<Handshake>,
}

impl<M: Machine> MemberRegistry<M> {
    /// Follows membership changes until the core stops. Never returns.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let mut stored = self.log.store_ids();
        loop {
            let now = metrics.borrow_and_update().clone();
            self.members.update_from(now.membership_config.membership());
            self.members.set_committed(now.committed_membership_config.clone());
            let stores = self.members.store_ids();
            let written =
                if stores == stored { Ok(()) } else { self.log.set_store_ids(&stores).await };
            if let Err(error) = written.and(self.persist_cluster_id().await) {
                // No retry is needed: a log write error is fatal anyway.
                tracing::debug!(%error, "cannot store the members' store ids");
            }
            stored = stores;
            // On a follower, the metrics also change with each message from the leader.
            let is_changed = |next: &RaftServerMetrics<Types<M>>| {
                next.membership_config != now.membership_config
                    || next.committed_membership_config != now.committed_membership_config
            };
            tokio::select! {
                changed = metrics.wait_until(is_changed) => if changed.is_err() { break },
                () = self.members.changed() => {}
            }
        }
        std::future::pending().await
    }

    /// Persists the cluster id received from the leader that added this node.
    async fn persist_cluster_id(&self) -> io::Result<()> {
        let Some(mut identity) = self.log.identity() else { return Ok(()) };
        let cluster = self.handshake.cluster();
        if cluster.id.is_empty() || !identity.cluster_id.is_empty() {
            return Ok(());
        }
        (identity.cluster_id, identity.lineage) = (cluster.id, cluster.lineage);
        self.log.set_identity(identity).await
    }
}
