//! The replicated jobs that write and read backups (see docs/backups/backups.md).
//!
//! ```text
//! backup                        Preparing ──► Running ──► Checking ──► Pruning ──► Finished
//! verify, scan, delete, rekey   Preparing ──► Running ──► Finished
//! restore, recover, clone       Preparing ──► Running or Uploading ──► Stopping ──► Finished
//! ```
//!
//! The last three follow the common sequence. A backup locks nothing: it starts again if its
//! instance switches to other volumes.
//!
//! - `job.rs`, `catalog.rs`: the records of jobs and of complete backups
//! - `start.rs`: checks requests
//! - `target.rs`: chooses the agent for new volumes, and lists what it needs
//! - `progress.rs`: the phases
//! - `switch.rs`: the conditions of a switch, and the choice of a copy after a recovery
//! - `capture.rs`: the schedule, the start and the result of a backup
//! - `rescan.rs`: brings the catalogs of restored masters up to date
//! - `retention.rs`: selects and removes expired backups
//! - `origin.rs`: the descent of backups
//! - `choice.rs`: chooses a backup for a purpose
//! - `round.rs`: groups the backups that are taken together
//! - `proof.rs`: has another agent read a backup
//! - `probe.rs`: tests a target before a backup needs it
//! - `returned.rs`: the outdated copies of an agent that was gone
//! - `keep.rs`: chooses a copy after a recovery or replacement
//! - `clone.rs`: creates a service from backups
//! - `group.rs`: takes all instances of a service back together
//! - `upkeep.rs`: deletes backups, and changes their password

mod capture;
mod catalog;
mod choice;
mod clone;
mod group;
mod job;
mod keep;
mod origin;
mod probe;
mod progress;
mod proof;
mod rescan;
pub mod retention;
mod returned;
mod round;
mod start;
mod switch;
mod target;
mod upkeep;

use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::containers::persistent::PersistentMap;
use resources::resource::Resource;
use resources::types::id::Principal;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

pub use self::capture::Manifest;
use self::catalog::CatalogKey;
pub use self::catalog::{Backup, Catalog, Rescan, Schedule};
pub use self::choice::{Needs, Purpose};
pub use self::job::{Job, JobKind, JobPhase};
pub use self::probe::ProbeResult;
pub use self::proof::Proof;
use super::conflicts::Activity;
use crate::addons::services::Service;
use crate::command::backup::{BackupCommand, JobError};
use crate::command::service::ServiceRefusal;
use crate::command::{Effect, Rejection, Response};
use crate::frameworks::tasks::dedup_capacity_changes;
use crate::{Agent, Moment, State};

/// Running jobs in the cluster. The leader checks each of them at every tick.
const RUNNING_JOBS_MAX: usize = 512;
/// Retained jobs that have ended.
const ENDED_JOBS_MAX: usize = 1_000;

/// The jobs and catalogs of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Backups {
    running: PersistentMap<JobId, Arc<Job>>,
    ended: PersistentMap<JobId, Arc<Job>>,
    catalogs: PersistentMap<CatalogKey, Catalog>,
    /// The highest id that a job or backup has had.
    pub(super) last_id: Option<JobId>,
}

/// A part of [`Backups`] in a snapshot of the state. A backup follows its catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BackupRow {
    LastId(JobId),
    Job(Arc<Job>),
    Catalog(Box<Catalog>),
    Backup(Arc<Backup>),
}

impl Backups {
    /// Stores a new or changed job.
    fn insert(&mut self, job: Job) {
        self.last_id = self.last_id.max(Some(job.id));
        if job.is_running() {
            self.running.insert_mut(job.id, Arc::new(job));
        } else {
            self.running.remove_mut(&job.id);
            super::insert_ended(&mut self.ended, (job.id, job), ENDED_JOBS_MAX);
        }
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = BackupRow> {
        let jobs = self.running.values().chain(self.ended.values()).cloned().map(BackupRow::Job);
        let catalogs = self.catalogs.values().flat_map(|catalog| {
            let backups = catalog.entries.values().cloned().map(BackupRow::Backup);
            [BackupRow::Catalog(Box::new(catalog.clone()))].into_iter().chain(backups)
        });
        self.last_id.map(BackupRow::LastId).into_iter().chain(jobs).chain(catalogs)
    }

    /// Adds a row. Returns `None` for a backup without a catalog.
    pub(crate) fn add_row(&mut self, row: BackupRow) -> Option<()> {
        match row {
            BackupRow::LastId(id) => self.last_id = Some(id),
            BackupRow::Job(job) => self.insert(Arc::unwrap_or_clone(job)),
            BackupRow::Catalog(catalog) => self.catalogs.insert_mut(catalog.key(), *catalog),
            BackupRow::Backup(it) => {
                self.catalogs.get_mut(&it.key())?.entries.insert_mut(it.id, it)
            }
        }
        Some(())
    }
}

impl JobError {
    pub(super) fn for_service(self, name: &str) -> Rejection {
        Rejection::Service { name: name.to_owned(), refusal: ServiceRefusal::Job(self) }
    }
}

impl State {
    /// Returns the running jobs, oldest first.
    pub fn running_jobs(&self) -> impl Iterator<Item = &Job> {
        self.addons.jobs.backups.running.values().map(Arc::as_ref)
    }

    /// Returns the running jobs and then the recently ended ones.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.running_jobs().chain(self.addons.jobs.backups.ended.values().map(Arc::as_ref))
    }

    /// Looks up a running or recently ended job.
    #[must_use]
    pub fn find_job(&self, id: JobId) -> Option<&Job> {
        let Backups { running, ended, .. } = &self.addons.jobs.backups;
        running.get(&id).or_else(|| ended.get(&id)).map(Arc::as_ref)
    }

    /// Returns the running job that switches an instance to other volumes.
    #[must_use]
    pub fn restore_of(&self, service: &Service, index: u32) -> Option<&Job> {
        self.running_jobs().find(|job| job.kind.switches() && job.is_of(service.name(), index))
    }

    /// Returns the earlier job for whose repository a job waits.
    #[must_use]
    pub fn job_awaited_by(&self, job: &Job) -> Option<&Job> {
        self.running_jobs().find(|other| job.waits_for(other))
    }

    /// Returns whether a job waits for an import into this volume.
    #[must_use]
    pub fn awaits_upload(&self, agent: &Agent, volume: &Resource) -> bool {
        let job = agent.job_of(volume).and_then(|id| self.find_job(id));
        job.is_some_and(|job| job.phase == JobPhase::Uploading)
    }

    /// Rejects the move of an instance or volume that a job is replacing or has superseded.
    pub(super) fn check_no_restore(
        &self,
        source: &Agent,
        volumes: &[Resource],
    ) -> Result<(), Rejection> {
        for volume in volumes {
            let Some((owner, id)) = self.user_of(volume).zip(volume.volume_id()) else { continue };
            let conflict =
                self.check_conflicts(Activity::Move, &format!("{}-{}", owner.service, owner.index));
            // A volume that the instance does not use may move at the same time as the instance.
            if let Err(error @ JobError::BeingRestored(..)) = conflict {
                return Err(error.for_service(owner.service));
            }
            if source.superseded().any(|(_, it)| it == volume) {
                return Err(JobError::Superseded(id.clone()).for_service(owner.service));
            }
        }
        Ok(())
    }

    /// Returns the service of an instance that should run in this role.
    fn wanted_instance(&self, role: &Role, name: &str, index: u32) -> Result<&Service, JobError> {
        let service = self.service(name).filter(|it| {
            index < it.desired() && it.definition.role == *role && it.target(index).1.role == *role
        });
        service.ok_or_else(|| JobError::UnknownInstance(format!("{name}-{index}")))
    }

    pub(crate) fn apply_backup(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        command: &BackupCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let effects = match command {
            BackupCommand::Start(request) => return self.start_job(now, principal, request),
            BackupCommand::Cancel(id) => self.abandon::<Job>(now, *id, JobPhase::Cancelled),
            BackupCommand::Uploaded(id) => self.complete_upload(now, *id)?,
            BackupCommand::Schedule(instance) => self.follow_schedule(now, instance),
            BackupCommand::Advance(id) => self.advance_job::<Job>(now, *id),
            BackupCommand::Report { job_id, pass, boot_counter, outcome, readers } => {
                self.end_pass(now, *job_id, (*pass, *boot_counter), outcome, readers)
            }
            BackupCommand::Probed { instance, work, error } => {
                self.record_probe(now, instance, *work, error.as_deref());
                Vec::new()
            }
        };
        Ok((Response::Done, dedup_capacity_changes(effects)))
    }
}
