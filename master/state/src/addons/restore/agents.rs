//! An agent's first registration with restored masters, and its reconciliation.
//!
//! A reconciliation fails all pending orders of an agent that has one which would destroy, shrink
//! or launch on a volume. A running move continues only if neither of its agents has changed. A
//! restore also fails an instance's restore, withdraws a service's permission to shrink volumes,
//! and restarts the timers of leases. An open choice of `service recover --keep` must be made
//! again, unless the instance has started on the kept copy.

use agent_protocol::copy::{Contents, Fill};
use agent_protocol::message::Registration;
use agent_protocol::transfer::JobId;
use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, Seq};

use super::RestorePhase;
use crate::addons::jobs::Phase;
use crate::addons::services::holdings::owner;
use crate::agents::reconcile::{Choice, unknown_processes};
use crate::command::{Code, Effect, level};
use crate::frameworks::tasks::{Process, Stopping};
use crate::reservations::ownership::holds::{AgentHold, HoldCause, Stage};
use crate::reservations::ownership::locks::LockKind;
use crate::reservations::safeguards::volume_name;
use crate::reservations::volumes::CopyState;
use crate::values::name;
use crate::{Agent, AgentStatus, Moment, State};

/// Returns whether an order removes data, or starts a task on data that may be outdated.
fn is_unsafe(operation: &Operation) -> bool {
    match operation {
        Operation::Destroy { .. } | Operation::Shrink { .. } => true,
        Operation::Launch(launch) => {
            launch.tasks.iter().flat_map(|it| &it.resources).any(Resource::is_persistent_volume)
        }
        Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Create { .. }
        | Operation::Grow { .. } => false,
    }
}

impl Agent {
    pub(super) fn await_return(&mut self, cause: HoldCause) {
        self.ownership.holds.agent =
            AgentHold { stage: Stage::Awaited, is_skipped: false, holds_deletions: true, cause };
        // The backup may date from an earlier restore.
        self.ownership.holds.rulings = PersistentMap::default();
        self.ownership.reports = PersistentMap::default();
    }

    /// Returns the processes that the restored masters do not know. They run until the agent is
    /// reconciled.
    pub fn spared_processes(&self) -> impl Iterator<Item = &Process> {
        let all = self.stopping.iter();
        all.filter(|(_, it)| it.holds.is_empty() && it.requested_at.is_none()).map(|(it, _)| it)
    }

    /// Returns why an operator must reconcile the agent even if its resources match the log.
    pub(crate) fn review_reason(&self, registration: &Registration) -> Option<Code> {
        if self.restore_stage() == Stage::Current {
            return None;
        }
        let mut unexecuted = self.pending.values().filter(|it| it.seq > registration.applied_seq);
        if let Some(record) = unexecuted.find(|it| is_unsafe(&it.operation)) {
            let name = name(&record.operation).to_owned();
            return Some(Code::OrderOutdated(record.operation_id.clone(), record.seq, name));
        }
        let runs_unknown = self.spared_processes().next().is_some()
            || !unknown_processes(self, registration).is_empty();
        runs_unknown.then_some(Code::UnknownTasks)
    }

    /// Records that a volume may be the current copy. It is withheld until the next review.
    fn mark_changed(&mut self, volume: &Resource) {
        if let Some(name) = volume_name(volume) {
            self.ownership.holds.changed.insert_mut(name.clone(), ());
            self.ownership.holds.withheld.insert_mut(name, ());
        }
    }

    /// Removes the lock of a move, and returns its volumes. A target's copy may be incomplete, so
    /// it goes to the trash.
    pub(super) fn remove_lock(&mut self, now: Moment, id: JobId) -> Vec<Resource> {
        let volumes = self.volumes_of_job(id);
        let kind = self.ownership.locks.get(&id).map(|lock| &lock.kind);
        if matches!(kind, Some(LockKind::Incoming | LockKind::Discarded)) {
            volumes.iter().for_each(|volume| self.keep_in_trash(now, volume));
        }
        self.ownership.locks.remove_mut(&id);
        self.bump_version(now.index);
        volumes
    }
}

impl State {
    /// Holds an agent that has no record although it worked for the masters before their restore.
    pub(crate) fn await_unknown(&mut self, registration: &Registration) {
        let is_claim = registration.ahead_of.is_some() && self.is_restore_unfinished();
        let has_history = self.level >= level::RESTORE_HOLDS
            && (is_claim || self.is_from_earlier_incarnation(registration))
            && registration.applied_seq > Seq(0);
        let found = self.agent_by_checkpoint(&registration.checkpoint_id).filter(|_| has_history);
        let Some(mut agent) = found.cloned() else { return };
        agent.await_return(if is_claim { HoldCause::OwnClaim } else { HoldCause::Restore });
        if agent.review_reason(registration).is_some() {
            agent.status = AgentStatus::diverged();
        }
        self.store_reports(&mut agent, registration);
        if let Some(stored) = self.agent_mut(&agent.id) {
            *stored = agent;
        }
    }

    /// Updates the holds of an agent that has registered. `is_ahead` says that it has executed
    /// orders that the log lacks.
    pub(crate) fn note_return(&mut self, now: Moment, id: &AgentId, is_ahead: bool) -> Vec<Effect> {
        let held = self.shared_agent(id).filter(|it| it.restore_stage() != Stage::Current);
        let Some(old) = held else { return Vec::new() };
        let mut effects = Vec::new();
        if old.is_awaited() && (is_ahead || old.status != AgentStatus::Registered) {
            effects = self.distrust_record(now, &old);
        }
        effects.extend(self.advance_stage(id));
        effects
    }

    /// Drops what the backup says about the copies on an agent that has acted since. Equal
    /// resources prove nothing: a volume may have moved away and back.
    fn distrust_record(&mut self, now: Moment, old: &Agent) -> Vec<Effect> {
        let mut effects = Vec::new();
        for &move_id in old.ownership.locks.keys() {
            let job = self.find_move(move_id).filter(|job| job.is_running());
            let sides = job.map_or(vec![&old.checkpoint_id], |job| vec![&job.source, &job.target]);
            let sides = sides.into_iter().filter_map(|it| self.agents.by_checkpoint.get(it));
            for id in sides.cloned().collect::<Vec<AgentId>>() {
                let Some(agent) = self.agent_mut(&id) else { continue };
                agent.remove_lock(now, move_id).iter().for_each(|it| agent.mark_changed(it));
                effects.push(Effect::CapacityChanged(id));
            }
            // The move may have finished, and another pass would overwrite the newer copy. Without
            // its locks, its failure destroys nothing.
            let reason = Code::ChangedSinceBackup(old.id.clone()).into();
            effects.extend(self.abandon_move(now, move_id, Phase::Failed(reason)));
        }
        let is_given_up =
            |it: &&Resource| owner(it).is_some() && self.recorded_state(old, it).is_given_up();
        // The volume has moved away since, and its id now belongs to the target of a move back.
        let is_refilled = |it: &&Resource| {
            let report = volume_name(it).and_then(|name| old.ownership.reports.get(&name));
            self.level >= level::REFILLED_COPIES
                && self.recorded_state(old, it) == CopyState::Current
                && report.is_some_and(|it| it.stamp.contents == Contents::Filling(Fill::Transfer))
        };
        let outdated = old.total.volumes().filter(|it| is_given_up(it) || is_refilled(it));
        let outdated: Vec<&Resource> = outdated.collect();
        let Some(agent) = self.agent_mut(&old.id) else { return effects };
        outdated.into_iter().for_each(|volume| agent.mark_changed(volume));
        // The reconciliation cancels a pending DESTROY, which must not make its volume usable.
        for record in old.pending.values() {
            let Operation::Destroy { volumes } = &record.operation else { continue };
            volumes.iter().for_each(|volume| agent.mark_changed(volume));
            volumes.iter().for_each(|volume| agent.keep_in_trash(now, volume));
        }
        effects
    }

    /// Updates the holds of an agent after a round of its reconciliation.
    pub(crate) fn note_choices(&mut self, id: &AgentId, choices: &[Choice]) -> Vec<Effect> {
        let held = self.agent_mut(id).filter(|it| it.is_unreconciled());
        let Some(agent) = held else { return Vec::new() };
        for choice in choices {
            match choice {
                Choice::Adopt(it) | Choice::Recreate(it) => agent.mark_changed(it),
                Choice::Forget(_) => {}
            }
        }
        self.confirm_restore();
        self.advance_stage(id)
    }

    fn advance_stage(&mut self, id: &AgentId) -> Vec<Effect> {
        // An agent that returns late reopens the restore.
        let is_claim = self.agent(id).is_some_and(Agent::claims_to_be_ahead);
        if is_claim {
            self.addons.restore.get_or_insert(RestorePhase::Claimed);
        } else {
            self.confirm_restore();
        }
        let may_discard =
            self.services().any(|it| it.rollout.is_some() || !it.discarded.is_empty());
        let entry = Stopping { launch: Seq(0), requested_at: Some(self.clock), holds: Vec::new() };
        let Some(agent) = self.agent_mut(id) else { return Vec::new() };
        agent.ownership.holds.agent.is_skipped = false;
        if agent.status != AgentStatus::Registered {
            agent.ownership.holds.agent.stage = Stage::Unreconciled;
            return Vec::new();
        }
        // Even an agent that has not acted keeps this hold: restoring a volume from the trash,
        // protecting it and cancelling a purge send no order.
        let holds_deletions = is_claim
            || may_discard
            || !agent.ownership.locks.is_empty()
            || !agent.held_deletions().is_empty();
        let cause = agent.ownership.holds.agent.cause;
        agent.ownership.holds.agent = AgentHold { holds_deletions, cause, ..AgentHold::default() };
        let stops = agent.spared_processes().map(|it| (it.clone(), entry.clone())).collect();
        self.stop_processes(id, stops)
    }
}
