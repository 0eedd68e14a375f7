//! The jobs that delete backups and change the password of their repositories.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::backup::{Repository, WorkKind};
use agent_protocol::transfer::JobId;
use resources::types::raw_message::RawMessage;

use super::start::Draft;
use super::{Catalog, Job, JobKind, JobPhase};
use crate::State;
use crate::addons::services::secrets::{Encrypted, SecretCommand, SecretId};
use crate::command::backup::JobError;

/// Repositories whose password one job changes. They are all in its record.
const REPOSITORIES_MAX: usize = 256;

impl Catalog {
    /// Leaves a repository whose last backup was deleted. It may be damaged or half removed, and a
    /// change of the password would miss it.
    pub(super) fn leave_if_emptied(&mut self, job: &Job, repository: &Repository) {
        let is_empty = !self.backups().any(|it| it.is_in(repository));
        if job.kind == JobKind::Delete && is_empty && self.current_path() == repository.path {
            self.generation = Some(job.id);
        }
    }
}

impl State {
    /// Returns every encrypted value: secrets, those that jobs will store, and those of drivers.
    pub fn encrypted_values(&self) -> impl Iterator<Item = (&SecretId, &Encrypted)> {
        let pending = self.running_jobs().filter_map(|job| {
            let SecretCommand::Set { id, value, .. } = job.secret_change.as_deref()? else {
                return None;
            };
            Some((id, value))
        });
        self.secrets()
            .versions()
            .map(|it| (&it.id, &it.value))
            .chain(pending)
            .chain(self.driver_secrets())
    }

    /// Replaces the value with this fingerprint in the jobs that will store it.
    pub(crate) fn rekey_jobs(&mut self, (secret, old, new): &(SecretId, RawMessage, Encrypted)) {
        let jobs = self.running_jobs().filter(|it| it.secret_change.is_some());
        for mut job in Vec::from_iter(jobs.cloned()) {
            if let Some(SecretCommand::Set { id, value, fingerprints, .. }) =
                job.secret_change.as_deref_mut()
                && (&*id, &value.fingerprint) == (secret, old)
            {
                value.clone_from(new);
                fingerprints.push(new.fingerprint.clone());
                self.addons.jobs.backups.insert(job);
            }
        }
    }
}

impl Draft<'_> {
    pub(super) fn delete(
        &mut self,
        ids: &BTreeSet<JobId>,
        keeps_data: bool,
        is_forced: bool,
    ) -> Result<JobId, JobError> {
        let all = ids.iter().map(|id| self.backup(*id)).collect::<Result<Vec<_>, _>>()?;
        let last = all.last().filter(|last| all.iter().all(|it| it.is_in(&last.repository)));
        let last = *last.ok_or(JobError::SeveralRepositories)?;
        if let Some(foreign) =
            all.iter().find(|it| !(keeps_data || is_forced || self.before.has_stored(it)))
        {
            return Err(JobError::Foreign(foreign.id));
        }
        for job in self.before.running_jobs() {
            if let Some(used) = job.backup.as_ref().filter(|it| ids.contains(&it.id)) {
                return Err(JobError::BackupInUse(used.id, job.id));
            }
        }
        let job = self.job(JobKind::Delete, last.index, self.reader(last.index)?)?;
        let mut job = Job { service: last.service.clone(), backup: Some(Arc::clone(last)), ..job };
        let snapshots = all.iter().map(|it| it.snapshot.id.clone()).collect();
        job.assign(self.before.repository_of(last), WorkKind::Forget { snapshots });
        if let Some(work) = job.work.take_if(|_| keeps_data) {
            self.state.record_removal(&job, &work);
            self.state.repeat_probes(&job, true);
            (job.phase, job.ended_at) = (JobPhase::Finished, Some(self.now.wall));
        }
        Ok(self.store(job))
    }

    pub(super) fn rekey(
        &mut self,
        new_password: &str,
        secret_change: Option<Box<SecretCommand>>,
    ) -> Result<JobId, JobError> {
        let (state, definition) = (self.before, &self.service(0)?.definition);
        let policy = definition.backup.as_ref().ok_or(JobError::NoPolicy)?;
        // An update since the leader's read may have given the service another secret.
        if let Some(SecretCommand::Set { id, .. }) = secret_change.as_deref()
            && id.name != policy.password
        {
            return Err(JobError::InstanceChanged);
        }
        let catalogs = state.catalogs().filter(|it| it.definition.role == definition.role);
        let mut all = BTreeSet::new();
        for catalog in catalogs {
            // A scan may have recorded another secret for the service's own repositories.
            let own = catalog.entries.values().map(|it| {
                let is_own = it.service == definition.name && it.repository.target == policy.to;
                if is_own {
                    policy.repository(it.repository.path.clone())
                } else {
                    state.repository_of(it)
                }
            });
            let own = Vec::from_iter(own.filter(|it| it.password == policy.password));
            if !own.is_empty()
                && (catalog.paused_target.is_some() || !state.rival_backups(catalog).is_empty())
            {
                return Err(JobError::Shared(catalog.definition.name.clone()));
            }
            all.extend(own);
        }
        if all.len() > REPOSITORIES_MAX {
            return Err(JobError::TooManyRepositories(REPOSITORIES_MAX));
        }
        let (repositories, new_password) = (all.into_iter().collect(), new_password.to_owned());
        let mut job = self.job(JobKind::Rekey, 0, self.reader(0)?)?;
        let kind = WorkKind::Rekey { repositories, new_password };
        job.assign(policy.repository(definition.name.clone()), kind);
        Ok(self.store(Job { secret_change, ..job }))
    }
}
