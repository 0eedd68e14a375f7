//! The schedule, the start and the result of a backup.

use std::sync::Arc;
use std::time::Duration;

use agent_protocol::backup::{
    BackupWork, Capture, NamedVolumes, Origin, Round, Snapshot, WorkKind,
};
use resources::types::id::CheckpointId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Backup, Catalog, Job, JobKind, JobPhase, Purpose, RUNNING_JOBS_MAX, Schedule};
use crate::addons::jobs::conflicts::Activity;
use crate::addons::services::Service;
use crate::addons::services::definition::Definition;
use crate::addons::services::holdings::{Site, split_serial};
use crate::command::backup::JobError;
use crate::command::{Code, Effect, level};
use crate::{Agent, Moment, State};

/// The default of `max_pause`.
const MAX_PAUSE_MS: u64 = 1_000;
/// The longest delay after a failed backup.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// Schedules wait while this many jobs run, which leaves room for recoveries.
const SCHEDULED_JOBS_MAX: usize = RUNNING_JOBS_MAX / 2;

/// The description that each snapshot holds, as JSON. It is a storage format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The feature level that is needed to read all of the definition.
    pub level: u32,
    /// The instance's index.
    pub index: u32,
    /// The service's definition, which has the names of secrets but not their values.
    pub definition: Definition,
}

impl Service {
    /// Returns the definition that an instance's data belongs to. The keys that change without a
    /// restart have their current values.
    #[must_use]
    pub fn definition_of_data(&self, index: u32) -> Definition {
        let Definition { instances, backup, placement, .. } = Definition::clone(&self.definition);
        Definition { instances, backup, placement, ..Definition::clone(self.target(index).1) }
    }
}

impl Catalog {
    /// Records a backup that has failed or, without an error, was cancelled.
    pub(super) fn record_failure(&mut self, now: Moment, error: Option<JobError>) {
        self.failure = error.map(|error| (now.wall, error)).or(self.failure.take());
        self.schedule.iter_mut().for_each(|schedule| schedule.failed_at = Some(now.clock));
    }
}

impl State {
    fn backup_interval(&self, service: &Service, index: u32) -> Option<Duration> {
        let policy = service.definition.backup.as_ref().filter(|_| index < service.desired())?;
        let cannot_run = policy.command.is_some() && service.is_stopped(index);
        let every =
            policy.every_ms.filter(|_| !cannot_run && !self.is_backup_paused(service, index));
        every.map(Duration::from_millis)
    }

    /// Returns whether a job uses a repository for an instance, or is about to.
    pub(super) fn has_work_for(&self, service: &Service, index: u32) -> bool {
        self.running_jobs().any(|job| job.is_of(service.name(), index) && job.work.is_some())
    }

    pub(super) fn schedule_of(&self, service: &Service, index: u32) -> Option<&Schedule> {
        let catalog = self.catalog(&service.definition.role, service.name(), index)?;
        catalog.schedule.as_ref().filter(|it| it.framework_id == service.framework_id)
    }

    /// Returns the cluster time from which an instance lacks a scheduled backup.
    #[must_use]
    pub fn backup_due_at(&self, service: &Service, index: u32) -> Option<Timestamp> {
        Some(
            self.schedule_of(service, index)?.succeeded_at
                + self.backup_interval(service, index)?,
        )
    }

    /// Returns the instances on which `BackupCommand::Schedule` would act, each after the time
    /// at which it became due.
    pub fn due_backups<'a>(
        &'a self,
        service: &'a Service,
        now: Timestamp,
    ) -> impl Iterator<Item = (Timestamp, u32)> {
        let may_start = service.definition.backup.is_some()
            && self.addons.jobs.backups.running.size() < SCHEDULED_JOBS_MAX
            && self.check_backup_share(&service.definition.role).is_ok();
        (0..service.desired()).take_while(move |_| may_start).filter_map(move |index| {
            let every = self.backup_interval(service, index)?;
            let at = match self.schedule_of(service, index) {
                // The schedule begins when the instance may have data.
                None => (self.live_task(service, index).is_some() || service.is_stopped(index))
                    .then(Timestamp::default)?,
                Some(Schedule { succeeded_at, failed_at, .. }) => {
                    let retry_at = failed_at.map(|at| at + every.min(RETRY_DELAY));
                    (*succeeded_at + every).max(retry_at.unwrap_or_default())
                }
            };
            (at <= now && !self.has_work_for(service, index)).then_some((at, index))
        })
    }

    /// Returns an instance's catalog, with the timers of this service.
    pub(super) fn open_schedule(
        &mut self,
        now: Moment,
        service: &Service,
        index: u32,
    ) -> &mut Catalog {
        let is_new = self.schedule_of(service, index).is_none();
        if is_new {
            self.trim_catalogs();
        }
        let catalog = self.open_catalog(&service.definition, index);
        if is_new {
            let (framework_id, succeeded_at) = (service.framework_id.clone(), now.clock);
            catalog.schedule = Some(Schedule {
                framework_id,
                succeeded_at,
                failed_at: None,
                verified_at: None,
                round: None,
            });
            (catalog.failure, catalog.prune_error) = (None, None);
        }
        catalog
    }

    /// Applies `BackupCommand::Schedule`. The first backup comes after a full interval, so that a
    /// service that is applied anew after a loss does not at once make an empty backup the newest.
    pub(super) fn follow_schedule(&mut self, now: Moment, instance: &str) -> Vec<Effect> {
        let before = self.snapshot();
        let found = before.service_of_instance(instance);
        let found = found.and_then(|(it, index)| {
            Some((it, before.due_backups(it, now.clock).find(|due| due.1 == index)?))
        });
        let Some((service, (due_at, index))) = found else { return Vec::new() };
        self.open_schedule(now, service, index);
        let Some(schedule) = before.schedule_of(service, index) else { return Vec::new() };
        // One that had to wait for its turn still belongs to the run that made it due.
        let round = before.next_round(now, service, index, Some(due_at));
        match before.plan_backup(now, service, index, round, None) {
            Ok(job) => {
                let id = job.id;
                self.enter_round(now, service, index, round);
                // The retries of one instance must not back up all others each time.
                if round.is_some_and(|it| it.id == id.0) && schedule.failed_at.is_none() {
                    self.align_schedules(now, service);
                }
                self.addons.jobs.backups.insert(job);
                self.advance_job::<Job>(now, id)
            }
            Err(error) => {
                self.open_schedule(now, service, index).record_failure(now, Some(error.clone()));
                self.log_missed_backup(now, instance, error);
                Vec::new()
            }
        }
    }

    /// Returns the volumes that an instance uses at a site, unless they or the agent are lost.
    pub(super) fn readable_volumes(
        &self,
        service: &Service,
        site: &Site,
    ) -> Result<(&Agent, NamedVolumes), JobError> {
        let (_, definition) = service.target(site.index);
        let mut all = service.volumes(self, site);
        all.retain(|(name, _)| definition.volume(name).is_some());
        all.sort_by_key(|(_, volume)| split_serial(volume).map(|(_, serial)| serial));
        let ids = all
            .into_iter()
            .filter_map(|(name, it)| Some((name.to_owned(), it.volume_id()?.clone())));
        let volumes: NamedVolumes = ids.collect();
        let agent = self.agent(&site.agent_id).filter(|agent| {
            agent.check_ready_to_move().is_ok()
                && volumes.values().all(|id| agent.is_available(&(site.role.clone(), id.clone())))
        });
        let lost = || JobError::Lost(definition.instance_name(site.index), site.agent_id.clone());
        Ok((agent.ok_or_else(lost)?, volumes))
    }

    /// Returns the job that backs up an instance where it is now: a new one, or the `earlier` one.
    pub(super) fn plan_backup(
        &self,
        now: Moment,
        service: &Service,
        index: u32,
        round: Option<Round>,
        earlier: Option<Job>,
    ) -> Result<Job, JobError> {
        let Definition { name, role, backup, .. } = &*service.definition;
        let policy = backup.as_ref().ok_or(JobError::NoPolicy)?;
        let instance = self.wanted_instance(role, name, index)?.definition.instance_name(index);
        self.check_conflicts(Activity::Backup, &instance)?;
        let site = self.site_of(service, index)?;
        let site = site.ok_or_else(|| JobError::NoVolumes(instance.clone()))?;
        // A copy that may be outdated must not become the newest backup.
        if self.withholds(&site) {
            return Err(Code::RestoreUnfinished.into());
        }
        // Nor may one that the instance had left before the masters were restored.
        let is_left =
            (self.is_restore_open() || service.unfilled.contains(&index)) && !site.is_occupied();
        if is_left && self.level >= level::COPY_STATES {
            return Err(JobError::CopyOutdated(instance));
        }
        let (agent, volumes) = self.readable_volumes(service, &site)?;
        let definition = service.definition_of_data(index);
        if volumes.is_empty() {
            return Err(JobError::NoVolumes(instance));
        }
        if policy.command.is_some() && self.live_task(service, index).is_none() {
            return Err(JobError::NotRunning(instance));
        }
        let mut job = match earlier {
            Some(job) => {
                Job { agent: agent.checkpoint_id.clone(), phase: JobPhase::Preparing, ..job }
            }
            None => self.new_job(now, JobKind::Backup, (role, name, index), agent)?,
        };
        let catalog = self.catalog(role, name, index);
        let path = definition.repository_path(index, catalog.and_then(|it| it.generation));
        let repository = policy.repository(path);
        let manifest = Manifest { level: definition.required_level(), index, definition };
        let mut listed = catalog.into_iter().flat_map(Catalog::backups);
        let capture = Capture {
            instance,
            token: format!("{}-{}", job.id, job.started_at.as_nanos()),
            volumes: volumes.clone(),
            max_pause_ms: policy.max_pause_ms.unwrap_or(MAX_PAUSE_MS),
            command: policy.command.clone(),
            has_backups: listed.any(|it| it.is_in(&repository) && !it.is_unreadable()),
            origin: (self.level >= level::BACKUP_PROOFS)
                .then(|| Origin { round, ..self.next_origin(now, service, index) }),
            manifest: serde_json::to_string(&manifest).expect("all keys of its maps are strings"),
        };
        job.assign(repository, WorkKind::Backup(capture));
        Ok(Job { volumes, ..job })
    }

    /// Lists a stored backup, and goes on to its check.
    pub(super) fn record_backup(
        &mut self,
        now: Moment,
        job: Job,
        (work, snapshot): (&BackupWork, &Snapshot),
        readers: &[CheckpointId],
    ) {
        let origin = job.origin().cloned();
        let (has_proofs, repository) = (self.level >= level::BACKUP_PROOFS, &work.repository);
        let service = self.service_of_job(&job).expect("due_step() found it").clone();
        let keeps_own_time = self.level >= level::BACKUP_TIMES;
        let catalog = self.open_schedule(now, &service, job.index);
        // A wrong clock on an agent or an earlier leader must not change the order of backups.
        let [start, end] = [job.started_at, now.wall].map(|it| it.as_nanos() / 1_000_000);
        let newest = catalog.choose(Purpose::Latest).map_or(0, |it| it.recency().0);
        let captured_at_ms = if keeps_own_time {
            // The leader's clock may have been set back during the job.
            snapshot.captured_at_ms.clamp(start.min(end), start.max(end))
        } else {
            snapshot.captured_at_ms.min(end).max(start).max(newest)
        };
        let generation = origin.as_ref().map_or(captured_at_ms, |it| it.generation).max(newest);
        origin.iter().for_each(|origin| catalog.descend_from(origin));
        let backup = Arc::new(Backup {
            id: job.id,
            role: job.role.clone(),
            service: job.service.clone(),
            index: job.index,
            framework_id: Some(service.framework_id.clone()),
            repository: repository.clone(),
            snapshot: Snapshot { captured_at_ms, origin, ..snapshot.clone() },
            volumes: job.volumes.keys().cloned().collect(),
            verified_at: None,
            verify_error: None,
            is_expired: false,
            abandoned_by: None,
            sorts_at_ms: (generation != captured_at_ms).then_some(generation),
            stored_by: has_proofs.then(|| job.agent.clone()),
            proof: None,
            is_spared: false,
        });
        catalog.entries.insert_mut(job.id, Arc::clone(&backup));
        // No backup that the catalog lacks can be newer than this one.
        catalog.rescan = None;
        catalog.definition = Arc::new(service.definition_of_data(job.index));
        (catalog.failure, catalog.prune_error) = (None, None);
        if let Some(schedule) = &mut catalog.schedule {
            (schedule.succeeded_at, schedule.failed_at) = (job.created_at, None);
        }
        let job = Job { backup: Some(backup), ..job };
        if has_proofs {
            let others = readers.iter().filter(|it| self.agent_by_checkpoint(it).is_some());
            let readers = others.chain([&job.agent]).cloned().collect();
            let job = self.assign_reader(Job { readers, phase: JobPhase::Checking, ..job });
            self.addons.jobs.backups.insert(job);
        } else {
            self.prune_after_check(now, job);
        }
        self.trim_catalogs();
    }
}
