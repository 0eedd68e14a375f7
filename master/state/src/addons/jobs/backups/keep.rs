//! The choice between the two copies that a recovery or a replacement leaves.
//!
//! Each `--keep returned` undoes one of them. It needs the agents of both copies, unless that of
//! the newer one is marked gone.

use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::role::Role;

use super::start::Draft;
use super::target::{Filling, named};
use super::{Job, JobKind, JobPhase};
use crate::addons::services::cycle::DataState;
use crate::addons::services::holdings::owner;
use crate::addons::services::{Discarded, Replaced, Service, TRASH_GRACE};
use crate::command::Effect;
use crate::command::backup::JobError;
use crate::placement::room::Room;
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::safeguards::SafeguardKind;
use crate::reservations::volumes::CopyState;
use crate::{Agent, State};

impl Service {
    /// Returns whether an instance has never been ready on the copy that it has now.
    pub(super) fn was_never_ready(&self, index: u32) -> bool {
        self.has_untried_copy(index) && self.data_state(index) != DataState::Returned
    }
}

impl State {
    /// Notes the volumes that a replacement gives up, in the record that is about to be stored.
    pub(crate) fn note_replacement(&mut self, service: &mut Service, instance: &str) -> Option<()> {
        let old = self.service(service.name()).filter(|_| self.has_one_view())?;
        let index = old.index_of(instance)?;
        self.forget_missing_copies(service);
        // A replacement that was never ready has less data than the copy before it.
        if old.data_state(index) == DataState::Empty
            && service.replaced.iter().any(|it| it.index == index)
        {
            return None;
        }
        let site = self.site_of(old, index).ok()??;
        let volumes = old.volumes(self, &site).into_iter();
        let volumes = volumes.filter_map(|(_, volume)| Discarded::of(&site, volume));
        let volumes = Vec::from_iter(volumes.filter(|it| service.discarded.contains(it)));
        volumes.first()?;
        let id = self.addons.jobs.next_id();
        service.never_ready.extend(old.was_never_ready(index).then_some((index, id)));
        self.addons.jobs.backups.last_id = Some(id);
        service.replaced.push(Replaced { index, id, volumes });
        Some(())
    }

    /// Finds a replaced copy, unless it was destroyed, is locked or is in use again.
    fn locate_replaced(
        &self,
        service: &Service,
        copy: &Replaced,
    ) -> Option<(&Agent, Vec<Resource>)> {
        let agent = self.agent_by_checkpoint(&copy.volumes.first()?.checkpoint_id)?;
        let home = self.site_of(service, copy.index).ok().flatten();
        let volumes = copy.volumes.iter().map(|it| {
            let volume = agent.total.find_volume(&it.role, &it.volume_id)?;
            // An operator may have taken it out of the trash.
            let is_spare = self.recorded_state(agent, volume) == CopyState::Trashed
                || home.as_ref().is_none_or(|it| it.agent_id != agent.id);
            (is_spare && agent.job_of(volume).is_none()).then(|| volume.clone())
        });
        Some((agent, volumes.collect::<Option<_>>()?))
    }

    /// Drops the copies that no longer exist from the record that is about to be stored.
    pub(super) fn forget_missing_copies(&self, service: &mut Service) {
        let Some(old) = self.service(service.name()) else { return };
        service.replaced.retain(|it| self.locate_replaced(old, it).is_some());
        let exists = |index, id| self.earlier_copies(old, index).any(|it| it.0 == id);
        service.never_ready.retain(|(index, id)| exists(*index, *id));
    }

    /// Returns the superseded volumes of an instance, those of the last recovery last.
    #[must_use]
    pub fn superseded_volumes(
        &self,
        role: &Role,
        service: &str,
        index: u32,
    ) -> Vec<(JobId, &Agent, &Resource)> {
        let is_own = |volume: &Resource| {
            volume.reservation_role() == Some(role)
                && owner(volume).is_some_and(|it| it.service == service && it.index == index)
        };
        let agents = self.agents_of_instance(service, index);
        let all = agents.flat_map(|agent| agent.superseded().map(move |(id, it)| (id, agent, it)));
        let mut own: Vec<_> = all.filter(|(_, _, volume)| is_own(volume)).collect();
        own.sort_by_key(|(id, ..)| *id);
        own
    }

    fn earlier_copies<'a>(
        &'a self,
        service: &'a Service,
        index: u32,
    ) -> impl Iterator<Item = (JobId, &'a Agent)> {
        let replaced = service.replaced.iter().filter(move |it| it.index == index);
        let replaced =
            replaced.filter_map(move |it| Some((it.id, self.locate_replaced(service, it)?.0)));
        let superseded = self.superseded_volumes(&service.definition.role, service.name(), index);
        replaced.chain(superseded.into_iter().map(|(id, agent, _)| (id, agent)))
    }

    /// Returns the copy that `--keep returned` goes back to, by the recovery or replacement that
    /// left it. A copy that was never ready has no write of its own, so it comes last.
    #[must_use]
    pub fn copy_to_return_to<'a>(
        &'a self,
        service: &'a Service,
        index: u32,
    ) -> Option<(JobId, &'a Agent)> {
        let all = self.earlier_copies(service, index);
        all.max_by_key(|(id, _)| (!service.never_ready.contains(&(index, *id)), *id))
    }

    /// Returns the copy that `--keep returned` goes back to, if a replacement has left it.
    #[must_use]
    pub fn replaced_copy<'a>(
        &'a self,
        service: &'a Service,
        index: u32,
    ) -> Option<(&'a Agent, &'a Replaced)> {
        service.replaced.iter().find(|it| it.index == index)?;
        let (id, agent) = self.copy_to_return_to(service, index)?;
        Some((agent, service.replaced.iter().find(|it| it.id == id)?))
    }

    /// Takes a replaced copy out of the trash, and locks it as a recovery would have. It thus stays
    /// safe if the job that goes back to it fails.
    fn supersede_replaced(&mut self, service: &Service, copy: &Replaced) -> Option<()> {
        let (agent, volumes) = self.locate_replaced(service, copy)?;
        let (agent_id, Replaced { id, volumes: names, .. }) = (agent.id.clone(), copy);
        let agent = self.agent_mut(&agent_id)?;
        agent.remove_safeguard(SafeguardKind::Trashed, &volumes);
        let parts = volumes.into_iter().map(|resource| Part { resource, depth: 0 }).collect();
        agent.ownership.locks.insert_mut(*id, Lock { kind: LockKind::Superseded, parts });
        let stored = Arc::make_mut(self.addons.services.get_mut(service.name())?);
        stored.discarded.retain(|it| !names.contains(it));
        Some(())
    }
}

impl Draft<'_> {
    pub(super) fn keep_recovered(&mut self, index: u32) -> Result<JobId, JobError> {
        // A running job may be going back to these volumes.
        if let Ok(service) = self.service(index)
            && self
                .before
                .restore_of(service, index)
                .is_some_and(|it| matches!(it.kind, JobKind::KeepReturned(_)))
            && self.before.has_one_view()
        {
            self.check_idle(service, index)?;
        }
        let all = self.before.superseded_volumes(&self.request.role, &self.request.service, index);
        let (_, last, _) =
            all.last().ok_or_else(|| JobError::NothingSuperseded(self.instance(index)))?;
        let job = self.job(JobKind::KeepRecovered, index, last)?;
        // A copy on another agent has other writes, and so needs a choice of its own.
        let last = &last.id;
        let is_chosen = |it: &Agent| it.id == *last || !self.before.has_volume_records();
        let chosen = Vec::from_iter(all.iter().filter(|it| is_chosen(it.1)).copied());
        for (_, agent, volume) in chosen {
            agent.check_trashable(volume)?;
            let agent = self.state.agent_mut(&agent.id).expect("found above");
            let volumes = std::slice::from_ref(volume);
            agent.put_in_trash(volumes, self.now.clock + TRASH_GRACE, self.principal);
            agent.unclaim(volumes);
            agent.bump_version(self.now.index);
            self.effects.push(Effect::CapacityChanged(agent.id.clone()));
        }
        Ok(self.store(Job { phase: JobPhase::Finished, ended_at: Some(self.now.wall), ..job }))
    }

    pub(super) fn keep_returned(&mut self, index: u32, is_forced: bool) -> Result<JobId, JobError> {
        let service = self.service(index)?;
        let before = self.before;
        if !before.has_one_view() {
            self.check_unreplicated(index, is_forced)?;
        }
        let found = before.copy_to_return_to(service, index);
        let (recovery, agent) =
            found.ok_or_else(|| JobError::NothingSuperseded(self.instance(index)))?;
        // A replacement that was never ready has confirmed no write that the old copy lacks.
        let is_unused = service.data_state(index) == DataState::Empty;
        self.check_unreplicated(index, is_forced || is_unused)
            .map_err(|_| JobError::ReturnsOutdated(self.instance(index), agent.id.clone()))?;
        if let Some((_, copy)) = before.replaced_copy(service, index) {
            self.state.supersede_replaced(service, copy);
        }
        let state = self.state.clone();
        let agent = state.agent(&agent.id).expect("found above");
        let all = state.superseded_volumes(&self.request.role, service.name(), index);
        let kind = JobKind::KeepReturned(recovery);
        if let Some(job) = self.before.restore_of(service, index).filter(|it| it.kind == kind) {
            return Ok(self.store(Job { is_forced: is_forced || job.is_forced, ..job.clone() }));
        }
        self.check_idle(service, index)?;
        self.check_usable(agent)?;
        let volumes = named(all.iter().filter(|(id, ..)| *id == recovery).map(|(_, _, it)| *it));
        if service.target(index).1.volumes.iter().any(|it| !volumes.contains_key(&it.name)) {
            return Err(JobError::VolumesChanged(agent.id.clone()));
        }
        // The instance must be able to start there again.
        Filling { kind, service, index, backup: None, only: None, home: None }
            .place_plain(&mut Room::unreserved(agent), agent)?;
        let phase = JobPhase::Stopping;
        let job = Job { phase, volumes, is_forced, ..self.job(kind, index, agent)? };
        self.state.check_new_volumes(&job, agent)?;
        self.state.check_replaceable(&job, service)?;
        Ok(self.store(job))
    }
}
