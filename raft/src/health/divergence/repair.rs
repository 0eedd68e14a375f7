//! The way back of a member whose state differs: it takes the leader's snapshot, puts it in the
//! place of its own state, and goes on with its log, which is as good as ever.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::apply::state_machine::StateMachine;
use crate::leadership::Leadership;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::network::Dialer;
use crate::snapshot::download::Partial;

pub(crate) struct Repair<M: Machine> {
    pub(crate) state: StateMachine<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) partial: Arc<Partial>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Time between two attempts.
    pub(crate) pause: Duration,
}

impl<M: Machine> Repair<M> {
    /// Never returns.
    pub(crate) async fn run(mut self) {
        let mut quarantine = self.state.quarantine().changes();
        loop {
            let begun = quarantine.wait_for(Option::is_some).await.is_ok();
            if !begun {
                return std::future::pending().await;
            }
            if let Err(error) = self.attempt().await {
                tracing::debug!(%error, "the state was not rebuilt");
                tokio::time::sleep(self.pause).await;
            }
        }
    }

    async fn attempt(&mut self) -> io::Result<()> {
        let Leadership::Following { leader, .. } = *self.leadership.borrow() else {
            return Err(io::Error::other("nobody leads"));
        };
        let at_least = self.state.covers().last.map_or(0, |last| last.index);
        let received = self.dialer.fetch_snapshot(leader.0, at_least, &self.partial).await?;
        if received.image.head.covers.last.map_or(0, |last| last.index) < at_least {
            return Err(io::Error::other("the leader's snapshot is too old"));
        }
        let rebuilt = self.state.rebuild(received.image.clone(), &mut self.log).await;
        received.forget();
        rebuilt
    }
}
