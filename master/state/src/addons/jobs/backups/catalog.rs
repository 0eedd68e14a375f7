//! The catalogs: the complete backups of each instance. They outlive their services, and only a
//! backup that is listed here is ever restored or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::backup::{Repository, Round, Snapshot};
use agent_protocol::transfer::JobId;
use resources::containers::persistent::PersistentMap;
use resources::types::id::{CheckpointId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Job, ProbeResult, Proof, Purpose};
use crate::State;
use crate::addons::services::definition::{BackupPolicy, Definition};
use crate::command::backup::{JobError, Listing};
use crate::command::level;

/// Listed backups of one instance. Older ones stay in their repository.
const INSTANCE_BACKUPS_MAX: usize = 1_000;
/// Listed backups in the cluster, beyond each instance's newest.
const BACKUPS_MAX: usize = 100_000;
/// Catalogs of instances that no longer exist.
const ORPHANS_MAX: usize = 10_000;

/// A role, a service's name and an index. A service of another role may reuse a name.
pub(super) type CatalogKey = (Role, String, u32);

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The id of the job that stored it, or one that a scan assigned.
    pub id: JobId,
    /// The role of its service.
    pub role: Role,
    /// The name of its service.
    pub service: String,
    /// The index of its instance.
    pub index: u32,
    /// The framework of its service, which tells services of the same name apart. Only that
    /// service's `keep` applies to it. `None` if a scan found it, or if it was spared below
    /// `level::ONE_VIEW`.
    pub framework_id: Option<FrameworkId>,
    pub repository: Repository,
    pub snapshot: Snapshot,
    /// The names of its volumes.
    pub volumes: BTreeSet<String>,
    /// Wall time of its last verification.
    pub verified_at: Option<Timestamp>,
    /// The error of that verification.
    pub verify_error: Option<JobError>,
    /// Whether its removal has begun. It is then no longer listed.
    pub is_expired: bool,
    /// The job that switched the instance to data that does not descend from this backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned_by: Option<JobId>,
    /// The number that places it after the earlier backups of its instance, where the time of its
    /// capture may not, because a clock may have been wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sorts_at_ms: Option<u64>,
    /// The agent that stored it, unless a scan found it or 0.3.0 stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_by: Option<CheckpointId>,
    /// The result of the last attempt to read it on another agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    /// Whether `keep` leaves it, as one of the last good ones before a replacement.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spared: bool,
}

/// The backups and the schedule of one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The definition at the newest backup. It has the service's name and role.
    pub definition: Arc<Definition>,
    /// The instance's index.
    pub index: u32,
    /// The job since which backups go to a new repository. A lost machine may have left locks in
    /// the old one or still be writing to it, and a damaged one would damage new backups too.
    pub generation: Option<JobId>,
    /// The timers of the service that has the instance's name now, or had it last.
    pub schedule: Option<Schedule>,
    /// The wall time and error of the last backup, if that failed.
    pub failure: Option<(Timestamp, JobError)>,
    /// The error of the last removal of expired backups. The next backup tries again.
    pub prune_error: Option<JobError>,
    /// Set while the repository may have backups that restored masters do not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescan: Option<Rescan>,
    /// For each cluster, the generation of the last backup that the instance's data descends from.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) descent: BTreeMap<String, u64>,
    /// The target of the cluster that the instance was restored from. This may be a rehearsal, so
    /// nothing is written there until an operator requests a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) paused_target: Option<String>,
    /// The last probe of the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<ProbeResult>,
    /// The agents whose last attempt to read a backup has failed. They are tried last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) failed_readers: Vec<CheckpointId>,
    /// Snapshots of the state store each in a row of its own.
    #[serde(skip)]
    pub(super) entries: PersistentMap<JobId, Arc<Backup>>,
}

/// The state of the scan that follows a restore of the masters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rescan {
    /// It is running, or about to.
    Due,
    /// It failed at this cluster time or, without an error, was cancelled.
    Failed(Timestamp, Option<JobError>),
}

/// The cluster times from which the next backup of an instance is computed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The framework of the service.
    pub framework_id: FrameworkId,
    /// The start of the last successful backup, or else of the schedule.
    pub succeeded_at: Timestamp,
    /// The end of a later backup that failed or was cancelled.
    pub failed_at: Option<Timestamp>,
    /// The start of the last verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Timestamp>,
    /// The round and the start of the last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<(Round, Timestamp)>,
}

impl BackupPolicy {
    /// Returns the repository with this path in the policy's target.
    #[must_use]
    pub fn repository(&self, path: String) -> Repository {
        Repository {
            target: self.to.clone(),
            path,
            password: self.password.clone(),
            access_key: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            region: self.region.clone(),
        }
    }
}

impl Definition {
    /// Returns the path of an instance's repository below its target.
    pub(super) fn repository_path(&self, index: u32, generation: Option<JobId>) -> String {
        let suffix = generation.map(|id| format!(".{id}")).unwrap_or_default();
        format!("{}/{}{suffix}", self.name, self.instance_name(index))
    }
}

impl Backup {
    /// Returns the name of its instance.
    #[must_use]
    pub fn instance(&self) -> String {
        format!("{}-{}", self.service, self.index)
    }

    /// Returns a key that is greater for newer backups of one instance. Ids alone are not, after a
    /// scan.
    #[must_use]
    pub fn recency(&self) -> (u64, JobId) {
        (self.sorts_at_ms.unwrap_or(self.snapshot.captured_at_ms), self.id)
    }

    /// Returns its capture time and id, which order the backups of different instances.
    #[must_use]
    pub const fn date(&self) -> (u64, JobId) {
        (self.snapshot.captured_at_ms, self.id)
    }

    /// Returns whether it is in this repository, whichever secrets open that.
    pub(super) fn is_in(&self, repository: &Repository) -> bool {
        self.repository.target == repository.target && self.repository.path == repository.path
    }

    pub(super) fn key(&self) -> CatalogKey {
        (self.role.clone(), self.service.clone(), self.index)
    }
}

impl Catalog {
    /// Returns the backups that can be restored, by id.
    pub fn backups(&self) -> impl Iterator<Item = &Arc<Backup>> {
        self.entries.values().filter(|backup| !backup.is_expired)
    }

    /// Returns the backups that failed their verification, unless a later one has passed since.
    pub fn damaged(&self) -> impl Iterator<Item = &Arc<Backup>> {
        self.backups().filter(|it| it.verify_error.is_some()).filter(|failed| {
            let mut later = self.backups().filter(|it| it.recency() > failed.recency());
            !later.any(|it| {
                // A backup in another repository shares no data with it.
                let is_apart = !it.is_in(&failed.repository) && it.is_checked();
                it.verify_error.is_none() && (is_apart || it.verified_at >= failed.verified_at)
            })
        })
    }

    /// Returns the path of the repository for new backups.
    pub(super) fn current_path(&self) -> String {
        self.definition.repository_path(self.index, self.generation)
    }

    /// Drops the backups that a scanned repository no longer has, such as those that `keep` removed
    /// after the snapshot that the masters were restored from.
    fn drop_missing(&mut self, target: &str, listing: &Listing, level: u32) {
        let found = &listing.snapshots;
        let Some((oldest, newest)) = found.first().zip(found.last()) else { return };
        let start = if listing.is_truncated { oldest.generation() } else { 0 };
        // No backup is stored during a scan of its service.
        let end = if level >= level::BACKUP_PROOFS { u64::MAX } else { newest.captured_at_ms };
        let covered = start..end;
        for backup in self.entries.clone().values() {
            let is_missing = backup.repository.target == target
                && backup.repository.path == listing.path
                && covered.contains(&backup.recency().0)
                && found.iter().all(|it| it.id != backup.snapshot.id);
            // A damaged one suspends `keep`, and later ones may still share its data.
            if is_missing && backup.verify_error.is_none() {
                self.entries.remove_mut(&backup.id);
            }
        }
    }

    pub(super) fn key(&self) -> CatalogKey {
        (self.definition.role.clone(), self.definition.name.clone(), self.index)
    }
}

impl State {
    /// Returns all catalogs by role, service and index.
    pub fn catalogs(&self) -> impl Iterator<Item = &Catalog> {
        self.addons.jobs.backups.catalogs.values()
    }

    /// Looks up the catalog of an instance.
    #[must_use]
    pub fn catalog(&self, role: &Role, service: &str, index: u32) -> Option<&Catalog> {
        self.addons.jobs.backups.catalogs.get(&(role.clone(), service.to_owned(), index))
    }

    /// Looks up a backup that can be restored. Visits every catalog.
    #[must_use]
    pub fn find_backup(&self, id: JobId) -> Option<&Arc<Backup>> {
        self.catalogs().find_map(|it| it.entries.get(&id)).filter(|it| !it.is_expired)
    }

    /// Returns a backup's repository. The service's current secrets open it if they are for the
    /// same target, since keys may have been replaced.
    pub(super) fn repository_of(&self, backup: &Backup) -> Repository {
        let service = self.service(&backup.service).filter(|it| {
            it.definition.role == backup.role
                && backup.framework_id.as_ref() == Some(&it.framework_id)
        });
        let policy = service.and_then(|it| it.definition.backup.as_ref());
        match policy.filter(|it| it.to == backup.repository.target) {
            Some(policy) => policy.repository(backup.repository.path.clone()),
            None => backup.repository.clone(),
        }
    }

    /// Returns a listed backup that this secret opens. Visits every backup of the role.
    pub(crate) fn backup_with_password(&self, role: &Role, secret: &str) -> Option<&Arc<Backup>> {
        let catalogs = self.catalogs().filter(|it| it.definition.role == *role);
        catalogs.flat_map(Catalog::backups).find(|it| self.repository_of(it).password == secret)
    }

    /// Returns the catalog of an instance, which is created if there is none.
    pub(super) fn open_catalog(
        &mut self,
        definition: &Arc<Definition>,
        index: u32,
    ) -> &mut Catalog {
        let key = (definition.role.clone(), definition.name.clone(), index);
        let catalogs = &mut self.addons.jobs.backups.catalogs;
        if !catalogs.contains_key(&key) {
            let catalog = Catalog {
                definition: Arc::clone(definition),
                index,
                generation: None,
                schedule: None,
                failure: None,
                prune_error: None,
                rescan: None,
                descent: BTreeMap::new(),
                paused_target: None,
                probe: None,
                failed_readers: Vec::new(),
                entries: PersistentMap::default(),
            };
            catalogs.insert_mut(key.clone(), catalog);
        }
        catalogs.get_mut(&key).expect("inserted above")
    }

    pub(super) fn catalog_of_job(&mut self, job: &Job) -> Option<&mut Catalog> {
        self.addons.jobs.backups.catalogs.get_mut(&(
            job.role.clone(),
            job.service.clone(),
            job.index,
        ))
    }

    /// Adds the snapshots that a scan has found. Known ones take the secrets that opened them.
    pub(super) fn import_backups(
        &mut self,
        scanned: &Repository,
        definition: &Arc<Definition>,
        listings: &[Listing],
    ) {
        let all = listings.iter().flat_map(|it| it.snapshots.iter().map(move |found| (it, found)));
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, snapshot)| snapshot.generation());
        for (listing, snapshot) in all {
            let (id, index) = (self.addons.jobs.next_id(), listing.index);
            let repository = Repository { path: listing.path.clone(), ..scanned.clone() };
            let catalog = self.open_catalog(definition, index);
            let known = catalog.entries.values().find(|it| it.snapshot.id == snapshot.id);
            if let Some(known) = known.map(|it| Backup::clone(it)) {
                catalog.entries.insert_mut(known.id, Arc::new(Backup { repository, ..known }));
                continue;
            }
            let backup = Backup {
                id,
                role: definition.role.clone(),
                service: definition.name.clone(),
                index,
                framework_id: None,
                repository,
                snapshot: snapshot.clone(),
                volumes: listing.volumes.clone(),
                verified_at: None,
                verify_error: None,
                is_expired: false,
                abandoned_by: None,
                sorts_at_ms: snapshot.origin.as_ref().map(|it| it.generation),
                stored_by: None,
                proof: None,
                is_spared: false,
            };
            if catalog.choose(Purpose::Latest).is_none_or(|it| it.recency() < backup.recency()) {
                catalog.definition = Arc::clone(definition);
            }
            catalog.entries.insert_mut(id, Arc::new(backup));
            self.addons.jobs.backups.last_id = Some(id);
        }
        // A repository that is missing altogether may only be out of this agent's reach.
        let is_missing = |it: &&Arc<Backup>| {
            (&it.role, &it.service) == (&definition.role, &definition.name)
                && it.repository.target == scanned.target
                && listings.iter().all(|found| found.path != it.repository.path)
        };
        let proven =
            self.catalogs().flat_map(Catalog::backups).filter(|it| it.proven_at().is_some());
        for backup in Vec::from_iter(proven.filter(is_missing).map(|it| Backup::clone(it))) {
            let entries = &mut self.open_catalog(definition, backup.index).entries;
            entries.insert_mut(backup.id, Arc::new(Backup { proof: None, ..backup }));
        }
        let level = self.level;
        for listing in listings {
            self.open_catalog(definition, listing.index).drop_missing(
                &scanned.target,
                listing,
                level,
            );
        }
        self.trim_catalogs();
    }

    /// Drops the oldest entries beyond the limits. Visits every catalog.
    pub(super) fn trim_catalogs(&mut self) {
        let is_orphan = |it: &&Catalog| {
            self.wanted_instance(&it.definition.role, &it.definition.name, it.index).is_err()
        };
        if self.addons.jobs.backups.catalogs.size() > ORPHANS_MAX {
            let age = |it: &Catalog| (it.entries.last().map(|(id, _)| *id), it.key());
            let orphans: BTreeSet<_> = self.catalogs().filter(is_orphan).map(age).collect();
            for (_, key) in orphans.iter().rev().skip(ORPHANS_MAX) {
                self.addons.jobs.backups.catalogs.remove_mut(key);
            }
        }
        loop {
            let total: usize = self.catalogs().map(|it| it.entries.size().saturating_sub(1)).sum();
            let largest = self.catalogs().max_by_key(|it| it.entries.size());
            let full = largest
                .filter(|it| it.entries.size() > INSTANCE_BACKUPS_MAX || total > BACKUPS_MAX);
            let entries = full.into_iter().flat_map(|it| it.entries.values());
            let oldest = entries.min_by_key(|it| (!it.is_expired, it.recency())).cloned();
            let Some(oldest) = oldest else { return };
            let catalog = self.addons.jobs.backups.catalogs.get_mut(&oldest.key());
            catalog.expect("a backup has the key of its catalog").entries.remove_mut(&oldest.id);
        }
    }
}
