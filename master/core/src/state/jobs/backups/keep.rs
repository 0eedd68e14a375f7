//! The choice between the two copies that a recovery or a replacement leaves.

use std::sync::Arc;

use resources::resource::Resource;

use super::start::Draft;
use super::target::{Filling, named};
use super::{Job, JobKind, JobPhase};
use crate::state::command::Effect;
use crate::state::command::backup::{JobError, JobId};
use crate::state::jobs::room::Room;
use crate::state::reservations::copies::CopyState;
use crate::state::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::state::reservations::safeguards::SafeguardKind;
use crate::state::services::cycle::DataState;
use crate::state::services::holdings::owner;
use crate::state::services::{Discarded, Replaced, Service, TRASH_GRACE};
use crate::state::{Agent, State};

impl State {
    /// Notes the volumes that a replacement gives up, in the record that is about to be stored.
    pub(crate) fn note_replacement(&mut self, service: &mut Service, instance: &str) -> Option<()> {
        let old = self.service(service.name()).filter(|_| self.has_one_view())?;
        let index = old.index_of(instance)?;
        service.replaced = self.remaining_replaced(old);
        // A replacement that was never ready has less data than the copy before it.
        if old.data_state(index) == DataState::Empty && self.replaced_copy(old, index).is_some() {
            return None;
        }
        let site = self.site_of(old, index).ok()??;
        let volumes = old.volumes(self, &site).into_iter();
        let volumes = volumes.filter_map(|(_, volume)| Discarded::of(&site, volume));
        let volumes = Vec::from_iter(volumes.filter(|it| service.discarded.contains(it)));
        volumes.first()?;
        let id = self.moves.next_id();
        self.moves.backups.last_id = Some(id);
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
            (is_spare && agent.move_of(volume).is_none()).then(|| volume.clone())
        });
        Some((agent, volumes.collect::<Option<_>>()?))
    }

    pub(super) fn remaining_replaced(&self, service: &Service) -> Vec<Replaced> {
        let all = service.replaced.iter();
        all.filter(|it| self.locate_replaced(service, it).is_some()).cloned().collect()
    }

    /// Returns the newest copy that is left of those that an instance's replacements gave up.
    #[must_use]
    pub fn replaced_copy<'a>(
        &'a self,
        service: &'a Service,
        index: u32,
    ) -> Option<(&'a Agent, &'a Replaced)> {
        let mut own = service.replaced.iter().rev().filter(|it| it.index == index);
        own.find_map(|it| Some((self.locate_replaced(service, it)?.0, it)))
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
        let stored = Arc::make_mut(self.services.get_mut(service.name())?);
        stored.discarded.retain(|it| !names.contains(it));
        Some(())
    }
}

impl Draft<'_> {
    /// Returns the superseded volumes of an instance, those of the last recovery last.
    fn superseded<'s>(
        &self,
        state: &'s State,
        index: u32,
    ) -> Vec<(JobId, &'s Agent, &'s Resource)> {
        let is_own = |volume: &Resource| {
            volume.reservation_role() == Some(&self.request.role)
                && owner(volume)
                    .is_some_and(|it| it.service == self.request.service && it.index == index)
        };
        let agents = state.agents();
        let all = agents.flat_map(|agent| agent.superseded().map(move |(id, it)| (id, agent, it)));
        let mut own: Vec<_> = all.filter(|(_, _, volume)| is_own(volume)).collect();
        own.sort_by_key(|(id, ..)| *id);
        own
    }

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
        let all = self.superseded(self.before, index);
        let (_, last, _) =
            all.last().ok_or_else(|| JobError::NothingSuperseded(self.instance(index)))?;
        let job = self.job(JobKind::KeepRecovered, index, last)?;
        for (_, agent, volume) in all {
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
        // A replacement that was never ready has confirmed no write that the old copy lacks.
        let is_unused = service.data_state(index) == DataState::Empty && self.before.has_one_view();
        self.check_unreplicated(index, is_forced || is_unused)?;
        if let Some((_, copy)) = self.before.replaced_copy(service, index)
            && self.superseded(self.before, index).iter().all(|(id, ..)| *id < copy.id)
        {
            self.state.supersede_replaced(service, copy);
        }
        let state = self.state.clone();
        let all = self.superseded(&state, index);
        let &(recovery, agent, _) =
            all.last().ok_or_else(|| JobError::NothingSuperseded(self.instance(index)))?;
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
