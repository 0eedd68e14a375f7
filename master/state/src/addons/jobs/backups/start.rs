//! Starts jobs. The work is done on a copy of the state, so a rejection changes nothing.

use std::sync::Arc;

use agent_protocol::backup::{NamedVolumes, Repository, WorkKind};
use agent_protocol::transfer::JobId;
use resources::types::id::{AgentId, Principal};
use resources::types::role::Role;

use super::target::Filling;
use super::{Backup, Job, JobKind, JobPhase, RUNNING_JOBS_MAX};
use crate::addons::jobs::conflicts::Activity;
use crate::addons::services::holdings::{Holdings, Site};
use crate::addons::services::teams::SharedLimit;
use crate::addons::services::{Home, Service};
use crate::command::backup::{
    DataSource, JobAction, JobError, JobRequest, RestoreRequest, Unusable,
};
use crate::command::{Code, Effect, Rejection, Response, level};
use crate::frameworks::tasks::dedup_capacity_changes;
use crate::{Agent, Moment, State};

/// A request that is being applied.
pub(super) struct Draft<'a> {
    /// The state before the request.
    pub(super) before: &'a State,
    pub(super) state: State,
    pub(super) effects: Vec<Effect>,
    pub(super) now: Moment,
    pub(super) principal: Option<&'a Principal>,
    pub(super) request: &'a JobRequest,
}

impl State {
    pub(super) fn start_job(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        request: &JobRequest,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let (state, effects) = (self.clone(), Vec::new());
        let mut draft = Draft { before: self, state, effects, now, principal, request };
        let move_id = draft.start().map_err(|error| error.for_service(&request.service))?;
        let Draft { state, mut effects, .. } = draft;
        // A scan or an old backup may name secrets that no definition has.
        if let Some(work) = state.find_job(move_id).and_then(|job| job.work.as_ref()) {
            let refuse = |refusal| Rejection::Service { name: request.service.clone(), refusal };
            work.secrets()
                .try_for_each(|it| state.check_secret(&work.role, it, true))
                .map_err(refuse)?;
        }
        *self = state;
        effects.extend(self.advance_job::<Job>(now, move_id));
        Ok((Response::MoveStarted { move_id }, dedup_capacity_changes(effects)))
    }

    /// Checks that a role may start another backup. No share holds up a restore or a recovery.
    pub(super) fn check_backup_share(&self, role: &Role) -> Result<(), Rejection> {
        let count = || self.running_jobs().filter(|it| it.role == *role).count() + 1;
        self.check_share(role, (SharedLimit::Backups, RUNNING_JOBS_MAX), count)
    }

    /// Returns a job that has no volumes or work yet.
    pub(super) fn new_job(
        &self,
        now: Moment,
        kind: JobKind,
        (role, service, index): (&Role, &str, u32),
        agent: &Agent,
    ) -> Result<Job, JobError> {
        if self.addons.jobs.backups.running.size() >= RUNNING_JOBS_MAX {
            return Err(JobError::TooManyJobs(RUNNING_JOBS_MAX));
        }
        if kind == JobKind::Backup {
            self.check_backup_share(role)?;
        }
        // Restored masters issue ids again. The pass keeps an agent's report of a lost job from
        // completing a new one.
        let [.., high, low] = self.incarnation.0.saturating_sub(1).to_be_bytes();
        Ok(Job {
            id: self.addons.jobs.next_id(),
            kind,
            role: role.clone(),
            service: service.to_owned(),
            index,
            principal: None,
            phase: JobPhase::Preparing,
            agent: agent.checkpoint_id.clone(),
            volumes: NamedVolumes::new(),
            backup: None,
            work: None,
            pass: u32::from_be_bytes([high, low, 0, 0]),
            operation_ids: Vec::new(),
            is_forced: false,
            created_at: now.clock,
            started_at: now.wall,
            ended_at: None,
            readers: Vec::new(),
            read_error: None,
            group: None,
            secret_change: None,
        })
    }

    /// Returns the site of an instance, if it has one. Scans the cluster's resources.
    pub(super) fn site_of(&self, service: &Service, index: u32) -> Result<Option<Site>, JobError> {
        match service.home(self, &Holdings::of(self, service.name()), index) {
            Home::None => Ok(None),
            Home::At(site) => Ok(Some(site.clone())),
            Home::Ambiguous(..) => {
                Err(JobError::Ambiguous(service.definition.instance_name(index)))
            }
        }
    }
}

impl<'a> Draft<'a> {
    fn start(&mut self) -> Result<JobId, JobError> {
        if self.before.awaited_scan(self.request).is_some() {
            return Err(JobError::ListOutdated(self.request.service.clone()));
        }
        match &self.request.action {
            JobAction::Backup(index) => self.back_up(*index),
            JobAction::Verify(id) => self.verify(*id),
            JobAction::Scan { repository, agent_id } => self.scan(repository, agent_id.as_ref()),
            JobAction::Restore(restore) => self
                .check_unreplicated(restore.index, restore.overrides_budget)
                .and_then(|()| self.restore(restore)),
            JobAction::Recover { restore, is_confirmed } => self
                .check_unreplicated(restore.index, restore.overrides_budget)
                .and_then(|()| self.recover(restore, *is_confirmed)),
            JobAction::RestoreService { backup, recovers } => {
                self.restore_service(*backup, *recovers)
            }
            JobAction::Delete { backups, keeps_data, is_forced } => {
                self.delete(backups, *keeps_data, *is_forced)
            }
            JobAction::Rekey(new_password) => self.rekey(new_password, None),
            JobAction::ChangePassword(new, change) => self.rekey(new, Some(change.clone())),
            JobAction::Clone { definition, backup } => self.clone_service(definition, *backup),
            JobAction::KeepRecovered(index) => self.keep_recovered(*index),
            JobAction::KeepReturned { index, overrides_budget } => {
                self.keep_returned(*index, *overrides_budget)
            }
        }
    }

    pub(super) fn service(&self, index: u32) -> Result<&'a Service, JobError> {
        self.before.wanted_instance(&self.request.role, &self.request.service, index)
    }

    pub(super) fn instance(&self, index: u32) -> String {
        format!("{}-{index}", self.request.service)
    }

    pub(super) fn job(&self, kind: JobKind, index: u32, agent: &Agent) -> Result<Job, JobError> {
        let JobRequest { role, service, .. } = self.request;
        self.state.new_job(self.now, kind, (role, service, index), agent)
    }

    pub(super) fn store(&mut self, job: Job) -> JobId {
        let (id, job) = (job.id, Job { principal: self.principal.cloned(), ..job });
        self.state.log_job(self.now, &job, &job.phase);
        self.state.addons.jobs.backups.insert(job);
        id
    }

    /// Checks that an agent can work on a job now.
    pub(super) fn check_usable(&self, agent: &Agent) -> Result<(), JobError> {
        match self.request.unusable.get(&agent.id) {
            Some(Unusable::Outdated) => Err(JobError::AgentOutdated(agent.id.clone())),
            Some(Unusable::Stalled) => Err(JobError::AgentStalled(agent.id.clone())),
            None if agent.check_ready_to_move().is_ok() => Ok(()),
            Some(Unusable::Disconnected) | None => Err(JobError::AgentAway(agent.id.clone())),
        }
    }

    /// Returns the agent of a site, unless it is gone, silent or out of sync.
    pub(super) fn responding(&self, site: &Site) -> Option<&'a Agent> {
        let agent = self.before.agent(&site.agent_id);
        agent.filter(|it| !matches!(self.check_usable(it), Err(JobError::AgentAway(_))))
    }

    pub(super) fn is_lost(&self, service: &Service, site: &Site) -> bool {
        self.responding(site).is_none() || self.before.readable_volumes(service, site).is_err()
    }

    /// Refuses to take back one member of several. It may have confirmed writes that it would then
    /// lack, and a primary would even lead without them.
    pub(super) fn check_unreplicated(&self, index: u32, is_forced: bool) -> Result<(), JobError> {
        let service = self.service(index)?;
        if service.definition.replicated && service.desired() > 1 && !is_forced {
            return Err(JobError::Replicated(service.name().to_owned(), index));
        }
        Ok(())
    }

    /// Looks up a backup that must be of the request's service.
    pub(super) fn backup_of_service(
        &self,
        id: Option<JobId>,
    ) -> Result<Option<&'a Arc<Backup>>, JobError> {
        match id.map(|id| self.backup(id)).transpose()? {
            Some(other) if other.service != self.request.service => {
                Err(JobError::UnknownBackup(other.id))
            }
            found => Ok(found),
        }
    }

    pub(super) fn backup(&self, id: JobId) -> Result<&'a Arc<Backup>, JobError> {
        let found = self.before.find_backup(id).filter(|it| it.role == self.request.role);
        found.ok_or(JobError::UnknownBackup(id))
    }

    /// Chooses an agent that only reads. The instance's own is the most likely to reach the target.
    pub(super) fn reader(&self, index: u32) -> Result<&'a Agent, JobError> {
        let state = self.before;
        let own = state.locate_instance(&self.instance(index)).and_then(|(_, id)| state.agent(&id));
        let mut agents =
            own.into_iter().chain(state.agents().filter(|it| it.activation.is_active()));
        agents.find(|agent| self.check_usable(agent).is_ok()).ok_or(JobError::NoAgent)
    }

    fn back_up(&mut self, index: u32) -> Result<JobId, JobError> {
        let service = self.service(index)?;
        // One that has not begun will also capture every write before this request.
        let queued = self.before.running_jobs().find(|job| {
            job.is_of(service.name(), index)
                && (job.kind, &job.phase) == (JobKind::Backup, &JobPhase::Preparing)
        });
        if let Some(job) = queued {
            return Ok(job.id);
        }
        // `backup create` of a service begins with instance 0.
        let wanted_at = (index > 0).then_some(self.now.clock);
        let round = self.before.next_round(self.now, service, index, wanted_at);
        let job = self.before.plan_backup(self.now, service, index, round, None)?;
        self.state.enter_round(self.now, service, index, round);
        self.state.open_schedule(self.now, service, index).paused_target = None;
        Ok(self.store(job))
    }

    fn verify(&mut self, id: JobId) -> Result<JobId, JobError> {
        let backup = self.backup(id)?;
        let (before, own) = (self.before, self.reader(backup.index)?);
        let catalog = self.state.addons.jobs.backups.catalogs.get_mut(&backup.key());
        let catalog = catalog.expect("a backup has the key of its catalog");
        if let Some(schedule) =
            catalog.schedule.as_mut().filter(|_| before.level >= level::BACKUP_PROOFS)
        {
            schedule.verified_at = Some(self.now.clock);
        }
        let (catalog, writer) = (catalog.clone(), before.writer_of(backup));
        let is_usable = |agent: &Agent| self.check_usable(agent).is_ok();
        let mut readers = before.readers_for(&catalog, writer, is_usable);
        let last = writer.and_then(|it| before.agent_by_checkpoint(it)).filter(|it| is_usable(it));
        let last = last.filter(|_| !readers.is_empty()).unwrap_or(own);
        if !readers.contains(&last.checkpoint_id) {
            readers.push(last.checkpoint_id.clone());
        }
        let (service, job) =
            (backup.service.clone(), self.job(JobKind::Verify, backup.index, own)?);
        let job = Job { service, backup: Some(Arc::clone(backup)), readers, ..job };
        Ok(self.store(before.assign_reader(job)))
    }

    fn scan(&mut self, target: &Repository, agent_id: Option<&AgentId>) -> Result<JobId, JobError> {
        let agent = match agent_id {
            Some(id) => self.before.known_agent(id)?,
            None => self.reader(0)?,
        };
        self.check_usable(agent)?;
        let mut job = self.job(JobKind::Scan, 0, agent)?;
        job.assign(Repository { path: job.service.clone(), ..target.clone() }, WorkKind::Scan);
        Ok(self.store(job))
    }

    /// Checks that nothing else is changing the volumes of an instance.
    pub(super) fn check_idle(&self, service: &Service, index: u32) -> Result<(), JobError> {
        if self.state.is_restore_open() {
            return Err(Code::RestoreUnfinished.into());
        }
        self.state.check_conflicts(Activity::Restore, &service.definition.instance_name(index))
    }

    /// Resolves the data of a restore or recovery.
    fn filling<'b>(
        &self,
        kind: JobKind,
        restore: &'b RestoreRequest,
    ) -> Result<Filling<'b>, JobError>
    where
        'a: 'b,
    {
        let (service, index) = (self.service(restore.index)?, restore.index);
        let (backup, only) = match &restore.source {
            DataSource::Newest => {
                let catalog = self.before.catalog(&self.request.role, service.name(), index);
                (Some(self.before.requested_backup(catalog, None, self.instance(index))?), None)
            }
            DataSource::Backup(id) => (Some(self.backup(*id)?), None),
            DataSource::Upload(names) => (None, Some(names)),
        };
        Ok(Filling {
            kind,
            service,
            index,
            backup,
            only,
            home: self.before.site_of(service, index)?,
        })
    }

    pub(super) fn restore(&mut self, restore: &RestoreRequest) -> Result<JobId, JobError> {
        let filling = self.filling(JobKind::Restore, restore)?;
        let (service, index) = (filling.service, filling.index);
        let is_repeated = |job: &&Job| {
            let is_same =
                job.backup.as_ref().zip(filling.backup).is_some_and(|(a, b)| a.id == b.id);
            job.kind == JobKind::Restore && (is_same || restore.source == DataSource::Newest)
        };
        if let Some(job) = self.before.restore_of(service, index).filter(is_repeated)
            && restore.overrides_budget
        {
            return Ok(self.store(Job { is_forced: true, ..job.clone() }));
        }
        self.check_idle(service, index)?;
        if let Some(site) = filling.home.as_ref().filter(|it| self.responding(it).is_none()) {
            return Err(JobError::Lost(self.instance(index), site.agent_id.clone()));
        }
        let own = filling.home.as_ref().filter(|site| self.state.may_stay(service, site));
        let own = own.map(|site| &site.agent_id);
        let job = self.prepare(&filling, restore.target.as_ref().or(own))?;
        self.state.check_replaceable(&job, service)?;
        Ok(self.store(Job { is_forced: restore.overrides_budget, ..job }))
    }

    pub(super) fn recover(
        &mut self,
        restore: &RestoreRequest,
        confirms: bool,
    ) -> Result<JobId, JobError> {
        let filling = self.filling(JobKind::Recover, restore)?;
        let (service, index) = (filling.service, filling.index);
        let name = self.instance(index);
        let site = filling.home.as_ref().ok_or_else(|| JobError::NotLost(name.clone()))?;
        let responding = self.responding(site);
        if !self.is_lost(service, site) {
            return Err(JobError::NotLost(name));
        }
        let error = JobError::Recovering(self.state.addons.jobs.next_id());
        self.effects.extend(self.state.overtake(self.now, Activity::Recover, &name, &error));
        self.check_idle(service, index)?;
        let job = self.prepare(&filling, restore.target.as_ref())?;
        if !confirms {
            return Err(JobError::Unconfirmed(name, site.agent_id.clone()));
        }
        // The agent receives the kill with its next registration.
        self.effects.extend(self.state.kill_instance(service, index));
        Ok(self.store(Job { is_forced: responding.is_none(), ..job }))
    }
}
