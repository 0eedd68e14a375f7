//! Releases the callers of a stalled event loop. Such a loop publishes no change of leadership and
//! closes no stream, so clients would stay with a master that no longer leads.

use raft::{Leadership as NodeLeadership, Stage};
use tokio::time::sleep;

use super::Handle;
use crate::leader::runtime::event_loop::TICK;
use crate::leader::types::view::Leadership;

/// The loop needs the state's lock, so it also stops with `apply`.
const STAGES: [Stage; 2] = [Stage::Loop, Stage::Apply];

impl Handle {
    /// Returns whether the event loop, and probably its whole thread, has stopped running.
    #[must_use]
    pub fn is_loop_stalled(&self) -> bool {
        STAGES.into_iter().any(|stage| self.node().progress().is_stalled(stage))
    }

    pub(super) async fn loop_stalled(&self) {
        while !self.is_loop_stalled() {
            sleep(TICK).await;
        }
    }

    /// Completes once the loop is too late to report a call's timeout itself. Every call waits for
    /// this, so it checks seldom.
    pub(super) async fn loop_stuck(&self) {
        loop {
            sleep(TICK * 10).await;
            if self.node().progress().stuck(&STAGES).is_some() {
                return;
            }
        }
    }

    /// Completes when a term of this master ends during a stall. Its streams are then dead.
    pub async fn abandoned(&self) {
        self.shared.abandoned.notified().await;
    }

    /// Publishes the leadership during stalls. It must run on another thread than the loop.
    pub async fn watch_loop(self) {
        let mut raft = self.node().leadership();
        loop {
            self.loop_stalled().await;
            let Some(sender) = self.shared.leadership_sender.upgrade() else { return };
            let mut has_ended = false;
            // Read inside the channel's lock, or this could overwrite a later value of the loop.
            sender.send_if_modified(|known| {
                let node = *raft.borrow_and_update();
                let current = match node {
                    NodeLeadership::Leading { term } if *known == Leadership::Leading { term } => {
                        return false;
                    }
                    NodeLeadership::Following { leader: master_id, term } => {
                        let advertise = self.node().peer_advertise(master_id);
                        advertise.map(|advertise| Leadership::Following {
                            master_id,
                            term,
                            advertise,
                        })
                    }
                    NodeLeadership::Leading { .. } | NodeLeadership::Unknown { .. } => None,
                };
                let previous = std::mem::replace(known, current.unwrap_or(Leadership::Unknown));
                has_ended = matches!(previous, Leadership::Leading { .. });
                previous != *known
            });
            drop(sender);
            if has_ended || self.node().progress().stuck(&STAGES).is_some() {
                self.shared.backlog.clear();
            }
            // The pause lets the dropped calls respond before their connections close.
            sleep(TICK).await;
            if has_ended {
                self.shared.abandoned.notify_waiters();
            }
        }
    }
}
