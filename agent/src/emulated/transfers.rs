//! The transfers of an emulated agent. Its machine decides when a copy is done.

use std::time::Duration;

use tokio::time::Instant;

use resources::cluster::transfer::{Transfer, TransferReport, TransferStatus};

/// Time between attempts, and between reports.
const INTERVAL: Duration = Duration::from_millis(200);

/// The assigned passes, each with its status.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    assigned: Vec<(Transfer, TransferStatus)>,
    due_at: Option<Instant>,
}

impl Transfers {
    /// Replaces the transfers. One that was assigned before keeps its status.
    pub(super) fn assign(&mut self, transfers: Vec<Transfer>) {
        let previous = std::mem::take(&mut self.assigned);
        for transfer in transfers {
            let known = previous.iter().find(|(known, _)| *known == transfer);
            let status = known.map_or(TransferStatus::Running, |(_, status)| status.clone());
            self.assigned.push((transfer, status));
        }
        self.due_at = (!self.assigned.is_empty()).then(|| Instant::now() + INTERVAL);
    }

    /// Returns the time of the next call to `poll`.
    pub(super) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Continues the unfinished copies to this agent with `copy`, and returns the reports that are
    /// due.
    pub(super) fn poll(
        &mut self,
        copy: impl Fn(&Transfer) -> TransferStatus,
    ) -> Vec<TransferReport> {
        if self.due_at.is_none_or(|due_at| due_at > Instant::now()) {
            return Vec::new();
        }
        self.due_at = Some(Instant::now() + INTERVAL);
        let reports = self.assigned.iter_mut().map(|(transfer, status)| {
            let is_open = matches!(status, TransferStatus::Running | TransferStatus::Retrying(_));
            if is_open && transfer.source.is_some() {
                *status = copy(transfer);
            }
            let (move_id, pass) = (transfer.move_id, transfer.pass);
            TransferReport { move_id, pass, bytes: 0, status: status.clone() }
        });
        reports.collect()
    }
}
