//! The snapshots of backups. A listed backup exists and has the newest data as of its capture,
//! and an instance switches only to a directory that was filled from the chosen backup.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::backup::{BackupWork, Method, NamedVolumes, Snapshot, WorkKind, WorkStatus};
use master::state::State;
use master::state::jobs::backups::{Job, JobKind, JobPhase};
use resources::types::time::Timestamp;

use super::Routine;
use crate::checks::Violation;
use crate::checks::moves::{Directory, machine_number};

/// The contents of all repositories.
#[derive(Debug, Default)]
pub(super) struct Repositories {
    /// Whether each snapshot has captured the newest data, by its repository's path and its id.
    snapshots: BTreeMap<(String, String), bool>,
    stored_count: u64,
    /// The snapshot that each version of a directory was filled from.
    origins: BTreeMap<u64, String>,
    /// The jobs that were seen to end. Restored masters reuse ids, so each has its start too.
    ended: BTreeSet<(u64, Timestamp)>,
    /// The instances that have had a backup.
    backed_up: BTreeSet<u32>,
}

fn directory(machine: u64, volumes: &NamedVolumes) -> Directory {
    (machine, format!("services/{}", volumes["data"]))
}

impl Routine {
    /// Does an agent's work at once.
    pub(crate) fn work(&mut self, machine: u64, work: &BackupWork) -> WorkStatus {
        let Repositories { snapshots, stored_count, origins, .. } = &mut self.repositories;
        let key = |id: &String| (work.repository.path.clone(), id.clone());
        match &work.kind {
            WorkKind::Backup(capture) => {
                *stored_count += 1;
                let (id, method) = (stored_count.to_string(), Method::Copy);
                snapshots
                    .insert(key(&id), self.copies.is_newest(&directory(machine, &capture.volumes)));
                let snapshot = Snapshot {
                    id,
                    captured_at_ms: 0,
                    method,
                    pause_ms: 0,
                    bytes: 0,
                    added_bytes: 0,
                };
                return WorkStatus::Stored(snapshot);
            }
            WorkKind::Forget { snapshots: ids } => {
                ids.iter().for_each(|id| _ = snapshots.remove(&key(id)));
                self.coverage.count("removals of backups");
            }
            WorkKind::Verify { snapshot } | WorkKind::Restore { snapshot, .. }
                if !snapshots.contains_key(&key(snapshot)) =>
            {
                return WorkStatus::Failed("no such snapshot".to_owned());
            }
            WorkKind::Restore { snapshot, volumes, .. } => {
                // No number of starts leads from one of these versions to the next.
                let version = (origins.len() as u64 + 1) << 32;
                origins.insert(version, snapshot.clone());
                self.copies.fill(&directory(machine, volumes), version);
            }
            WorkKind::Verify { .. } | WorkKind::Scan => {}
        }
        WorkStatus::Done
    }

    /// Checks a new state. No agent has learned of it yet.
    pub(super) fn check_backups(&mut self, state: &State) -> Result<(), Violation> {
        for job in state.jobs().filter(|job| !job.is_running()) {
            if self.repositories.ended.insert((job.id.0, job.started_at)) {
                self.coverage.count(&format!("{} jobs {}", job.kind.name(), job.phase.name()));
                if job.phase == JobPhase::Finished {
                    self.record_finished(state, job)?;
                }
            }
        }
        let Repositories { snapshots, backed_up, .. } = &mut self.repositories;
        // Restored masters list removed backups, and lack newer ones.
        let is_current = !self.copies.are_masters_restored;
        let used = state.running_jobs().filter_map(|job| job.backup.as_ref());
        for backup in state.catalogs().flat_map(|it| it.backups()).chain(used) {
            match snapshots.get(&(backup.repository.path.clone(), backup.snapshot.id.clone())) {
                Some(false) => return Err(format!("backup {} has stale data", backup.id)),
                None if is_current => return Err(format!("backup {} was removed", backup.id)),
                Some(true) | None => _ = backed_up.insert(backup.index),
            }
        }
        let mut emptied = state.catalogs().filter(|it| is_current && it.newest().is_none());
        let emptied = emptied.find(|it| backed_up.contains(&it.index));
        emptied.map_or(Ok(()), |it| Err(format!("instance {} lost its last backup", it.index)))
    }

    fn record_finished(&mut self, state: &State, job: &Job) -> Result<(), Violation> {
        let index = u64::from(job.index);
        if job.kind == JobKind::KeepRecovered {
            self.copies.superseded.remove(&index);
        }
        if !job.kind.switches() {
            return Ok(());
        }
        let machine = machine_number(&state.agent_by_checkpoint(&job.agent).unwrap().info.hostname);
        let version = self.copies.version(&directory(machine, &job.volumes));
        let is_right = match &job.backup {
            Some(backup) => self.repositories.origins.get(&version) == Some(&backup.snapshot.id),
            None => self.copies.superseded.get_mut(&index).and_then(Vec::pop) == Some(version),
        };
        self.copies.switch(index, version, job.kind == JobKind::Recover);
        if is_right { Ok(()) } else { Err(format!("{job}, but its volume has other data")) }
    }
}
