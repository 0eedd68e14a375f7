//! The transfers and the backup work of an emulated agent. Its machine decides when each is done.

use std::time::Duration;

use tokio::time::Instant;

use agent_protocol::backup::{BackupReport, BackupWork, WorkStatus};
use agent_protocol::transfer::{Transfer, TransferReport, TransferStatus};

/// Time between attempts, and between reports.
const INTERVAL: Duration = Duration::from_millis(200);

pub(super) type Transfers = Passes<Transfer, TransferStatus>;
pub(super) type Backups = Passes<BackupWork, WorkStatus>;

/// The assigned passes, each with its status.
#[derive(Debug)]
pub(super) struct Passes<P, S> {
    assigned: Vec<(P, S)>,
    first_status: S,
    due_at: Option<Instant>,
}

impl<P: PartialEq, S: Clone> Passes<P, S> {
    pub(super) const fn new(first_status: S) -> Self {
        Self { assigned: Vec::new(), first_status, due_at: None }
    }

    /// Replaces the passes. One that was assigned before keeps its status.
    pub(super) fn assign(&mut self, passes: Vec<P>) {
        let previous = std::mem::take(&mut self.assigned);
        for pass in passes {
            let known = previous.iter().find(|(known, _)| *known == pass);
            let status = known.map_or(&self.first_status, |(_, status)| status).clone();
            self.assigned.push((pass, status));
        }
        self.due_at = (!self.assigned.is_empty()).then(|| Instant::now() + INTERVAL);
    }

    /// Returns the time of the next call to `poll`.
    pub(super) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    fn due(&mut self) -> &mut [(P, S)] {
        if self.due_at.is_none_or(|due_at| due_at > Instant::now()) {
            return &mut [];
        }
        self.due_at = Some(Instant::now() + INTERVAL);
        &mut self.assigned
    }
}

impl Transfers {
    /// Continues the unfinished copies to this agent with `copy`, and returns the reports that are
    /// due.
    pub(super) fn poll(
        &mut self,
        copy: impl Fn(&Transfer) -> TransferStatus,
    ) -> Vec<TransferReport> {
        let reports = self.due().iter_mut().map(|(transfer, status)| {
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

impl Backups {
    /// Continues the unfinished work with `run`, and returns the reports that are due.
    pub(super) fn poll(&mut self, run: impl Fn(&BackupWork) -> WorkStatus) -> Vec<BackupReport> {
        let reports = self.due().iter_mut().map(|(work, status)| {
            if *status == WorkStatus::Running {
                *status = run(work);
            }
            let (job, pass) = (work.job, work.pass);
            BackupReport {
                job,
                pass,
                bytes: 0,
                total_bytes: 0,
                status: status.clone(),
                found_damage: false,
                is_queued: false,
            }
        });
        reports.collect()
    }
}
