//! The database's backups. A healthy, proven one may be removed only for a later one that is as
//! good, and never for one of the empty volume that has replaced its own.

use std::collections::BTreeMap;

use agent_protocol::backup::{BackupWork, Capture, Health, WorkKind, WorkStatus};
use master::state::State;
use master::state::services::Service;
use master::state::services::cycle::StartReason;

use super::{Data, Database};
use crate::checks::Violation;
use crate::routine::repositories::{directory, new_snapshot};
use crate::routine::{SERVICE, index_of};

#[derive(Debug)]
struct Stored {
    /// The instance's index, and the number of times that it had started empty.
    source: (u64, u64),
    machine: u64,
    position: u64,
    /// Whether the member was ready when the job began, and when it captured the data.
    was_ready: [bool; 2],
    is_readable: bool,
    /// Whether another machine has read it.
    is_proven: bool,
    /// Whether it is healthy, and its proof reached the masters before its volume was given up.
    must_survive: bool,
}

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// By id. Later snapshots have higher ids.
    stored: BTreeMap<u64, Stored>,
    count: u64,
    /// The last id before the database went back to its backups.
    restored_at: u64,
    empty_starts: BTreeMap<u64, u64>,
    /// A machine that lacks the mount of the target, so that no other can read its backups.
    pub(super) unmounted: Option<u64>,
}

impl Snapshots {
    pub(super) fn has_any(&self, index: u64) -> bool {
        self.stored.values().any(|it| it.source.0 == index)
    }

    pub(super) fn record_empty_start(&mut self, index: u64) {
        *self.empty_starts.entry(index).or_default() += 1;
    }

    pub(super) const fn record_restore(&mut self) {
        self.restored_at = self.count;
    }

    /// Moves the backups from below a missing mount to the target.
    pub(super) fn mount(&mut self) {
        self.unmounted = None;
        self.stored.values_mut().for_each(|it| it.is_readable = true);
    }

    pub(super) fn record_proofs(&mut self, state: &State, service: &Service) {
        let proven = state.catalogs().flat_map(|it| it.backups()).filter(|it| {
            it.proven_at().is_some() && service.start_reason(it.index) != StartReason::Replace
        });
        for backup in proven {
            if let Some(it) = self.stored.get_mut(&backup.snapshot.id.parse().unwrap()) {
                let is_current = self.empty_starts.get(&it.source.0) == Some(&it.source.1);
                it.must_survive |= is_current && it.is_proven && it.was_ready == [true; 2];
            }
        }
    }

    fn forget(&mut self, ids: &[String]) -> Result<(), Violation> {
        let removed = self.stored.extract_if(.., |id, _| ids.contains(&id.to_string()));
        for (id, old) in removed.filter(|it| it.1.must_survive).collect::<Vec<_>>() {
            // After a restore, an earlier backup may be the one that the data descends from.
            let first = if id <= self.restored_at { 0 } else { id };
            let is_as_good = |it: &Stored| {
                it.source == old.source && it.is_proven && it.was_ready.contains(&true)
            };
            if !self.stored.range(first..).any(|it| is_as_good(it.1)) {
                let instance = format!("{SERVICE}-{}", old.source.0);
                return Err(format!(
                    "{instance} lost its last healthy, proven backup, snapshot {id}"
                ));
            }
        }
        Ok(())
    }
}

impl Database {
    /// Does an agent's work at once.
    pub(crate) fn work(
        &mut self,
        machine: u64,
        work: &BackupWork,
    ) -> Result<WorkStatus, Violation> {
        match &work.kind {
            WorkKind::Backup(capture) => return Ok(self.capture(machine, capture)),
            WorkKind::Forget { snapshots } => {
                self.events.push("removals of backups");
                self.snapshots.forget(snapshots)?;
            }
            WorkKind::Verify { snapshot, .. } | WorkKind::Restore { snapshot, .. } => {
                let found = self.snapshots.stored.get_mut(&snapshot.parse().unwrap());
                let Some(it) = found.filter(|it| it.is_readable || it.machine == machine) else {
                    self.events.push("unreadable backups");
                    return Ok(WorkStatus::Failed("no such snapshot".to_owned()));
                };
                it.is_proven |= it.machine != machine;
                if let WorkKind::Restore { volumes, .. } = &work.kind {
                    let data =
                        Data { cluster: self.cluster + 1, voter: None, position: it.position };
                    self.put(&directory(machine, volumes), Some(data))?;
                }
            }
            WorkKind::Probe(_) => {}
            WorkKind::Scan | WorkKind::Rekey { .. } => {
                return Err(format!("nothing in this scenario calls for {work}"));
            }
        }
        Ok(WorkStatus::Done)
    }

    fn capture(&mut self, machine: u64, capture: &Capture) -> WorkStatus {
        let (source, index) = (directory(machine, &capture.volumes), index_of(&capture.instance));
        let mut ready = self.processes.values().filter(|it| it.ready_since.is_some());
        let was_ready = [
            capture.origin.as_ref().is_some_and(|it| it.health == Health::Healthy),
            ready.any(|it| it.directory == source),
        ];
        self.events.extend((was_ready == [false; 2]).then_some("backups of unhealthy members"));
        let stored = Stored {
            source: (index, self.snapshots.empty_starts.get(&index).copied().unwrap_or(0)),
            machine,
            position: self.data(&source).position,
            was_ready,
            is_readable: self.snapshots.unmounted != Some(machine),
            is_proven: false,
            must_survive: false,
        };
        self.snapshots.count += 1;
        self.snapshots.stored.insert(self.snapshots.count, stored);
        WorkStatus::Stored(new_snapshot(self.snapshots.count, capture))
    }
}
