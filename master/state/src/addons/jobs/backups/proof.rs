//! A backup counts as proven once an agent other than the one that stored it has read it. The job
//! tries a few other agents in turn, and then the backup's own, which can still find damage.
//!
//! A backup that is cancelled during its proof stays listed, and its job counts as finished. A
//! later verification by another agent proves it.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::backup::WorkKind;
use agent_protocol::transfer::JobId;
use resources::types::id::CheckpointId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Backup, Catalog, Job, JobKind, JobPhase, Needs, Purpose};
use crate::addons::services::Service;
use crate::command::backup::JobError;
use crate::command::level;
use crate::placement::choice::Chooser;
use crate::{Agent, Moment, State};

/// Other agents that try to read one backup.
const READERS_MAX: usize = 3;
/// Failed readers that a catalog remembers.
const FAILED_READERS_MAX: usize = 16;

/// The result of the attempt to read a backup on another agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// It succeeded at this wall time.
    Read(Timestamp),
    /// There was no other agent, and the backup's own could read it.
    Local,
    /// It failed.
    Unreadable(JobError),
}

impl Backup {
    /// Returns the wall time at which another agent read it, unless a fault was found since.
    #[must_use]
    pub const fn proven_at(&self) -> Option<Timestamp> {
        match (&self.proof, &self.verify_error) {
            (Some(Proof::Read(at)), None) => Some(*at),
            _ => None,
        }
    }

    /// Returns whether another agent has read the backup, or there was no other agent to read it.
    pub(super) const fn is_checked(&self) -> bool {
        matches!(self.proof, Some(Proof::Read(_) | Proof::Local))
    }

    /// Returns whether it may lie on its agent's own disk, below a missing mount.
    pub(super) const fn is_unreadable(&self) -> bool {
        matches!(self.proof, Some(Proof::Unreadable(_)))
    }
}

impl Catalog {
    /// Withdraws the proofs in a repository, whose backups share data, and leaves it if it is the
    /// current one. restic would not store the missing data again.
    pub(super) fn record_damage(&mut self, job: JobId, path: &str) {
        if self.current_path() == path {
            self.generation = Some(job);
        }
        for backup in self.entries.clone().values().filter(|it| it.repository.path == path) {
            self.entries
                .insert_mut(backup.id, Arc::new(Backup { proof: None, ..Backup::clone(backup) }));
        }
    }

    fn note_reader(&mut self, agent: &CheckpointId, has_failed: bool) {
        self.failed_readers.retain(|it| it != agent);
        self.failed_readers.extend(has_failed.then(|| agent.clone()));
        self.failed_readers.drain(..self.failed_readers.len().saturating_sub(FAILED_READERS_MAX));
    }
}

impl State {
    /// Returns the agent whose reading of a backup proves nothing.
    pub(super) fn writer_of<'a>(&'a self, backup: &'a Backup) -> Option<&'a CheckpointId> {
        let current = || self.agent(&self.locate_instance(&backup.instance())?.1);
        backup.stored_by.as_ref().or_else(|| Some(&current()?.checkpoint_id))
    }

    /// Returns the other agents that should read a backup, best first. Those that could take the
    /// instance come first, because a recovery needs one of them.
    pub fn readers_for(
        &self,
        catalog: &Catalog,
        writer: Option<&CheckpointId>,
        is_usable: impl Fn(&Agent) -> bool,
    ) -> Vec<CheckpointId> {
        let host = writer.and_then(|it| self.agent_by_checkpoint(it)).map(|it| &it.info.hostname);
        let others = self.agents().filter(|it| Some(&it.checkpoint_id) != writer && is_usable(it));
        let mut others: Vec<&Agent> =
            others.filter(|_| self.level >= level::BACKUP_PROOFS).collect();
        let placement = &catalog.definition.placement;
        let chooser = Chooser { state: self, placement, taken: &BTreeSet::new() };
        others.sort_by_cached_key(|agent| {
            let fits = chooser.check(agent).is_ok();
            let failure = catalog.failed_readers.iter().position(|it| *it == agent.checkpoint_id);
            (failure, Some(&agent.info.hostname) == host, !(fits && agent.activation.is_active()))
        });
        others.into_iter().take(READERS_MAX).map(|it| it.checkpoint_id.clone()).collect()
    }

    /// Assigns the reading of a job's backup to the next of its readers.
    pub(super) fn assign_reader(&self, mut job: Job) -> Job {
        let Some(backup) = job.backup.clone().filter(|_| !job.readers.is_empty()) else {
            return job;
        };
        job.agent = job.readers.remove(0);
        let catalog = self.catalog(&backup.role, &backup.service, backup.index);
        let mut earlier = catalog.into_iter().flat_map(Catalog::backups);
        let is_new = !earlier.any(|it| it.is_in(&backup.repository) && it.is_checked());
        let kind = WorkKind::Verify {
            snapshot: backup.snapshot.id.clone(),
            only_structure: job.kind == JobKind::Backup,
            scans: is_new && self.level >= level::BACKUP_PROOFS,
        };
        job.assign(self.repository_of(&backup), kind);
        job
    }

    /// Records that a job's agent could not read its backup. Returns the job if it must end.
    pub(super) fn note_read_failure(&mut self, mut job: Job, error: &JobError) -> Option<Job> {
        let Some(backup) = job.backup.clone().filter(|_| self.level >= level::BACKUP_PROOFS) else {
            return Some(job);
        };
        if matches!(error, JobError::Damaged(_)) {
            return Some(job);
        }
        let is_other = self.writer_of(&backup) != Some(&job.agent);
        if let Some(agent) = self.agent_by_checkpoint(&job.agent).filter(|_| is_other) {
            job.read_error
                .get_or_insert(JobError::Unreadable(agent.id.clone(), error.clone().into()));
        }
        if let Some(catalog) = self.addons.jobs.backups.catalogs.get_mut(&backup.key()) {
            catalog.note_reader(&job.agent, true);
        }
        job.readers.retain(|it| self.agent_by_checkpoint(it).is_some());
        if job.readers.is_empty() {
            return Some(job);
        }
        let job = self.assign_reader(job);
        self.addons.jobs.backups.insert(job);
        None
    }

    /// Records the end of a job's reading in its backup.
    pub(super) fn record_reading(&mut self, now: Moment, job: &mut Job, error: Option<&JobError>) {
        let Some(read) = job.backup.clone() else { return };
        let (is_other, has_proofs) =
            (self.writer_of(&read) != Some(&job.agent), self.level >= level::BACKUP_PROOFS);
        let Some(catalog) = self.addons.jobs.backups.catalogs.get_mut(&read.key()) else { return };
        let is_damaged = matches!(error, Some(JobError::Damaged(_)));
        if is_damaged {
            catalog.record_damage(job.id, &read.repository.path);
        } else if error.is_none() {
            catalog.note_reader(&job.agent, false);
        }
        let proven = Purpose::Preserve(Needs { proof: true, health: false });
        let has_better = self.level >= level::ONE_VIEW && catalog.choose(proven).is_some();
        let Some(backup) = catalog.entries.get_mut(&read.id).map(Arc::make_mut) else { return };
        let is_verdict = error.is_none_or(JobError::is_verdict);
        if is_damaged || job.kind == JobKind::Verify && is_verdict {
            (backup.verified_at, backup.verify_error) = (Some(now.wall), error.cloned());
        }
        // A restore has other causes to fail, so it only sends the next one to a proven backup.
        let discredits = has_better && is_verdict && backup.proven_at().is_none();
        if !has_proofs || is_damaged || job.kind.switches() && !discredits {
            return;
        }
        job.read_error.take_if(|_| is_other && error.is_none());
        if job.kind == JobKind::Backup {
            job.read_error = job.read_error.take().or(error.cloned());
        }
        backup.proof = match (job.read_error.clone(), error) {
            (Some(error), _) => Some(Proof::Unreadable(error)),
            (None, None) if is_other => Some(Proof::Read(now.wall)),
            (None, None) => backup.proof.take().or(Some(Proof::Local)),
            (None, Some(_)) => backup.proof.take(),
        };
    }

    /// Goes on from the check of a new backup to the removal of expired ones, on its own agent.
    pub(super) fn prune_after_check(&mut self, now: Moment, job: Job) {
        let writer = job.backup.as_ref().and_then(|it| it.stored_by.clone());
        let job = Job { agent: writer.unwrap_or(job.agent), readers: Vec::new(), ..job };
        match self.service_of_job(&job).cloned() {
            Ok(service) => {
                self.expire_backups(&service, &job);
                self.prune_next(now, job);
            }
            Err(_) => self.end_job(now, job, JobPhase::Finished),
        }
    }

    /// Returns a backup whose data `verify_every` wants read now.
    #[must_use]
    pub fn due_verification(&self, service: &Service, now: Timestamp) -> Option<JobId> {
        let every = service.definition.backup.as_ref()?.verify_every_ms?;
        (0..service.desired()).find_map(|index| {
            let last = self.schedule_of(service, index)?.verified_at;
            let is_due = last.is_none_or(|at| now.since(at).as_millis() >= u128::from(every));
            let catalog = self.catalog(&service.definition.role, service.name(), index);
            let newest = catalog.filter(|_| is_due)?.choose(Purpose::Current)?;
            (!self.has_work_for(service, index)).then_some(newest.id)
        })
    }
}
