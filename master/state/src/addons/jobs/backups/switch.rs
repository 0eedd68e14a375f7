//! The conditions under which a restore, recovery or clone switches, and what that changes in its
//! service and catalog.

use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;

use super::target::named;
use super::{Job, JobKind, JobPhase};
use crate::addons::jobs::switch::{Fate, Switch};
use crate::addons::services::Service;
use crate::addons::services::borrowed::is_borrowed;
use crate::addons::services::cycle::{DataState, StartReason};
use crate::addons::services::holdings::{Holdings, Site};
use crate::command::backup::JobError;
use crate::command::{Code, Effect, level};
use crate::placement::choice::Chooser;
use crate::reservations::ownership::locks::LockKind;
use crate::reservations::safeguards::{Safeguard, SafeguardKind, volume_name};
use crate::{Agent, Moment, State};

impl Agent {
    /// Returns the volumes that recoveries have replaced, unless they are in the trash. Each comes
    /// with the id of its recovery.
    pub fn superseded(&self) -> impl Iterator<Item = (JobId, &Resource)> {
        let locks = self.ownership.locks.iter().filter(|(_, it)| it.kind == LockKind::Superseded);
        let volumes = locks.flat_map(|(id, lock)| lock.volumes().map(|volume| (*id, volume)));
        volumes.filter_map(|(id, volume)| Some((id, self.volume_named_like(volume)?))).filter(
            |(_, it)| self.safeguard(it).map(Safeguard::kind) != Some(SafeguardKind::Trashed),
        )
    }

    pub(super) fn check_trashable(&self, volume: &Resource) -> Result<(), JobError> {
        let is_protected = self.safeguard(volume) == Some(&Safeguard::Protected);
        match volume.volume_id().filter(|_| is_protected) {
            Some(id) => Err(JobError::Protected(id.clone())),
            None => Ok(self.check_not_locked(std::slice::from_ref(volume))?),
        }
    }
}

impl State {
    pub(super) fn kill_instance(&mut self, service: &Service, index: u32) -> Vec<Effect> {
        let task_id = self.live_task(service, index).map(|task| task.task_id.clone());
        task_id.map(|id| self.kill(&service.framework_id, &id, None).1).unwrap_or_default()
    }

    /// Returns the instance's sites, each with the volumes that the switch takes from it.
    fn old_volumes(&self, job: &Job, service: &Service) -> Vec<(Site, Vec<Resource>)> {
        let holdings = Holdings::of(self, service.name());
        let sites = service.sites(&holdings, job.index).into_iter();
        let sites = sites.filter(|site| site.role == job.role).map(|site| {
            let is_replaced =
                |name| site.checkpoint_id != job.agent || job.volumes.contains_key(name);
            let volumes = service.volumes(self, site).into_iter();
            let volumes = volumes.filter(|(name, _)| is_replaced(*name)).map(|(_, it)| it.clone());
            (site.clone(), volumes.collect())
        });
        sites.collect()
    }

    /// Returns the agent of the volumes that a running recovery replaces, if the log has them as
    /// intact. Only the leader knows whether that agent is connected.
    #[must_use]
    pub fn intact_source(&self, job: &Job) -> Option<&Agent> {
        let is_recovering = job.kind == JobKind::Recover && job.is_running();
        let service = self.service_of_job(job).ok().filter(|_| is_recovering)?;
        let site = self.site_of(service, job.index).ok()??;
        let (agent, volumes) = self.readable_volumes(service, &site).ok()?;
        (!volumes.is_empty()).then_some(agent)
    }

    /// Returns whether the agents have confirmed that no process uses the old volumes.
    pub(super) fn is_vacated(&self, job: &Job, service: &Service) -> bool {
        self.old_volumes(job, service).iter().all(|(site, volumes)| {
            let agent = self.agent(&site.agent_id).filter(|_| !volumes.is_empty());
            agent.is_none_or(|it| {
                it.accepts_operations().is_ok() && it.check_unused(volumes).is_ok()
            })
        })
    }

    /// Checks that a job may switch: the placement holds, and the old volumes may go to the trash.
    pub(super) fn check_replaceable(&self, job: &Job, service: &Service) -> Result<(), JobError> {
        if self.is_restore_open() {
            return Err(Code::RestoreUnfinished.into());
        }
        let sites = self.old_volumes(job, service);
        let stays = sites.iter().any(|(it, old)| it.checkpoint_id == job.agent && !old.is_empty());
        // An ACCEPT that was in flight when the job started may have taken the failure domain.
        if let Some(agent) = self.agent_by_checkpoint(&job.agent).filter(|_| !stays) {
            let holdings = Holdings::of(self, service.name());
            let taken = self.taken_domains(service, &holdings, |other, _| other != job.index);
            let placement = &service.definition.placement;
            Chooser { state: self, placement, taken: &taken }.check(agent).map_err(|rule| {
                JobError::Unsuitable(agent.id.clone(), Code::BreaksPlacement(rule.into()).into())
            })?;
        }
        for (site, volumes) in &sites {
            let Some(agent) = self.agent(&site.agent_id) else { continue };
            agent.check_not_locked(volumes)?;
            if job.kind != JobKind::Recover {
                let mut own = volumes.iter().filter(|it| !is_borrowed(it));
                own.try_for_each(|volume| agent.check_trashable(volume))?;
            }
        }
        Ok(())
    }

    /// Unlocks the job's volumes, and takes the old ones from the instance.
    pub(super) fn switch_volumes(
        &mut self,
        now: Moment,
        job: Job,
    ) -> Result<Vec<Effect>, JobError> {
        let mut service = self.service_of_job(&job)?.clone();
        self.check_replaceable(&job, &service)?;
        self.forget_missing_copies(&mut service);
        let (sites, is_recovery) = (self.old_volumes(&job, &service), job.kind == JobKind::Recover);
        if is_recovery && self.has_one_view() && service.was_never_ready(job.index) {
            service.never_ready.insert((job.index, job.id));
        }
        // An ACCEPT that was in flight at the start of a recovery may have launched another task.
        let mut effects = self.kill_instance(&service, job.index);

        service.abandoned.retain(|it| it.index != job.index || it.checkpoint_id != job.agent);
        let mut old = Vec::new();
        service.end_loans(job.index, |name| job.volumes.contains_key(name));
        for (site, mut volumes) in sites.into_iter().filter(|(_, volumes)| !volumes.is_empty()) {
            if site.checkpoint_id != job.agent {
                service.abandon(&site, is_recovery && job.is_forced);
            }
            // A borrowed volume stays its owner's, but no longer has the instance's newest data.
            for name in volumes.iter().filter(|it| is_borrowed(it)).filter_map(volume_name) {
                if let Some(agent) = self.agent_mut(&site.agent_id) {
                    agent.note_replaced(&name, now.wall);
                }
            }
            volumes.retain(|it| !is_borrowed(it));
            if !volumes.is_empty() {
                old.push((site.agent_id, volumes));
            }
        }
        let successor = &|old: &Resource| {
            Some((job.role.clone(), job.volumes.get(named([old]).keys().next()?)?.clone()))
        };
        let fate = if is_recovery { Fate::Superseded } else { Fate::Trashed };
        let (lock, target, principal) = (job.lock_id(), &job.agent, job.principal.as_ref());
        effects.extend(self.switch(now, Switch { lock, target, old, successor, fate, principal }));

        self.catalog_of_job(&job).into_iter().for_each(|catalog| catalog.follow_switch(&job));
        let pauses = self.level >= level::BACKUP_PROOFS && self.pauses_backups(&job);
        let catalog = self.catalog_of_job(&job);
        if let Some(catalog) = catalog.filter(|_| is_recovery || job.kind == JobKind::Clone) {
            catalog.generation = Some(job.id);
            if let Some(backup) = job.backup.as_ref().filter(|_| pauses) {
                catalog.paused_target = Some(backup.repository.target.clone());
            }
            // The cause of the last failure is gone, so an overdue backup starts at once.
            catalog.schedule.iter_mut().for_each(|schedule| schedule.failed_at = None);
        }
        self.record_new_data(now, &job, &mut service);
        effects.extend(self.withdraw_member_attempt(now, &mut service));
        self.addons.services.insert_mut(job.service.clone(), Arc::new(service));
        self.end_job(now, job, JobPhase::Finished);
        Ok(effects)
    }

    /// Records how an instance starts on the volumes that a job has switched to.
    fn record_new_data(&self, now: Moment, job: &Job, service: &mut Service) {
        // The backups of a clone that has never been ready still hold the data of its original.
        let was_cloned = service.data_state(job.index) == DataState::Cloned;
        let was_unfilled = service.unfilled.remove(&job.index);
        service.cycle.forget_start(job.index);
        // The restored data has its own list of members.
        if job.group.is_some() && self.has_one_view() {
            service.member_changes.due.clear();
        }
        if matches!(job.kind, JobKind::KeepReturned(_)) {
            if self.has_one_view() {
                let start = (StartReason::Restart, DataState::Returned);
                service.cycle.start_on(job.index, start, now, false);
                service.keep_member(job.index);
            }
        } else if self.level >= level::BACKUP_PROOFS {
            let is_cloned = job.backup.as_ref().is_some_and(|it| it.service != job.service);
            let data =
                if is_cloned || was_cloned { DataState::Cloned } else { DataState::Restored };
            let is_whole =
                job.group.is_some() || job.kind == JobKind::Clone || is_cloned && was_unfilled;
            // A file without the key may take `bootstrap` as a reason to delete the data.
            let founds = is_whole && service.definition.replicated;
            let reason = if founds { StartReason::Bootstrap } else { StartReason::Restart };
            service.cycle.start_on(job.index, (reason, data), now, job.group.is_some());
        }
    }
}
