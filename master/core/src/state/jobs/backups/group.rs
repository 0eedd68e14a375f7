//! Takes all instances of a service back together. Each has a job of its own. None stops its
//! instance before all volumes are filled, and one command switches them all, so that no member on
//! old data meets one on new data. If one job fails, all do.

use super::start::Draft;
use super::{Job, JobPhase};
use crate::state::command::Effect;
use crate::state::command::backup::{DataSource, JobError, JobId, RestoreRequest};
use crate::state::services::Service;
use crate::state::{Moment, State};

impl State {
    /// Returns the running jobs that switch together with this one, including itself.
    pub(super) fn group_of<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Job> {
        let all = job
            .group
            .into_iter()
            .flat_map(|group| self.running_jobs().filter(move |other| other.group == Some(group)));
        all.chain(job.group.is_none().then_some(job))
    }

    /// Returns whether another instance of the service is available.
    #[must_use]
    pub fn has_healthy_peer(&self, service: &Service, index: u32) -> bool {
        let budget = self.budget(service);
        (0..service.desired()).any(|other| other != index && budget.is_available(other))
    }

    pub(super) fn check_group(&self, job: &Job) -> Result<(), JobError> {
        // An instance that is added meanwhile would copy the data that the others give up.
        let desired = self.service_of_job(job)?.desired();
        let is_whole = job
            .group
            .is_none_or(|(_, size)| size == desired && self.group_of(job).count() == size as usize);
        if is_whole { Ok(()) } else { Err(JobError::GroupFailed) }
    }

    pub(super) fn is_group_filled(&self, job: &Job) -> bool {
        self.group_of(job).all(|it| matches!(it.phase, JobPhase::Filled | JobPhase::Stopping))
    }

    /// Switches all jobs of a group, or none.
    pub(super) fn switch_group(&mut self, now: Moment, job: &Job) -> Result<Vec<Effect>, JobError> {
        let (mut next, mut effects) = (self.clone(), Vec::new());
        for member in self.group_of(job) {
            effects.extend(next.switch_volumes(now, member.clone())?);
        }
        *self = next;
        Ok(effects)
    }
}

impl Draft<'_> {
    pub(super) fn restore_service(
        &mut self,
        id: Option<JobId>,
        recovers: bool,
    ) -> Result<JobId, JobError> {
        let (service, limit) = (self.service(0)?, self.backup_of_service(id)?);
        let mut jobs = Vec::new();
        for index in 0..service.desired() {
            let source = match limit.map(|limit| self.before.backup_as_of(limit, index)) {
                None => DataSource::Newest,
                Some(Some(backup)) => DataSource::Backup(backup.id),
                Some(None) => return Err(JobError::NoBackup(self.instance(index))),
            };
            let restore = RestoreRequest { index, source, target: None, overrides_budget: false };
            let site = self.before.site_of(service, index)?;
            jobs.push(match site.is_some_and(|site| self.is_lost(service, &site)) {
                false => self.restore(&restore)?,
                true if recovers => self.recover(&restore, true)?,
                true => {
                    return Err(JobError::MemberLost(
                        service.name().to_owned(),
                        self.instance(index),
                    ));
                }
            });
        }
        for id in &jobs {
            let job = self.state.find_job(*id).expect("stored above").clone();
            self.state
                .moves
                .backups
                .insert(Job { group: Some((jobs[0], service.desired())), ..job });
        }
        Ok(jobs[0])
    }
}
