//! What a service requires of the move of an instance: its placement holds on the target, and a
//! replacement or a deletion takes precedence.

use resources::resource::Resource;
use resources::types::id::{AgentId, CheckpointId};

use super::{Move, Phase};
use crate::addons::services::borrowed::is_borrowed;
use crate::addons::services::holdings::{Holdings, instance_labels};
use crate::addons::services::{Lifecycle, Service};
use crate::agents::Agent;
use crate::command::moves::MoveSubject;
use crate::command::{Code, Effect};
use crate::placement::choice::Chooser;
use crate::reservations::safeguards::volume_name;
use crate::{Moment, State};

impl State {
    /// Returns the service and index of an instance.
    #[must_use]
    pub fn service_of_instance(&self, name: &str) -> Option<(&Service, u32)> {
        let service = self.service(name.rsplit_once('-')?.0)?;
        Some((service, service.index_of(name)?))
    }

    /// Returns the service and index of the instance that a subject names.
    #[must_use]
    pub fn service_of_subject(&self, subject: &MoveSubject) -> Option<(&Service, u32)> {
        let MoveSubject::Instance { name, .. } = subject else { return None };
        self.service_of_instance(name)
    }

    /// Returns the subject that moves an instance, and the agent that has it. Visits every agent.
    #[must_use]
    pub fn locate_instance(&self, name: &str) -> Option<(MoveSubject, AgentId)> {
        let (service, index) = self.service_of_instance(name)?;
        let holdings = Holdings::of(self, service.name());
        let agent_id = service.home(self, &holdings, index).site()?.agent_id.clone();
        let labels = instance_labels(service.name(), index);
        Some((
            MoveSubject::Instance {
                name: name.to_owned(),
                labels,
                borrowed: service.borrowed_by(index),
            },
            agent_id,
        ))
    }

    /// Checks the placement on the target, also against the targets of other running moves.
    pub(crate) fn check_placement(
        &self,
        subject: &MoveSubject,
        target: &Agent,
    ) -> Result<(), Code> {
        let Some((service, index)) = self.service_of_subject(subject) else { return Ok(()) };
        let holdings = Holdings::of(self, service.name());
        let is_occupied = service.sites(&holdings, index).iter().any(|it| it.is_occupied());
        if index >= service.desired() && !(self.has_budget() && is_occupied) {
            return Ok(());
        }
        let taken = self.taken_domains(service, &holdings, |other, _| other != index);
        let placement = &service.definition.placement;
        let chooser = Chooser { state: self, placement, taken: &taken };
        chooser.check(target).map_err(|rule| Code::BreaksPlacement(rule.into()))
    }

    /// Returns whether a move can begin its final pass as soon as its instance has stopped.
    #[must_use]
    pub fn awaits_stop(&self, job: &Move) -> bool {
        let has_nothing_to_copy = job.phase == Phase::Preparing
            && job.volumes.is_empty()
            && self.is_prepared(&job.operation_ids);
        let is_ready = |id: &CheckpointId| {
            self.agent_by_checkpoint(id).is_some_and(|it| it.check_ready_to_move().is_ok())
        };
        (has_nothing_to_copy || job.copied_at.is_some())
            && is_ready(&job.source)
            && is_ready(&job.target)
    }

    /// Returns whether a move may lock its source. A task that has not been told to stop is the
    /// disruption budget's to kill.
    pub(super) fn may_stop(&self, job: &Move) -> bool {
        let found = self.service_of_subject(&job.request.subject).filter(|_| self.has_budget());
        let Some((service, index)) = found else {
            // No task is killed while the final pass could not follow.
            let is_live = job.request.subject.stack().is_some() && job.phase == Phase::Copying;
            return !is_live || self.awaits_stop(job);
        };
        let is_stopped = || self.live_task(service, index).is_none_or(|it| it.kill.is_some());
        self.awaits_stop(job) && (job.request.overrides_budget || is_stopped())
    }

    /// Returns the name of the instance that has borrowed a volume and belongs on its agent.
    pub(crate) fn borrower_on(&self, agent: &Agent, volume: &Resource) -> Option<String> {
        let user = self.user_of(volume).filter(|_| is_borrowed(volume))?;
        let (service, holdings) = (self.service(user.service)?, Holdings::of(self, user.service));
        let home = service.home(self, &holdings, user.index).site()?;
        (home.agent_id == agent.id).then(|| service.definition.instance_name(user.index))
    }

    /// Checks that a move keeps each instance with its borrowed volumes, and that the move of an
    /// instance takes no other volume along.
    pub(super) fn check_borrowed(
        &self,
        subject: &MoveSubject,
        source: &CheckpointId,
        volumes: &[Resource],
    ) -> Result<(), Code> {
        let MoveSubject::Instance { borrowed, .. } = subject else {
            let agent = self.agent_by_checkpoint(source);
            let user = volumes.iter().find_map(|it| self.borrower_on(agent?, it));
            return user.map_or(Ok(()), |it| Err(Code::MovesWithInstance(subject.clone(), it)));
        };
        let Some((service, index)) = self.service_of_subject(subject) else { return Ok(()) };
        if service.borrowed_by(index) != *borrowed {
            return Err(Code::BorrowedChanged(subject.clone()));
        }
        let mut names = volumes.iter().filter(|it| is_borrowed(it)).filter_map(volume_name);
        let other = names.find(|it| !borrowed.is_empty() && !borrowed.contains(it));
        other.map_or(Ok(()), |(_, id)| Err(Code::ReservationHasOtherVolume(subject.clone(), id)))
    }

    /// Checks that the service is not giving up the instance's place or volumes on these agents.
    pub(super) fn check_service_keeps(
        &self,
        subject: &MoveSubject,
        agents: [&CheckpointId; 2],
        volumes: &[Resource],
    ) -> Result<(), Code> {
        self.check_borrowed(subject, agents[0], volumes)?;
        let Some((service, index)) = self.service_of_subject(subject) else { return Ok(()) };
        let mut abandoned = service.abandoned.iter().filter(|it| it.index == index);
        let mut discarded = service.discarded.iter().filter(|it| it.checkpoint_id == *agents[0]);
        if matches!(service.lifecycle, Lifecycle::Deleting { .. }) {
            Err(Code::ServiceBeingDeleted(subject.clone()))
        } else if abandoned.any(|it| agents.contains(&&it.checkpoint_id)) {
            Err(Code::BeingReplaced(subject.clone()))
        } else if discarded.any(|it| volumes.iter().any(|v| v.volume_id() == Some(&it.volume_id))) {
            Err(Code::VolumeBeingDeleted(subject.clone()))
        } else {
            Ok(())
        }
    }

    fn moves_of_service<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Move> {
        self.running_moves().filter(move |job| {
            job.instance().and_then(|it| it.rsplit_once('-')).is_some_and(|(of, _)| of == name)
        })
    }

    /// Fails the moves that a change of their service rules out, so that their locks do not block
    /// its cleanup.
    pub(crate) fn review_moves_of_service(&mut self, now: Moment, name: &str) -> Vec<Effect> {
        let ids: Vec<_> = self.moves_of_service(name).map(|job| job.id).collect();
        ids.into_iter().flat_map(|id| self.advance_job::<Move>(now, id)).collect()
    }
}
