//! The snapshots of backups. A listed backup exists and has the newest data as of its capture,
//! and an instance switches only to a directory that was filled from the chosen backup.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::backup::{
    BackupWork, Capture, FoundRepository, Method, NamedVolumes, Snapshot, WorkKind, WorkStatus,
};
use master::state::State;
use master::state::jobs::backups::{Job, JobKind, JobPhase, Purpose};
use master::state::services::Service;
use resources::types::time::Timestamp;

use super::copies::EMPTY;
use super::{Routine, SERVICE};
use crate::checks::Violation;
use crate::checks::moves::{Directory, machine_number};
use crate::nodes::master::wall_time;

/// A snapshot in a repository.
#[derive(Debug)]
struct Stored {
    path: String,
    snapshot: Snapshot,
    capture: Capture,
    version: u64,
    /// Whether its directory had been replaced at the capture.
    is_stale: bool,
    was_scanned: bool,
    /// Whether the masters have ever listed it.
    was_listed: bool,
}

/// The contents of all repositories.
#[derive(Debug, Default)]
pub(super) struct Repositories {
    /// By id. Later snapshots have higher ids.
    snapshots: BTreeMap<u64, Stored>,
    stored_count: u64,
    /// The snapshots that were removed only because another attempt of their job was.
    removed_attempts: BTreeSet<String>,
    /// The snapshot that each version of a directory was filled from.
    pub(super) origins: BTreeMap<u64, String>,
    /// The jobs that were seen to end. Restored masters reuse ids, so each has its start too.
    ended: BTreeSet<(u64, Timestamp)>,
    /// The instances that have had a backup.
    backed_up: BTreeSet<u32>,
    /// For each instance, the oldest snapshot that its advised recovery may use.
    pub(super) expected: BTreeMap<u64, u64>,
}

impl Repositories {
    fn find(&mut self, path: &str, id: &str) -> Option<&mut Stored> {
        self.snapshots.get_mut(&id.parse().unwrap()).filter(|it| it.path == path)
    }

    /// Removes snapshots together with the other attempts of their jobs, as an agent does.
    fn forget(&mut self, path: &str, ids: &[String]) {
        let named = ids.iter().filter_map(|id| Some(self.find(path, id)?.capture.token.clone()));
        let tokens: Vec<String> = named.collect();
        let removed = self
            .snapshots
            .extract_if(.., |_, it| it.path == path && tokens.contains(&it.capture.token));
        let removed = removed.map(|(_, it)| it.snapshot.id);
        self.removed_attempts.extend(removed.filter(|id| !ids.contains(id)));
    }

    /// Returns whether the masters must not list a snapshot. They discard a pass that a switch has
    /// overtaken, but a scan cannot recognize one. It must then not hide a backup of newer data.
    fn is_misleading(&self, id: u64) -> bool {
        self.snapshots.get(&id).is_some_and(|own| {
            let mut earlier = self.snapshots.range(..id).map(|(_, it)| it);
            let is_newer = |it: &Stored| {
                it.capture.instance == own.capture.instance && it.version > own.version
            };
            own.is_stale && (!own.was_scanned || earlier.any(is_newer))
        })
    }

    /// Lists the last attempt of each job.
    fn scan(&mut self) -> Vec<FoundRepository> {
        self.snapshots.values_mut().for_each(|it| it.was_scanned = true);
        let (all, mut jobs) = (self.snapshots.values().rev(), BTreeSet::new());
        let last: Vec<_> = all.filter(|&it| jobs.insert((&it.path, &it.capture.token))).collect();
        let mut found: BTreeMap<&String, FoundRepository> = BTreeMap::new();
        for Stored { path, snapshot, capture, .. } in last.into_iter().rev() {
            let mut snapshots = found.remove(path).map(|it| it.snapshots).unwrap_or_default();
            snapshots.push(snapshot.clone());
            let Capture { instance, manifest, .. } = capture.clone();
            found.insert(
                path,
                FoundRepository { path: path.clone(), instance, manifest, snapshots },
            );
        }
        found.into_values().collect()
    }
}

pub(super) fn new_snapshot(id: u64, capture: &Capture) -> Snapshot {
    let now = wall_time(0).since(Timestamp::default());
    Snapshot {
        id: id.to_string(),
        captured_at_ms: u64::try_from(now.as_millis()).unwrap(),
        method: Method::Copy,
        pause_ms: 0,
        bytes: 0,
        added_bytes: 0,
        origin: capture.origin.clone(),
    }
}

pub(super) fn directory(machine: u64, volumes: &NamedVolumes) -> Directory {
    (machine, format!("services/{}", volumes["data"]))
}

impl Routine {
    /// Does an agent's work at once.
    pub(crate) fn work(&mut self, machine: u64, work: &BackupWork) -> WorkStatus {
        let (repositories, path) = (&mut self.repositories, &work.repository.path);
        match &work.kind {
            WorkKind::Backup(Capture { volumes, .. }) | WorkKind::Restore { volumes, .. }
                if !self.copies.exists(&directory(machine, volumes)) =>
            {
                return WorkStatus::Failed("no such volume".to_owned());
            }
            WorkKind::Backup(capture) => {
                repositories.stored_count += 1;
                let (id, source) =
                    (repositories.stored_count, directory(machine, &capture.volumes));
                let snapshot = new_snapshot(id, capture);
                let stored = Stored {
                    path: path.clone(),
                    snapshot: snapshot.clone(),
                    capture: capture.clone(),
                    version: self.copies.version(&source),
                    is_stale: !self.copies.is_permitted(&source),
                    was_scanned: false,
                    was_listed: false,
                };
                repositories.snapshots.insert(id, stored);
                return WorkStatus::Stored(snapshot);
            }
            WorkKind::Forget { snapshots: ids } => {
                repositories.forget(path, ids);
                self.coverage.count("removals of backups");
            }
            WorkKind::Verify { snapshot, .. } | WorkKind::Restore { snapshot, .. } => {
                let Some(stored) = repositories.find(path, snapshot) else {
                    return WorkStatus::Failed("no such snapshot".to_owned());
                };
                if let WorkKind::Restore { volumes, .. } = &work.kind {
                    let version = self.copies.derive(&directory(machine, volumes), stored.version);
                    repositories.origins.insert(version, snapshot.clone());
                }
            }
            WorkKind::Scan => return WorkStatus::Scanned(repositories.scan()),
            WorkKind::Probe(_) | WorkKind::Rekey { .. } => {}
        }
        WorkStatus::Done
    }

    /// Returns the id and version of the last backup of the data that an instance has now.
    pub(super) fn newest_backup(&mut self, index: u64) -> Option<(u64, u64)> {
        let newest = self.copies.history(index).newest;
        self.copies.lineage(newest).filter(|it| *it != EMPTY).find_map(|version| {
            let mut all = self.repositories.snapshots.iter();
            all.rfind(|(_, it)| it.was_listed && it.version == version).map(|it| (*it.0, version))
        })
    }

    /// Checks a new state. No agent has learned of it yet.
    pub(super) fn check_backups(&mut self, state: &State) -> Result<(), Violation> {
        for job in state.jobs().filter(|job| !job.is_running()) {
            if self.repositories.ended.insert((job.id.0, job.started_at)) {
                self.coverage.count(&format!("{} jobs {}", job.kind.name(), job.phase.name()));
                if job.phase == JobPhase::Finished {
                    self.record_finished(state, job)?;
                } else if job.kind.switches() {
                    self.repositories.expected.remove(&job.index.into());
                }
            }
        }
        for index in self.copies.indexes() {
            let is_untried = |it: &Service| it.has_untried_copy(index.try_into().unwrap());
            self.copies.history(index).is_untried = state.service(SERVICE).is_some_and(is_untried);
        }
        // Restored masters list removed backups, and lack newer ones.
        let is_current = !self.copies.are_masters_restored;
        let used = state.running_jobs().filter_map(|job| job.backup.as_ref());
        for backup in state.catalogs().flat_map(|it| it.backups()).chain(used) {
            let id = &backup.snapshot.id;
            if self.repositories.is_misleading(id.parse().unwrap()) {
                return Err(format!("backup {} has stale data", backup.id));
            }
            let must_exist = is_current || self.repositories.removed_attempts.contains(id);
            match self.repositories.find(&backup.repository.path, id) {
                None if must_exist => return Err(format!("backup {} was removed", backup.id)),
                Some(it) => it.was_listed = true,
                None => {}
            }
            self.repositories.backed_up.insert(backup.index);
        }
        let mut emptied =
            state.catalogs().filter(|it| is_current && it.choose(Purpose::Latest).is_none());
        let emptied = emptied.find(|it| self.repositories.backed_up.contains(&it.index));
        emptied.map_or(Ok(()), |it| Err(format!("instance {} lost its last backup", it.index)))
    }

    fn record_finished(&mut self, state: &State, job: &Job) -> Result<(), Violation> {
        let index = u64::from(job.index);
        if job.kind == JobKind::KeepRecovered {
            // A copy on another agent has other writes, and awaits a choice of its own.
            let role = state.service(SERVICE).map(|it| it.definition.role.clone());
            let all = role.iter().flat_map(|it| state.superseded_volumes(it, SERVICE, job.index));
            let others = all.filter(|(_, agent, _)| agent.checkpoint_id != job.agent);
            let machines = Vec::from_iter(others.map(|it| machine_number(&it.1.info.hostname)));
            let left = self.copies.undecided().filter(|it| machines.contains(&it.0));
            let left = Vec::from_iter(left.map(|it| self.copies.version(it)));
            self.copies.history(index).superseded.retain(|it| left.contains(it));
        }
        if !job.kind.switches() {
            return Ok(());
        }
        let machine = machine_number(&state.agent_by_checkpoint(&job.agent).unwrap().info.hostname);
        let version = self.copies.version(&directory(machine, &job.volumes));
        let is_right = match &job.backup {
            Some(backup) => self.repositories.origins.get(&version) == Some(&backup.snapshot.id),
            None if self.copies.are_masters_restored => {
                self.copies.history(index).diverged.contains(&version)
            }
            None => self.copies.history(index).return_to(version),
        };
        let expected = self.repositories.expected.remove(&index);
        if let Some((backup, newest)) = job.backup.as_ref().zip(expected)
            && backup.snapshot.id.parse::<u64>().unwrap() < newest
        {
            return Err(format!("{job}, but snapshot {newest} is newer than its backup"));
        }
        self.copies.switch(index, version, job.kind == JobKind::Recover || expected.is_some());
        if is_right { Ok(()) } else { Err(format!("{job}, but its volume has other data")) }
    }
}
