//! Takes all instances of a service back together. Each has a job of its own. None stops its
//! instance before all volumes are filled, and one command switches them all, so that no member on
//! old data meets one on new data. If one job fails, all do.

use agent_protocol::transfer::JobId;

use super::start::Draft;
use super::{Job, JobPhase};
use crate::command::backup::{DataSource, JobError, RestoreRequest};
use crate::command::{Effect, level};
use crate::{Moment, State};

impl State {
    /// Returns the running jobs that switch together with this one, including itself.
    pub(super) fn group_of<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Job> {
        let all = job
            .group
            .into_iter()
            .flat_map(|group| self.running_jobs().filter(move |other| other.group == Some(group)));
        all.chain(job.group.is_none().then_some(job))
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
        let (before, service, named) = (self.before, self.service(0)?, self.backup_of_service(id)?);
        let (mut jobs, mut size) = (Vec::new(), None);
        let mut indexes = Vec::from_iter(0..service.desired());
        // A member that has lost only its disk can stay on its agent, so the others choose first.
        indexes.sort_by_cached_key(|index| {
            let site = before.site_of(service, *index).ok().flatten();
            site.is_some_and(|it| self.is_lost(service, &it) && self.responding(&it).is_some())
                && before.has_one_view()
        });
        for index in indexes {
            let catalog = before.catalog(&self.request.role, service.name(), index);
            let source = match before.requested_backup(catalog, named, self.instance(index)) {
                Ok(backup) => {
                    size = size.max(catalog.and_then(|it| it.instances_at(backup)));
                    DataSource::Backup(backup.id)
                }
                Err(_) if size == Some(index) && before.level >= level::ONE_VIEW => {
                    return Err(JobError::Grown(service.name().to_owned(), index));
                }
                Err(error) if named.is_some() => return Err(error),
                // The job gives the same error, unless the instance has a more urgent one.
                Err(_) => DataSource::Newest,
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
                .addons
                .jobs
                .backups
                .insert(Job { group: Some((jobs[0], service.desired())), ..job });
        }
        Ok(jobs[0])
    }
}
