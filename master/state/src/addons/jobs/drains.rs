//! The job that takes the instances of services off an agent, within their disruption budgets, and
//! on request the labelled reservations of other frameworks.
//!
//! ```text
//! Moving ──► Stopping ──► the agent is drained
//! ```
//!
//! While it is `Moving`, the agent is deactivated and one move runs at a time. `Stopping` is Mesos'
//! drain (`agents/activation.rs`), except that a serving instance is spared until the budget lets
//! it stop. A drain without moves starts there. Until its turn, an instance restarts in place.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use resources::types::id::{AgentId, CheckpointId, FrameworkId, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Move, Phase};
use crate::addons::services::Service;
use crate::addons::services::holdings::{Holdings, instance_labels, owner};
use crate::command::moves::{DrainAction, DrainRequest, MoveRequest, MoveSubject};
use crate::command::{Code, Effect, Message, Rejection, Response, level};
use crate::reservations::safeguards::volume_name;
use crate::{Activation, Agent, Moment, State, Task};

/// Failed moves in a row at which a drain fails. A move also fails if its target is drained too.
const FAILED_MOVES_MAX: usize = 3;
/// Maximum number of moves that the record of a drain lists.
const LISTED_MOVES_MAX: usize = 1_000;

/// The record of an agent's latest drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainJob {
    /// The agent's work directory.
    pub checkpoint_id: CheckpointId,
    /// The drain's parameters.
    pub request: DrainRequest,
    /// The principal that started it.
    pub principal: Option<Principal>,
    /// The current phase.
    pub phase: DrainPhase,
    /// The activation that the agent gets back if the drain is cancelled or fails.
    pub before: Activation,
    /// The moves that it has started, oldest first.
    pub moves: Vec<JobId>,
    /// Whether the instance of the last move was healthy before, and so must be again.
    pub expects_health: bool,
    /// The instances that keep running until the budget lets them stop.
    pub spared: BTreeSet<String>,
    /// Wall time of its start, for display.
    pub started_at: Timestamp,
}

/// The phase of a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainPhase {
    /// Instances move to other agents.
    Moving,
    /// The agent is draining or drained.
    Stopping,
    /// An operator cancelled the drain or its move.
    Cancelled,
    /// The drain ended with this error.
    Failed(Message),
}

/// The next step of a drain in the phase `Moving`.
#[derive(Debug)]
pub enum DrainStep<'a> {
    /// Wait for the end of a move from the agent.
    AwaitMove(&'a Move),
    /// Wait until the instance of this move is healthy on its new agent.
    AwaitHealth(&'a Move),
    /// Move one of these.
    Move(Vec<MoveSubject>),
    /// Enter this phase.
    Enter(DrainPhase),
}

impl State {
    /// Returns the latest drain of each agent.
    pub fn drains(&self) -> impl Iterator<Item = (&Agent, &DrainJob)> {
        let jobs = self.addons.jobs.drains.values();
        jobs.filter_map(|job| Some((self.agent_by_checkpoint(&job.checkpoint_id)?, &**job)))
    }

    /// Returns an agent's latest drain.
    #[must_use]
    pub fn drain_of(&self, agent: &Agent) -> Option<&DrainJob> {
        self.addons.jobs.drains.get(&agent.checkpoint_id).map(Arc::as_ref)
    }

    /// Returns whether a drain is moving the instances of an agent.
    #[must_use]
    pub fn is_evacuating(&self, agent: &Agent) -> bool {
        self.drain_of(agent).is_some_and(|job| job.phase == DrainPhase::Moving)
    }

    /// Returns whether a drain is moving the labelled reservations of an agent.
    pub(super) fn moves_reservations_off(&self, agent: &Agent) -> bool {
        self.is_evacuating(agent)
            && self.drain_of(agent).is_some_and(|job| job.request.moves_reservations())
    }

    /// Returns the instances that the drain of an agent has yet to stop. One that was replaced,
    /// moved or scaled away since no longer counts.
    pub fn spared_instances<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> impl Iterator<Item = (&'a Service, u32)> {
        let names = self.drain_of(agent).into_iter().flat_map(|job| &job.spared);
        let instances = names.filter_map(|name| self.service_of_instance(name));
        instances.filter(|(service, index)| is_placed_on(agent, service, *index))
    }

    /// Returns the agent whose drain has yet to stop an instance.
    #[must_use]
    pub fn drain_awaiting(&self, service: &Service, index: u32) -> Option<&Agent> {
        let mut jobs = self.drains().filter(|(_, job)| !job.spared.is_empty());
        let found = jobs.find(|(agent, job)| {
            job.spared.contains(&service.definition.instance_name(index))
                && is_placed_on(agent, service, index)
        });
        found.map(|(agent, _)| agent)
    }

    /// Returns whether a drain lets an instance start on an agent that is not offered.
    #[must_use]
    pub fn restarts_in_place(&self, agent: &Agent, framework_id: &FrameworkId, name: &str) -> bool {
        let waits = |job: &DrainJob| job.phase == DrainPhase::Moving || job.spared.contains(name);
        self.drain_of(agent).is_some_and(waits) && self.service_of(framework_id).is_some()
    }

    /// Returns whether a drain leaves a task running for now.
    pub(crate) fn is_spared(&self, task: &Task) -> bool {
        let agent = self.agent(&task.agent_id);
        agent.is_some_and(|it| self.restarts_in_place(it, &task.framework_id, task.name.as_str()))
    }

    /// Returns what a drain moves: the instances that belong on an agent, the volumes that it keeps
    /// of instances that run elsewhere, and on request its labelled reservations. Scans the
    /// cluster's resources for each service.
    #[must_use]
    pub fn subjects_on(&self, agent: &Agent) -> Vec<MoveSubject> {
        let names: BTreeSet<&str> =
            agent.total.iter().filter_map(|it| self.user_of(it)).map(|it| it.service).collect();
        let mut subjects = Vec::new();
        for service in names.into_iter().filter_map(|name| self.service(name)) {
            let holdings = Holdings::of(self, service.name());
            for site in
                service.all_sites(&holdings).into_iter().filter(|it| it.agent_id == agent.id)
            {
                let home = service.home(self, &holdings, site.index).site();
                if home == Some(site) {
                    subjects.push(instance_subject(service, site.index));
                } else if home.is_none_or(|it| it.agent_id != agent.id) {
                    let volumes = service.volumes(self, site).into_iter();
                    let names = volumes.filter_map(|(_, volume)| volume_name(volume));
                    subjects.extend(names.map(|(role, id)| MoveSubject::Volume(role, id)));
                }
            }
        }
        if self.moves_reservations_off(agent) {
            // The reservation of a borrowed volume moves with its instance.
            let borrowed = agent.total.volumes().filter(|it| self.borrower_on(agent, it).is_some());
            let carried: BTreeSet<_> = borrowed.map(|it| &it.reservations).collect();
            let stacks =
                agent.movable_reservations().into_iter().filter(|it| !carried.contains(it));
            subjects.extend(stacks.map(|stack| MoveSubject::reservation(&agent.id, stack)));
        }
        subjects
    }

    /// Returns the moves of a drain that have failed since its last success, newest first.
    pub fn failed_moves<'a>(&'a self, job: &'a DrainJob) -> impl Iterator<Item = &'a Move> {
        let moves = job.moves.iter().rev().filter_map(|id| self.find_move(*id));
        moves.take_while(|it| matches!(it.phase, Phase::Failed(_)))
    }

    /// Returns the next step of a drain in the phase `Moving`.
    #[must_use]
    pub fn drain_step<'a>(&'a self, agent: &Agent, job: &'a DrainJob) -> DrainStep<'a> {
        if let Some(running) = self.running_moves().find(|it| it.source == agent.checkpoint_id) {
            return DrainStep::AwaitMove(running);
        }
        if let Some(last) = job.moves.last().and_then(|id| self.find_move(*id)) {
            if last.phase == Phase::Cancelled {
                return DrainStep::Enter(DrainPhase::Cancelled);
            }
            if let Phase::Failed(reason) = &last.phase
                && self.failed_moves(job).count() >= FAILED_MOVES_MAX
            {
                let MoveRequest { subject, source, target, .. } = last.request.clone();
                let code = Code::MoveFailed(last.id, subject, source, target, reason.clone());
                return DrainStep::Enter(DrainPhase::Failed(code.into()));
            }
            // Budgets are per service. This keeps a faulty target from taking an instance of each,
            // and keeps the source's copy from being marked gone before the new one has worked.
            let moved = self.service_of_subject(&last.request.subject);
            let is_stopped = moved.is_some_and(|(service, index)| service.is_stopped(index));
            let must_recover = job.expects_health && !is_stopped && !job.request.overrides_budget;
            if must_recover
                && last.phase == Phase::Finished
                && !self.is_available(&last.request.subject)
            {
                return DrainStep::AwaitHealth(last);
            }
        }
        // An unavailable volume cannot be copied. Its disk may yet be repaired, so a drain that
        // would remove the agent waits for the operator.
        let may_leave = self.level >= level::AGENT_CHOICE && !job.request.mark_gone;
        let stays = |it: &MoveSubject| may_leave && agent.unavailable_volume_of(it).is_some();
        match self.subjects_on(agent) {
            subjects if subjects.iter().all(stays) => DrainStep::Enter(DrainPhase::Stopping),
            subjects => DrainStep::Move(subjects),
        }
    }

    fn is_available(&self, subject: &MoveSubject) -> bool {
        let found = self.service_of_subject(subject);
        found.is_none_or(|(service, index)| self.budget(service).is_available(index))
    }
}

/// Commands.
impl State {
    pub(super) fn apply_drain(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        action: &DrainAction,
    ) -> Result<Vec<Effect>, Rejection> {
        let agent = Arc::clone(self.known_agent(agent_id)?);
        let job = self.drain_of(&agent).filter(|job| job.phase == DrainPhase::Moving).cloned();
        match (action, job) {
            (DrainAction::Start(request), _) => self.start_drain(now, principal, agent_id, request),
            (DrainAction::Cancel, _) => {
                self.dismiss_drain(&agent);
                Ok(self.abandon_drain(now, &agent, DrainPhase::Cancelled))
            }
            (DrainAction::Move(request), Some(job)) => {
                self.move_for_drain(now, &agent, job, request)
            }
            (DrainAction::Advance, Some(job)) => Ok(self.advance_drain(now, &agent, &job)),
            (DrainAction::Move(_) | DrainAction::Advance, None) => Ok(Vec::new()),
        }
    }

    /// Returns an agent's drain, if it has not ended.
    fn running_drain(&self, agent: &Agent) -> Option<&DrainJob> {
        // A restore deactivates a draining agent before its job is ended.
        let is_draining =
            matches!(agent.activation, Activation::Draining(_) | Activation::Deactivated);
        self.drain_of(agent).filter(|job| match job.phase {
            DrainPhase::Moving => true,
            DrainPhase::Stopping => is_draining,
            DrainPhase::Cancelled | DrainPhase::Failed(_) => false,
        })
    }

    /// Starts a drain, or replaces the parameters of the running one.
    pub(crate) fn start_drain(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        request: &DrainRequest,
    ) -> Result<Vec<Effect>, Rejection> {
        let agent = Arc::clone(self.known_agent(agent_id)?);
        self.check_drainable(&agent)?;
        // The drain would end without the volumes that the log lacks.
        if request.copy.is_some() && self.level >= level::DRAINS_IN_SYNC {
            agent.check_in_sync()?;
        }
        if !self.has_budget() {
            return Ok(self.drain(now, &agent, request.max_grace, request.mark_gone));
        }
        if self.running_drain(&agent).is_none() {
            self.log_drain(now, principal, agent_id, &DrainPhase::Moving);
        }
        let mut job = self.running_drain(&agent).cloned().unwrap_or_else(|| DrainJob {
            checkpoint_id: agent.checkpoint_id.clone(),
            request: request.clone(),
            principal: None,
            phase: DrainPhase::Moving,
            before: agent.activation,
            moves: Vec::new(),
            expects_health: false,
            spared: BTreeSet::new(),
            started_at: now.wall,
        });
        (job.request, job.principal) = (request.clone(), principal.cloned());
        let mut effects = Vec::new();
        if request.overrides_budget {
            let moves = self.running_moves().filter(|it| it.source == agent.checkpoint_id);
            for id in moves.map(|it| it.id).collect::<Vec<_>>() {
                effects.extend(self.force_move(now, id));
            }
        }
        if request.copy.is_some() {
            self.store_drain(DrainJob {
                phase: DrainPhase::Moving,
                spared: BTreeSet::new(),
                ..job
            });
            effects.extend(self.set_activation(agent_id, Activation::Deactivated));
            return Ok(effects);
        }
        job.spared.extend(self.serving_instances(&agent));
        job.spared.retain(|_| !request.overrides_budget);
        self.store_drain(DrainJob { phase: DrainPhase::Stopping, ..job });
        effects.extend(self.drain(now, &agent, request.max_grace, request.mark_gone));
        Ok(effects)
    }

    /// Returns the names of an agent's instances that need the budget in order to stop.
    fn serving_instances(&self, agent: &Agent) -> Vec<String> {
        let frameworks: BTreeSet<_> = agent.tasks.keys().map(|it| &it.framework_id).collect();
        let mut names = Vec::new();
        for service in frameworks.into_iter().filter_map(|id| self.service_of(id)) {
            let budget = self.budget(service);
            for (index, task) in self.live_tasks(service) {
                if task.agent_id == agent.id && !budget.is_down(index) {
                    names.push(service.definition.instance_name(index));
                }
            }
        }
        names
    }

    fn store_drain(&mut self, job: DrainJob) {
        self.addons.jobs.drains.insert_mut(job.checkpoint_id.clone(), Arc::new(job));
        let gone =
            self.addons.jobs.drains.keys().filter(|id| self.agent_by_checkpoint(id).is_none());
        for id in gone.cloned().collect::<Vec<_>>() {
            self.addons.jobs.drains.remove_mut(&id);
        }
    }

    fn move_for_drain(
        &mut self,
        now: Moment,
        agent: &Agent,
        mut job: DrainJob,
        request: &MoveRequest,
    ) -> Result<Vec<Effect>, Rejection> {
        let step = self.drain_step(agent, &job);
        if !matches!(step, DrainStep::Move(due) if due.contains(&request.subject)) {
            return Ok(Vec::new());
        }
        // Two drains may have chosen the same failure domain from one view of the state.
        if self.level >= level::AGENT_CHOICE && self.check_declared_placement(request).is_err() {
            return Ok(Vec::new());
        }
        // After a failed move, the instance may be down only because that move stopped it.
        let is_retry = self.failed_moves(&job).any(|it| it.request.subject == request.subject);
        job.expects_health = is_retry && job.expects_health || self.is_available(&request.subject);
        job.moves.drain(..job.moves.len().saturating_sub(LISTED_MOVES_MAX - 1));
        job.moves.push(self.addons.jobs.next_id());
        let overrides_budget = job.request.overrides_budget;
        let request = MoveRequest { overrides_budget, ..request.clone() };
        let (_, effects) = self.start_move(now, job.principal.as_ref(), &request)?;
        self.store_drain(job);
        Ok(effects)
    }

    fn advance_drain(&mut self, now: Moment, agent: &Agent, job: &DrainJob) -> Vec<Effect> {
        let DrainStep::Enter(mut phase) = self.drain_step(agent, job) else { return Vec::new() };
        if phase == DrainPhase::Stopping {
            let request = DrainRequest { copy: None, target: None, ..job.request };
            match self.start_drain(now, job.principal.as_ref(), &agent.id, &request) {
                Ok(effects) => return effects,
                Err(it) => phase = DrainPhase::Failed(Code::Rejected(Box::new(it)).into()),
            }
        }
        self.abandon_drain(now, agent, phase)
    }

    /// Ends a running drain and cancels its move. Instances that have moved stay where they are.
    fn abandon_drain(&mut self, now: Moment, agent: &Agent, phase: DrainPhase) -> Vec<Effect> {
        if self.running_drain(agent).is_some() {
            self.log_drain(now, None, &agent.id, &phase);
        }
        let last = self.running_drain(agent).and_then(|job| job.moves.last().copied());
        let mut effects = self.end_drain(agent, phase);
        effects
            .extend(last.into_iter().flat_map(|id| self.abandon_move(now, id, Phase::Cancelled)));
        effects
    }

    /// Turns a failed drain into a cancelled one, which needs no attention. Returns whether the
    /// agent had one.
    fn dismiss_drain(&mut self, agent: &Agent) -> bool {
        let failed = self.drain_of(agent).filter(|job| matches!(job.phase, DrainPhase::Failed(_)));
        let Some(job) = failed.filter(|_| self.level >= level::COPY_STATES) else { return false };
        self.store_drain(DrainJob { phase: DrainPhase::Cancelled, ..job.clone() });
        true
    }

    fn end_drain(&mut self, agent: &Agent, phase: DrainPhase) -> Vec<Effect> {
        let Some(job) = self.running_drain(agent).cloned() else { return Vec::new() };
        // Instances may have restarted, so an agent that was drained before no longer is.
        let before = if job.before.is_active() { job.before } else { Activation::Deactivated };
        self.store_drain(DrainJob { phase, spared: BTreeSet::new(), ..job });
        self.set_activation(&agent.id, before)
    }

    /// Fails the drains of a restored state, which may have been finished or cancelled since.
    pub(crate) fn end_restored_drains(&mut self) -> Vec<Effect> {
        let agents: Vec<_> =
            self.drains().filter_map(|(it, _)| self.shared_agent(&it.id)).collect();
        let phase = DrainPhase::Failed(Code::Restored.into());
        let mut effects = Vec::new();
        for agent in agents {
            effects.extend(self.end_drain(&agent, phase.clone()));
        }
        effects
    }

    /// Reactivates an agent. This cancels a drain that still has instances to move or stop.
    pub(crate) fn reactivate_and_cancel_drain(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = Arc::clone(self.known_agent(agent_id)?);
        if self.is_evacuating(&agent) || self.spared_instances(&agent).next().is_some() {
            let mut effects = self.abandon_drain(now, &agent, DrainPhase::Cancelled);
            effects.extend(self.set_activation(agent_id, Activation::Active));
            return Ok((Response::Done, effects));
        }
        if agent.activation.is_active() && self.dismiss_drain(&agent) {
            return Ok((Response::Done, Vec::new()));
        }
        let result = self.reactivate(agent_id)?;
        self.addons.jobs.drains.remove_mut(&agent.checkpoint_id);
        Ok(result)
    }

    /// Gives a spared instance its turn. The caller has checked the budget.
    pub(crate) fn drain_instance(&mut self, service: &Service, index: u32) -> Vec<Effect> {
        let Some(agent) = self.drain_awaiting(service, index) else { return Vec::new() };
        let Some(mut job) = self.drain_of(agent).cloned() else { return Vec::new() };
        let (agent_id, max_grace) = (agent.id.clone(), job.request.max_grace);
        let task = self.live_task(service, index).filter(|it| it.agent_id == agent_id);
        let task = task.map(Task::full_name);
        job.spared.remove(&service.definition.instance_name(index));
        self.store_drain(job);
        task.and_then(|name| self.drain_task(&agent_id, &name, max_grace)).into_iter().collect()
    }

    /// Forgets the instances that a completed drain did not stop, so that none starts there.
    pub(crate) fn clear_spared(&mut self, agent_id: &AgentId) {
        if let Some(job) = self.agent(agent_id).and_then(|it| self.drain_of(it)).cloned() {
            self.store_drain(DrainJob { spared: BTreeSet::new(), ..job });
        }
    }
}

fn instance_subject(service: &Service, index: u32) -> MoveSubject {
    let name = service.definition.instance_name(index);
    MoveSubject::Instance {
        name,
        labels: instance_labels(service.name(), index),
        borrowed: service.borrowed_by(index),
    }
}

/// Returns whether a desired instance has more than its volumes on an agent.
fn is_placed_on(agent: &Agent, service: &Service, index: u32) -> bool {
    let held = agent.resources_to_move(&instance_subject(service, index));
    index < service.desired()
        && held.iter().any(|it| !it.is_persistent_volume() && owner(it).is_some())
}
