//! The phases of the jobs that write and read backups.

use std::time::Duration;

use agent_protocol::backup::WorkKind;
use agent_protocol::transfer::JobId;
use resources::set::Resources;
use resources::types::id::CheckpointId;
use resources::types::time::Timestamp;

use super::{Job, JobKind, JobPhase};
use crate::addons::jobs::conflicts::Activity;
use crate::addons::jobs::sequence::{Sequence, Step};
use crate::addons::services::Service;
use crate::command::backup::{JobError, PassOutcome};
use crate::command::service::ServiceAction;
use crate::command::{Code, Effect, Rejection};
use crate::reservations::safeguards::volume_name;
use crate::{Agent, AgentStatus, Moment, State};

/// The time in which a caller must complete an upload. Nobody reports that it has given up.
const UPLOAD_HOURS_MAX: u64 = 24;

impl State {
    /// Returns whether `BackupCommand::Advance` would change a job at this cluster time.
    #[must_use]
    pub fn can_advance_job(&self, job: &Job, now: Timestamp) -> bool {
        !matches!(self.due_step(job, now), Ok(None))
    }

    /// Returns whether a job can switch as soon as its instance has stopped.
    #[must_use]
    pub fn job_awaits_stop(&self, job: &Job) -> bool {
        let agent = self.agent_by_checkpoint(&job.agent);
        job.phase == JobPhase::Stopping && agent.is_some_and(|it| it.check_ready_to_move().is_ok())
    }

    pub(super) fn service_of_job(&self, job: &Job) -> Result<&Service, JobError> {
        let service = self.wanted_instance(&job.role, &job.service, job.index);
        service.map_err(|_| JobError::InstanceChanged)
    }

    /// Checks that the volumes that a job switches to are intact and still wanted.
    pub(super) fn check_new_volumes(&self, job: &Job, agent: &Agent) -> Result<(), JobError> {
        let (_, definition) = self.service_of_job(job)?.target(job.index);
        if job.volumes.keys().any(|name| definition.volume(name).is_none()) {
            return Err(JobError::InstanceChanged);
        }
        self.check_prepared(&job.operation_ids)?;
        let lock = agent.ownership.locks.get(&job.lock_id()).filter(|lock| {
            lock.volumes().count() == job.volumes.len()
                && agent.total.contains(&lock.resources().collect())
                && !agent.trashed().any(|volume| lock.covers(volume))
        });
        // A reconciliation may create the volumes again, empty.
        let lock = lock.filter(|_| agent.status == AgentStatus::Registered);
        let lock = lock.ok_or_else(|| JobError::VolumesChanged(agent.id.clone()))?;
        let mut names = lock.volumes().filter_map(volume_name);
        if let Some((role, id)) = names.find(|name| !agent.is_available(name)) {
            return Err(Code::UnavailableOnTarget(role, id).into());
        }
        if agent.activation.is_active() { Ok(()) } else { Err(Code::TargetInactive.into()) }
    }

    /// Returns the next step, or the reason that the job cannot finish.
    fn due_step(&self, job: &Job, now: Timestamp) -> Result<Option<Step<JobPhase>>, JobError> {
        let agent = self.agent_by_checkpoint(&job.agent).ok_or(Code::AgentGone)?;
        let volumes = || job.volumes.values().map(|id| agent.total.find_volume(&job.role, id));
        if job.kind.switches() {
            self.check_new_volumes(job, agent)?;
            self.check_group(job)?;
        } else if job.kind == JobKind::Backup && !job.has_stored() {
            self.service_of_job(job)?;
            if volumes()
                .any(|volume| volume.is_none_or(|it| self.recorded_state(agent, it).is_given_up()))
            {
                return Ok(Some(Step::Enter(JobPhase::Preparing)));
            }
        }
        Ok(match job.phase {
            JobPhase::Preparing => {
                let is_due = self.is_prepared(&job.operation_ids)
                    && agent.has_confirmed(&volumes().flatten().collect::<Resources>())
                    && self.job_awaited_by(job).is_none();
                let next = if job.work.is_some() { JobPhase::Running } else { JobPhase::Uploading };
                is_due.then_some(Step::Enter(next))
            }
            JobPhase::Uploading
                if now.since(job.created_at) >= Duration::from_secs(UPLOAD_HOURS_MAX * 3_600) =>
            {
                return Err(JobError::UploadExpired(UPLOAD_HOURS_MAX));
            }
            JobPhase::Filled => {
                self.is_group_filled(job).then_some(Step::Enter(JobPhase::Stopping))
            }
            JobPhase::Stopping if self.job_awaits_stop(job) => {
                // Members that are taken back together must all be down, whatever the budget.
                let kills = job.kind != JobKind::Recover && (job.is_forced || job.group.is_some());
                match self.live_task(self.service_of_job(job)?, job.index) {
                    Some(task) if kills && task.kill.is_none() => {
                        Some(Step::Kill(vec![task.full_name()]))
                    }
                    Some(_) | None => (self.group_of(job).all(|it| self.may_switch(it)))
                        .then_some(Step::Enter(JobPhase::Finished)),
                }
            }
            JobPhase::Running
            | JobPhase::Uploading
            | JobPhase::Checking
            | JobPhase::Pruning
            | JobPhase::Stopping
            | JobPhase::Finished
            | JobPhase::Cancelled
            | JobPhase::Failed(_) => None,
        })
    }

    /// Returns whether a job's new volumes are intact, and nothing uses the old ones.
    fn may_switch(&self, job: &Job) -> bool {
        let is_down = |service: &Service| {
            self.live_task(service, job.index).is_none() && self.is_vacated(job, service)
        };
        let agent = self.agent_by_checkpoint(&job.agent);
        self.job_awaits_stop(job)
            && agent.is_some_and(|it| self.check_new_volumes(job, it).is_ok())
            && (job.kind == JobKind::Recover || self.service_of_job(job).is_ok_and(is_down))
    }

    /// Handles the end of a pass. A report from before the agent's last restart is ignored, because
    /// the new process may be repeating the pass and emptying the volumes.
    pub(super) fn end_pass(
        &mut self,
        now: Moment,
        id: JobId,
        (pass, boot_counter): (u32, u64),
        outcome: &PassOutcome,
        readers: &[CheckpointId],
    ) -> Vec<Effect> {
        let mut effects = self.advance_job::<Job>(now, id);
        let is_current = |job: &Job| {
            let agent = self.agent_by_checkpoint(&job.agent);
            job.pass == pass && agent.is_some_and(|it| it.boot_counter == boot_counter)
        };
        let Some(mut job) = Job::running(self, id).filter(is_current) else { return effects };
        if let PassOutcome::Failed(error) = outcome {
            effects.extend(self.fail_pass(now, job, error));
            return effects;
        }
        let work = job.current_work().filter(|it| outcome.answers(&it.kind));
        let Some(work) = work.cloned() else { return effects };
        match job.kind {
            JobKind::Backup => {
                if let PassOutcome::Stored(snapshot) = outcome {
                    self.record_backup(now, job, (&work, snapshot), readers);
                } else if job.phase == JobPhase::Checking {
                    self.record_reading(now, &mut job, None);
                    self.prune_after_check(now, job);
                } else {
                    self.record_removal(&job, &work);
                    self.prune_next(now, job);
                }
            }
            JobKind::Scan => {
                let PassOutcome::Scanned(definition, found) = outcome else { return effects };
                self.import_backups(&work.repository, definition, found);
                self.end_job(now, job, JobPhase::Finished);
            }
            JobKind::Verify => {
                self.record_reading(now, &mut job, None);
                self.end_job(now, job, JobPhase::Finished);
            }
            JobKind::Delete => {
                self.record_removal(&job, &work);
                self.end_job(now, job, JobPhase::Finished);
            }
            // The jobs that wait for this one must find the new password.
            JobKind::Rekey => {
                let error =
                    job.secret_change.as_ref().and_then(|it| self.change_secret(now, it).err());
                let phase = error.map_or(JobPhase::Finished, |it| JobPhase::Failed(it.into()));
                self.end_job(now, job, phase);
            }
            JobKind::Restore | JobKind::Recover | JobKind::Clone => {
                effects.extend(self.record_filled(now, job));
            }
            // These give no work to an agent.
            JobKind::KeepRecovered | JobKind::KeepReturned(_) => {}
        }
        effects
    }

    /// Gives the work to the next agent, or else ends the job.
    fn fail_pass(&mut self, now: Moment, mut job: Job, error: &JobError) -> Vec<Effect> {
        let (id, work) = (job.id, job.work.clone());
        let kind = work.as_ref().map(|it| &it.kind);
        if matches!(kind, Some(WorkKind::Verify { .. } | WorkKind::Restore { .. })) {
            let Some(failed) = self.note_read_failure(job, error) else { return Vec::new() };
            job = failed;
            self.record_reading(now, &mut job, Some(error));
            self.addons.jobs.backups.insert(job);
        } else if let (Some(WorkKind::Backup(_)), JobError::Damaged(_)) = (kind, error)
            && let Some((catalog, work)) = self.catalog_of_job(&job).zip(work.as_ref())
        {
            catalog.record_damage(id, &work.repository.path);
        }
        self.abandon::<Job>(now, id, JobPhase::Failed(error.clone()))
    }

    fn record_filled(&mut self, now: Moment, job: Job) -> Vec<Effect> {
        let id = job.id;
        // The switch checks this again, but by then the instance has stopped.
        if let Err(error) =
            self.service_of_job(&job).and_then(|it| self.check_replaceable(&job, it))
        {
            return self.abandon::<Job>(now, id, JobPhase::Failed(error));
        }
        let phase = if job.group.is_some() { JobPhase::Filled } else { JobPhase::Stopping };
        self.addons.jobs.backups.insert(Job { phase, work: None, ..job });
        self.advance_job::<Job>(now, id)
    }

    pub(super) fn complete_upload(
        &mut self,
        now: Moment,
        id: JobId,
    ) -> Result<Vec<Effect>, Rejection> {
        let Some(job) = self.find_job(id).cloned() else { return Ok(Vec::new()) };
        match &job.phase {
            JobPhase::Uploading => Ok(self.record_filled(now, job)),
            JobPhase::Stopping | JobPhase::Finished => Ok(Vec::new()),
            JobPhase::Failed(error) => Err(error.clone().for_service(&job.service)),
            JobPhase::Preparing
            | JobPhase::Running
            | JobPhase::Checking
            | JobPhase::Filled
            | JobPhase::Pruning
            | JobPhase::Cancelled => Err(JobError::NotUploading(id).for_service(&job.service)),
        }
    }

    pub(super) fn end_job(&mut self, now: Moment, job: Job, phase: JobPhase) {
        self.log_job(now, &job, &phase);
        self.note_scan(now, &job, &phase);
        self.repeat_probes(&job, phase == JobPhase::Finished);
        let (readers, ended_at) = (Vec::new(), Some(now.wall));
        let job = Job { phase, work: None, readers, ended_at, secret_change: None, ..job };
        self.addons.jobs.backups.insert(job);
    }

    /// Fails the jobs that a request on their service rules out, before another can undo it.
    pub(crate) fn review_jobs_of_service(
        &mut self,
        now: Moment,
        name: &str,
        action: &ServiceAction,
    ) -> Vec<Effect> {
        let (before, mut effects) = (self.snapshot(), Vec::new());
        let replaced = if let ServiceAction::Replace { instance, .. } = action {
            self.spare_backups(instance);
            Some(instance)
        } else {
            None
        };
        for job in before.running_jobs().filter(|job| job.service == name) {
            let is_replaced = replaced.is_some_and(|it| Activity::Replace.overtakes(job, it));
            effects.extend(if is_replaced {
                self.abandon::<Job>(now, job.id, JobPhase::Failed(JobError::InstanceChanged))
            } else {
                self.advance_job::<Job>(now, job.id)
            });
        }
        effects
    }

    /// Fails the jobs of a restored state. One may have switched since, and another pass would
    /// empty volumes that are in use. The restore's holds keep those volumes from being destroyed.
    pub(crate) fn end_restored_jobs(&mut self, now: Moment) -> Vec<Effect> {
        let ids: Vec<JobId> = self.running_jobs().map(|job| job.id).collect();
        let phase = JobPhase::Failed(Code::Restored.into());
        ids.into_iter().flat_map(|id| self.abandon::<Job>(now, id, phase.clone())).collect()
    }
}

impl Sequence for Job {
    type Phase = JobPhase;

    fn running(state: &State, id: JobId) -> Option<Self> {
        state.find_job(id).filter(|job| job.is_running()).cloned()
    }

    fn source(&self) -> Option<&CheckpointId> {
        None
    }

    fn target(&self) -> Option<&CheckpointId> {
        self.kind.switches().then_some(&self.agent)
    }

    fn due(&self, state: &State, now: Timestamp) -> Result<Option<Step<JobPhase>>, JobPhase> {
        state.due_step(self, now).map_err(JobPhase::Failed)
    }

    fn enter(
        self,
        state: &mut State,
        now: Moment,
        phase: JobPhase,
    ) -> Result<Vec<Effect>, JobPhase> {
        let next = match phase {
            // A backup starts again, on the volumes that its instance has now.
            JobPhase::Preparing => {
                let service = state.service_of_job(&self).map_err(JobPhase::Failed)?;
                let round = self.origin().and_then(|it| it.round);
                let job = state.plan_backup(now, service, self.index, round, Some(self));
                job.map_err(JobPhase::Failed)?
            }
            JobPhase::Running
            | JobPhase::Uploading
            | JobPhase::Checking
            | JobPhase::Filled
            | JobPhase::Pruning
            | JobPhase::Stopping => Self { phase, ..self },
            JobPhase::Finished => return state.switch_group(now, &self).map_err(JobPhase::Failed),
            JobPhase::Cancelled | JobPhase::Failed(_) => return Err(phase),
        };
        state.addons.jobs.backups.insert(next);
        Ok(Vec::new())
    }

    fn end(self, state: &mut State, now: Moment, phase: JobPhase) {
        let error = if let JobPhase::Failed(error) = &phase { Some(error.clone()) } else { None };
        // A backup that was stored but not checked is listed as unproven. A damaged one is none.
        let is_checking = self.phase == JobPhase::Checking;
        let is_stored =
            self.has_stored() && !(is_checking && matches!(error, Some(JobError::Damaged(_))));
        match state.catalog_of_job(&self).filter(|_| self.kind == JobKind::Backup) {
            Some(catalog) if !is_stored => catalog.record_failure(now, error),
            Some(catalog) if !is_checking => catalog.prune_error = error,
            Some(_) | None => {}
        }
        state.end_job(now, self, if is_stored { JobPhase::Finished } else { phase });
    }
}
