//! Repairs a quarantined member: downloads the leader's snapshot, replaces the local state with it
//! and replays the local log, which divergence does not affect.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::apply::state_machine::StateMachine;
use crate::leadership::Leadership;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::network::Dialer;
use crate::snapshot::download::SnapshotDownload;

pub(crate) struct Repair<M: Machine> {
    pub(crate) state: StateMachine<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) download: Arc<SnapshotDownload>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Delay between attempts.
    pub(crate) retry_delay: Duration,
}

impl<M: Machine> Repair<M> {
    /// Rebuilds the state whenever it is quarantined. Never returns.
    pub(crate) async fn run(mut self) {
        let mut quarantine = self.state.quarantine().subscribe();
        loop {
            let is_quarantined = quarantine.wait_for(Option::is_some).await.is_ok();
            if !is_quarantined {
                return std::future::pending().await;
            }
            if let Err(error) = self.attempt().await {
                tracing::debug!(%error, "cannot rebuild the state; retrying");
                tokio::time::sleep(self.retry_delay).await;
            }
        }
    }

    async fn attempt(&mut self) -> io::Result<()> {
        let Leadership::Following { leader, .. } = *self.leadership.borrow() else {
            return Err(io::Error::other("no leader is known"));
        };
        let min_index = self.state.summary().index.0;
        let received = self.dialer.fetch_snapshot(leader.0, min_index, &self.download).await?;
        if received.handle.head.position.last.map_or(0, |last| last.index) < min_index {
            return Err(io::Error::other("the leader's snapshot is too old"));
        }
        let rebuilt = self.state.rebuild(received.handle.clone(), &mut self.log).await;
        received.discard().await;
        rebuilt
    }
}
