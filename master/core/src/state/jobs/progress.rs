//! The phases of a move. Each step follows from the state or from the target's report of a pass, so
//! a new leader continues where the last one stopped.

use agent_protocol::transfer::{MoveId, Secret};
use resources::set::Resources;

use super::{Move, Phase};
use crate::state::agents::Agent;
use crate::state::command::{Code, Effect, Message};
use crate::state::frameworks::tasks::{TaskName, dedup_capacity_changes};
use crate::state::operations::{OperationState, name};
use crate::state::reservations::ownership::locks::{Lock, LockKind};
use crate::state::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::state::{Moment, State};

/// A step that is due.
#[derive(Debug)]
enum Step {
    Enter(Phase),
    Kill(Vec<TaskName>),
}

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
        self.next_step(job).is_some()
    }

    /// Returns the source and the target, or the reason that the move cannot finish.
    fn sides(&self, job: &Move) -> Result<(Side<'_>, Side<'_>), Code> {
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
        let mut records = job.operation_ids.iter().filter_map(|id| self.operation(id));
        if let Some(record) = records.find(|record| record.state == OperationState::Failed) {
            return Err(Code::FailedOnTarget(name(&record.operation).to_owned(), record.failure()));
        }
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
        if job.stops_instance() && !target.agent.is_counted() {
            return Err(Code::TargetUnreachable);
        }
        Ok((source, target))
    }

    fn next_step(&self, job: &Move) -> Option<Step> {
        let source = match self.sides(job) {
            Ok((source, _)) => source,
            Err(reason) => {
                return Some(Step::Enter(Phase::Failed(
                    Message::from(reason).at_level(self.level),
                )));
            }
        };
        match job.phase {
            Phase::Preparing => {
                let mut records = job.operation_ids.iter().filter_map(|id| self.operation(id));
                let is_live = job.instance().is_some() && !job.volumes.is_empty();
                let next = if is_live { Phase::Copying } else { Phase::Stopping };
                let is_due = records.all(|it| it.is_settled()) && (is_live || self.may_stop(job));
                is_due.then_some(Step::Enter(next))
            }
            Phase::Copying if job.copied_at.is_some() => {
                self.may_stop(job).then_some(Step::Enter(Phase::Stopping))
            }
            // The tasks of an agent that is unreachable or out of sync may still be running.
            Phase::Stopping if source.is_unused() => {
                source.agent.accepts_operations().ok().map(|()| Step::Enter(Phase::Syncing))
            }
            Phase::Stopping if job.instance().is_some() => {
                let needs_kill = |name: &&TaskName| {
                    self.task(&name.framework_id, &name.task_id).is_some_and(|task| {
                        !task.is_ended()
                            && task.kill.is_none()
                            && task.resources.iter().any(|it| source.lock.covers(it))
                    })
                };
                let users: Vec<_> = source.agent.tasks.keys().filter(needs_kill).cloned().collect();
                (!users.is_empty()).then_some(Step::Kill(users))
            }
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

    pub(super) fn running_move(&self, id: MoveId) -> Option<Move> {
        self.find_move(id).filter(|job| job.is_running()).cloned()
    }

    /// Takes steps until none is due.
    pub(super) fn advance_move(&mut self, now: Moment, id: MoveId) -> Vec<Effect> {
        let mut effects = Vec::new();
        while let Some(job) = self.running_move(id) {
            match self.next_step(&job) {
                None => break,
                Some(Step::Enter(phase @ Phase::Failed(_))) => {
                    effects.extend(self.abandon_move(now, id, phase));
                }
                Some(Step::Enter(phase)) => effects.extend(self.enter_phase(now, job, phase)),
                Some(Step::Kill(users)) => {
                    for TaskName { framework_id, task_id } in users {
                        effects.extend(self.kill(&framework_id, &task_id, None).1);
                    }
                    break;
                }
            }
        }
        effects
    }

    fn enter_phase(&mut self, now: Moment, mut job: Move, phase: Phase) -> Option<Effect> {
        let mut effect = None;
        if phase == Phase::Stopping {
            job.stopped_at.get_or_insert(now.wall);
            let source = self.agent_by_checkpoint_mut(&job.source).expect("sides() found it");
            source.set_lock_kind(job.id, LockKind::Stopped);
            effect = Some(Effect::CapacityChanged(source.id.clone()));
        } else {
            job.pass += 1;
        }
        self.moves.insert(Move { phase, copied_at: None, ..job });
        effect
    }

    /// Handles the target's report of a pass. A report from before its last restart is ignored,
    /// because the new process may be repeating the pass and writing to the copy.
    pub(super) fn complete_pass(
        &mut self,
        now: Moment,
        id: MoveId,
        pass: u32,
        boot_counter: u64,
        bytes: u64,
    ) -> Vec<Effect> {
        let mut effects = self.advance_move(now, id);
        let is_current = |job: &Move| {
            let target = self.agent_by_checkpoint(&job.target);
            job.pass == pass
                && job.accepts_report(now.clock)
                && target.is_some_and(|it| {
                    it.boot_counter == boot_counter && it.accepts_operations().is_ok()
                })
        };
        let Some(mut job) = self.running_move(id).filter(is_current) else { return effects };
        if job.copied_at.is_some() {
            effects.extend(self.enter_phase(now, job, Phase::Copying));
            return effects;
        }
        job.copied_bytes = job.copied_bytes.saturating_add(bytes);
        // An ACCEPT that was in flight when the move started may have taken the failure domain.
        let target = self.agent_by_checkpoint(&job.target).filter(|_| self.has_budget());
        if let Some(Err(rule)) = target.map(|it| self.check_placement(&job.request.subject, it)) {
            let reason = Code::PlacementLost(rule.into()).into();
            effects.extend(self.abandon_move(now, id, Phase::Failed(reason)));
        } else if job.phase == Phase::Syncing {
            effects.extend(self.switch(now, job));
        } else if self.has_budget() {
            self.moves.insert(Move { copied_at: Some(now.clock), ..job });
            effects.extend(self.advance_move(now, id));
        } else {
            effects.extend(self.enter_phase(now, job, Phase::Stopping));
            effects.extend(self.advance_move(now, id));
        }
        dedup_capacity_changes(effects)
    }

    /// Unlocks the target's copy and puts the source's in the trash. Protection moves along.
    fn switch(&mut self, now: Moment, job: Move) -> Vec<Effect> {
        let names: Vec<VolumeName> = job.volumes.iter().filter_map(volume_name).collect();
        let source = self.agent_by_checkpoint_mut(&job.source).expect("sides() found it");
        let mut protected = Vec::new();
        for (position, name) in names.iter().enumerate() {
            if source.ownership.safeguards.get(name) == Some(&Safeguard::Protected) {
                protected.push(position);
            }
            let (until, principal) = (now.clock + job.request.grace, job.principal.clone());
            let trashed = Safeguard::Trashed { until, principal };
            source.ownership.safeguards.insert_mut(name.clone(), trashed);
        }
        source.set_lock_kind(job.id, LockKind::LeftBehind(job.target.clone()));
        source.bump_version(now.index);
        let source_id = source.id.clone();

        let target = self.agent_by_checkpoint_mut(&job.target).expect("sides() found it");
        let copies = target.volumes_of_move(job.id);
        target.ownership.locks.remove_mut(&job.id);
        for name in protected.into_iter().filter_map(|at| volume_name(copies.get(at)?)) {
            target.ownership.safeguards.insert_mut(name, Safeguard::Protected);
        }
        target.bump_version(now.index);
        let mut effects = vec![Effect::CapacityChanged(target.id.clone())];

        self.redirect_left_behind(&names, &job.source, &job.target);
        self.end_move(now, job, Phase::Finished);
        effects.extend(self.release_moved(now, &source_id));
        effects.push(Effect::CapacityChanged(source_id));
        effects
    }

    /// Ends a running move without a switch: unlocks the source and discards the target's copy.
    pub(crate) fn abandon_move(&mut self, now: Moment, id: MoveId, phase: Phase) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(job) = self.running_move(id) else { return effects };
        if let Some(source) = self.agent_by_checkpoint_mut(&job.source) {
            source.ownership.locks.remove_mut(&id);
            source.bump_version(now.index);
            effects.push(Effect::CapacityChanged(source.id.clone()));
        }
        if let Some(target) = self.agent_by_checkpoint_mut(&job.target) {
            target.set_lock_kind(id, LockKind::Discarded);
            let target_id = target.id.clone();
            effects.extend(self.release_moved(now, &target_id));
        }
        self.end_move(now, job, phase);
        dedup_capacity_changes(effects)
    }

    fn end_move(&mut self, now: Moment, mut job: Move, phase: Phase) {
        self.log_move(now, &job, &phase);
        job.request.secret = Secret::default();
        self.moves.insert(Move { phase, copied_at: None, ended_at: Some(now.wall), ..job });
    }
}
