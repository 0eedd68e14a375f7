//! Completes a membership change that a caller or a former leader abandoned. A joint configuration
//! needs a quorum of both voter sets, so staying in one reduces availability.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Mutex;

use crate::adapter::types::Raft;
use crate::machine::Machine;

const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct JointConfigFinisher<M: Machine> {
    pub(crate) raft: Raft<M>,
    /// Serializes membership changes.
    pub(crate) membership_lock: Arc<Mutex<()>>,
}

impl<M: Machine> JointConfigFinisher<M> {
    /// Watches for a joint configuration while this node leads. Never returns.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let is_joint = {
                let now = metrics.borrow_and_update();
                let sets = now.membership_config.membership().get_joint_config().len();
                now.state.is_leader() && sets > 1
            };
            if is_joint {
                self.finish().await;
                tokio::time::sleep(RETRY_DELAY).await;
            } else if metrics.changed().await.is_err() {
                break;
            }
        }
        std::future::pending().await
    }

    /// Waits for any running change, then moves to the new voter set if the configuration is still
    /// joint.
    async fn finish(&self) {
        let _guard = self.membership_lock.lock().await;
        let sets = {
            let metrics = self.raft.server_metrics();
            let now = metrics.borrow_watched();
            now.membership_config.membership().get_joint_config().len()
        };
        if sets < 2 {
            return;
        }
        tracing::info!("finishing an interrupted membership change");
        let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        if let Err(error) = self.raft.change_membership(no_change, false).await {
            // The joint entry or this term's first entry is uncommitted, or leadership was lost.
            tracing::debug!(%error, "cannot finish the membership change yet");
        }
    }
}
