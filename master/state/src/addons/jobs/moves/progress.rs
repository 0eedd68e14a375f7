//! The phases of a move.

use agent_protocol::transfer::{JobId, Secret};
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::CheckpointId;
use resources::types::time::Timestamp;

use super::{Move, Phase};
use crate::addons::jobs::sequence::{Sequence, Step};
use crate::addons::jobs::switch::{Fate, Switch};
use crate::agents::Agent;
use crate::command::{Code, Effect, Message, level};
use crate::frameworks::tasks::{TaskName, dedup_capacity_changes};
use crate::reservations::ownership::locks::{Lock, LockKind};
use crate::reservations::safeguards::volume_name;
use crate::{Moment, State};

/// One agent of a running move.
struct Side<'a> {
    agent: &'a Agent,
    lock: &'a Lock,
}

impl Side<'_> {
    fn is_unused(&self) -> bool {
        !self.agent.has_unknown_processes()
            && !self.agent.used.iter().any(|resource| self.lock.covers(resource))
    }
}

impl State {
    /// Returns whether `MoveCommand::Advance` would change a move.
    #[must_use]
    pub fn can_advance(&self, job: &Move) -> bool {
        !matches!(job.due(self, self.clock), Ok(None))
    }

    /// Returns the source, or the reason that the move cannot finish.
    fn check_sides(&self, job: &Move) -> Result<Side<'_>, Code> {
        let side = |checkpoint_id, gone: Code, unavailable: fn(_, _) -> Code| {
            let agent = self.agent_by_checkpoint(checkpoint_id);
            let found = agent.and_then(|it| Some((it, it.ownership.locks.get(&job.id)?)));
            let (agent, lock) = found.ok_or(gone)?;
            match lock.volumes().filter_map(volume_name).find(|name| !agent.is_available(name)) {
                Some((role, id)) => Err(unavailable(role, id)),
                None => Ok(Side { agent, lock }),
            }
        };
        let source = side(&job.source, Code::SourceGone, Code::UnavailableOnSource)?;
        let target = side(&job.target, Code::TargetGone, Code::UnavailableOnTarget)?;
        self.check_service_keeps(&job.request.subject, [&job.source, &job.target], &job.volumes)?;
        self.check_prepared(&job.operation_ids)?;
        let current: Resources =
            source.agent.resources_to_move(&job.request.subject).into_iter().collect();
        if current != source.lock.resources().collect::<Resources>() {
            return Err(Code::SourceChanged(job.request.subject.clone()));
        }
        if !target.agent.total.contains(&target.lock.resources().collect()) {
            return Err(Code::TargetChanged);
        }
        if !target.agent.activation.is_active() {
            return Err(Code::TargetInactive);
        }
        let keeps_down = job.stops_instance() || job.request.subject.stack().is_some();
        if keeps_down && !target.agent.is_counted() {
            return Err(Code::TargetUnreachable);
        }
        Ok(source)
    }

    fn next_step(&self, job: &Move, source: &Side<'_>) -> Option<Step<Phase>> {
        let may_run = job.instance().is_some()
            || job.request.subject.stack().is_some() && !source.is_unused();
        match job.phase {
            Phase::Preparing => {
                let is_live = may_run && !job.volumes.is_empty();
                let next = if is_live { Phase::Copying } else { Phase::Stopping };
                let is_due =
                    self.is_prepared(&job.operation_ids) && (is_live || self.may_stop(job));
                is_due.then_some(Step::Enter(next))
            }
            Phase::Copying if job.copied_at.is_some() => {
                self.may_stop(job).then_some(Step::Enter(Phase::Stopping))
            }
            // The tasks of an agent that is unreachable or out of sync may still be running.
            Phase::Stopping if source.is_unused() => {
                source.agent.accepts_operations().ok().map(|()| Step::Enter(Phase::Syncing))
            }
            Phase::Stopping if may_run => self.stop_users_of_source(job, source),
            // The source registered a process that the log did not know. The pass is void.
            Phase::Syncing if !source.is_unused() => Some(Step::Enter(Phase::Stopping)),
            Phase::Copying
            | Phase::Stopping
            | Phase::Syncing
            | Phase::Finished
            | Phase::Cancelled
            | Phase::Failed(_) => None,
        }
    }

    fn stop_users_of_source(&self, job: &Move, source: &Side<'_>) -> Option<Step<Phase>> {
        let Side { agent, lock } = *source;
        let executors = agent.executors_on(&job.request.subject, lock);
        let needs_kill = |name: &&TaskName| {
            self.task(&name.framework_id, &name.task_id).is_some_and(|task| {
                let is_user = task.resources.iter().any(|it| lock.covers(it))
                    || executors.contains(&task.executor_name());
                is_user && !task.is_ended() && task.kill.is_none()
            })
        };
        let users: Vec<_> = agent.tasks.keys().filter(needs_kill).cloned().collect();
        if !users.is_empty() {
            return Some(Step::Kill(users));
        }
        let idle = Vec::from_iter(executors.iter().filter_map(|it| self.idle_executor(agent, it)));
        (!idle.is_empty()).then(|| Step::ShutDown(agent.id.clone(), idle))
    }

    /// Handles the target's report of a pass. A report from before its last restart is ignored,
    /// because the new process may be repeating the pass and writing to the copy.
    pub(super) fn complete_pass(
        &mut self,
        now: Moment,
        id: JobId,
        pass: u32,
        boot_counter: u64,
        bytes: u64,
    ) -> Vec<Effect> {
        let mut effects = self.advance_job::<Move>(now, id);
        let is_current = |job: &Move| {
            let [source, target] =
                [&job.source, &job.target].map(|it| self.agent_by_checkpoint(it));
            // The move may have been cancelled after the masters' backup, and its instance may have
            // written since. Only the source can tell them.
            let is_unverified =
                self.level >= level::COPY_STATES && source.is_some_and(Agent::is_awaited);
            job.pass == pass
                && !is_unverified
                && job.accepts_report(now.clock)
                && target.is_some_and(|it| {
                    it.boot_counter == boot_counter && it.accepts_operations().is_ok()
                })
        };
        let Some(mut job) = Move::running(self, id).filter(is_current) else { return effects };
        if job.copied_at.is_some() {
            effects.extend(self.take_due_step(now, (id, job), Ok(Step::Enter(Phase::Copying))));
            return effects;
        }
        job.copied_bytes = job.copied_bytes.saturating_add(bytes);
        // An ACCEPT that was in flight when the move started may have taken the failure domain.
        let target = self.agent_by_checkpoint(&job.target).filter(|_| self.has_budget());
        if let Some(Err(rule)) = target.map(|it| self.check_placement(&job.request.subject, it)) {
            let reason = Code::PlacementLost(rule.into()).into();
            effects.extend(self.abandon_move(now, id, Phase::Failed(reason)));
        } else if job.phase == Phase::Syncing {
            effects.extend(self.take_due_step(now, (id, job), Ok(Step::Enter(Phase::Finished))));
        } else if self.has_budget() {
            self.addons.jobs.insert_move(Move { copied_at: Some(now.clock), ..job });
        } else {
            effects.extend(self.take_due_step(now, (id, job), Ok(Step::Enter(Phase::Stopping))));
        }
        effects.extend(self.advance_job::<Move>(now, id));
        dedup_capacity_changes(effects)
    }

    fn switch_moved(&mut self, now: Moment, job: &Move) -> Vec<Effect> {
        let [source, target] = [&job.source, &job.target]
            .map(|it| self.agent_by_checkpoint(it).expect("due() found it"));
        let copies = target.volumes_of_job(job.id);
        let successor = &|old: &Resource| {
            volume_name(copies.get(job.volumes.iter().position(|it| it == old)?)?)
        };
        let (lock, old) = (job.id, vec![(source.id.clone(), job.volumes.clone())]);
        let (fate, principal) = (Fate::LeftBehind(job.request.grace), job.principal.as_ref());
        self.switch(now, Switch { lock, target: &job.target, old, successor, fate, principal })
    }

    /// Ends a running move without a switch.
    pub(crate) fn abandon_move(&mut self, now: Moment, id: JobId, phase: Phase) -> Vec<Effect> {
        self.abandon::<Move>(now, id, phase)
    }
}

impl Sequence for Move {
    type Phase = Phase;

    fn running(state: &State, id: JobId) -> Option<Self> {
        state.find_move(id).filter(|job| job.is_running()).cloned()
    }

    fn source(&self) -> Option<&CheckpointId> {
        Some(&self.source)
    }

    fn target(&self) -> Option<&CheckpointId> {
        Some(&self.target)
    }

    fn due(&self, state: &State, _: Timestamp) -> Result<Option<Step<Phase>>, Phase> {
        let failed = |reason| Phase::Failed(Message::from(reason).at_level(state.level));
        Ok(state.next_step(self, &state.check_sides(self).map_err(failed)?))
    }

    fn enter(mut self, state: &mut State, now: Moment, phase: Phase) -> Result<Vec<Effect>, Phase> {
        let mut effects = Vec::new();
        match phase {
            Phase::Preparing | Phase::Copying | Phase::Syncing => self.pass += 1,
            Phase::Stopping => {
                self.stopped_at.get_or_insert(now.wall);
                let source = state.agent_by_checkpoint_mut(&self.source).expect("due() found it");
                source.set_lock_kind(self.id, LockKind::Stopped);
                effects.push(Effect::CapacityChanged(source.id.clone()));
            }
            Phase::Finished => {
                effects = state.switch_moved(now, &self);
                self.end(state, now, phase);
                return Ok(effects);
            }
            Phase::Cancelled | Phase::Failed(_) => return Err(phase),
        }
        state.addons.jobs.insert_move(Self { phase, copied_at: None, ..self });
        Ok(effects)
    }

    fn end(mut self, state: &mut State, now: Moment, phase: Phase) {
        state.log_move(now, &self, &phase);
        self.request.secret = Secret::default();
        state.addons.jobs.insert_move(Self {
            phase,
            copied_at: None,
            ended_at: Some(now.wall),
            ..self
        });
    }
}
