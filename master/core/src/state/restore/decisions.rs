//! An operator chooses the current copy of a volume, or finishes the restore. Neither destroys a
//! copy at once, so a wrong choice can be undone from the trash.

use std::slice;
use std::sync::Arc;

use resources::types::id::{AgentId, LogIndex};

use super::copies::{VolumeCopy, has_rivals};
use crate::state::agents::reconcile::ReconcileRefusal;
use crate::state::command::restore::RestoreCommand;
use crate::state::command::{Code, Effect, Rejection, Response};
use crate::state::reservations::ownership::holds::{Holds, Stage};
use crate::state::reservations::ownership::locks::LockKind;
use crate::state::reservations::safeguards::{SafeguardKind, VolumeName, volume_name};
use crate::state::services::Discarded;
use crate::state::services::holdings::owner;
use crate::state::{Agent, Moment, State};

fn refusal(agent_id: &AgentId, reason: Code) -> Rejection {
    let refusal = ReconcileRefusal::Restore(reason.into());
    Rejection::Reconcile { agent_id: agent_id.clone(), refusal }
}

impl Agent {
    /// Describes the deletions that resume when the restore is finished.
    #[must_use]
    pub fn held_deletions(&self) -> Vec<String> {
        if !self.holds_deletions() {
            return Vec::new();
        }
        let discarded = self.ownership.locks.values().filter(|it| it.kind == LockKind::Discarded);
        let discarded = discarded.flat_map(|lock| &lock.parts).map(|part| &part.resource);
        let volumes = self.trashed().chain(discarded).filter_map(volume_name);
        let volumes = volumes.map(|(role, id)| format!("the trash destroys volume {role}/{id}"));
        let purges = self.claims().flat_map(|(id, claimed)| {
            claimed.iter().map(move |resource| format!("purge {id} removes {resource}"))
        });
        let leases = self.ownership.leases.keys().filter_map(|stack| stack.last());
        let leases = leases.map(|it| format!("a lease of role {} expires unless renewed", it.role));
        volumes.chain(purges).chain(leases).collect()
    }

    /// Rejects a new move while the agent's copies may be outdated or cannot be deleted.
    pub(crate) fn check_no_holds(&self) -> Result<(), Rejection> {
        if self.has_holds() {
            return Err(refusal(&self.id, Code::RestoreUnfinished));
        }
        Ok(())
    }
}

impl State {
    pub(crate) fn decide_restore(
        &mut self,
        now: Moment,
        command: &RestoreCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let effects = match command {
            RestoreCommand::Keep { agent_id, volume } => self.keep_copy(now, agent_id, volume)?,
            RestoreCommand::Finish { .. } if !self.is_restore_open() => Vec::new(),
            RestoreCommand::Finish { is_forced } => {
                self.check_finish(*is_forced)?;
                self.finish_restore(now)
            }
        };
        Ok((Response::Done, effects))
    }

    /// Returns the state that a decision would leave.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn try_restore(&self, command: &RestoreCommand) -> Result<Self, Rejection> {
        let now = Moment { index: LogIndex(0), clock: self.clock, wall: self.clock };
        let mut draft = self.clone();
        draft.decide_restore(now, command)?;
        Ok(draft)
    }

    fn keep_copy(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        name: &VolumeName,
    ) -> Result<Vec<Effect>, Rejection> {
        let is_kept = |copy: &VolumeCopy| copy.agent_id == *agent_id && copy.name == *name;
        let copies = self.restore_conflicts().into_iter().find(|it| it.iter().any(is_kept));
        // Keeping an instance's copy that is in the trash corrects an earlier choice.
        let corrects =
            |it: &VolumeCopy| is_kept(it) && it.is_given_up && owner(&it.volume).is_some();
        let copies = copies.or_else(|| self.copies().find(|it| it.iter().any(corrects)));
        let copies = copies.ok_or_else(|| {
            refusal(agent_id, Code::NoCopyInDoubt(name.0.clone(), name.1.clone()))
        })?;
        for copy in &copies {
            let (agent, volume) =
                (self.known_agent(&copy.agent_id)?, slice::from_ref(&copy.volume));
            if agent.status.difference().is_some() {
                return Err(refusal(&agent.id, Code::CopyUnreconciled));
            }
            agent.check_not_moving(volume)?;
            if !is_kept(copy) {
                agent.check_no_safeguard(SafeguardKind::Protected, volume)?;
                // An unknown task is being stopped already, and the trash waits for its end.
                if agent.used.contains_one(&copy.volume) && !agent.is_awaited() {
                    agent.check_unused(volume).map_err(|it| self.with_blocking_tasks(it))?;
                }
            }
        }
        for copy in &copies {
            let Some(agent) = self.agent_mut(&copy.agent_id) else { continue };
            agent.ownership.holds.changed.remove_mut(&copy.name);
            if is_kept(copy) {
                self.reinstate(now, copy);
            } else {
                agent.keep_in_trash(now, copy.name.clone());
                agent.ownership.holds.agent.holds_deletions = true;
            }
        }
        Ok(copies.into_iter().map(|copy| Effect::CapacityChanged(copy.agent_id)).collect())
    }

    /// Cancels every scheduled deletion of a copy.
    fn reinstate(&mut self, now: Moment, copy: &VolumeCopy) {
        let Some(agent) = self.agent_mut(&copy.agent_id) else { return };
        if agent.safeguard(&copy.volume).is_some_and(|it| it.kind() == SafeguardKind::Trashed) {
            agent.ownership.safeguards.remove_mut(&copy.name);
        }
        let recovery = agent.superseded().find(|(_, it)| **it == copy.volume).map(|(id, _)| id);
        if let Some(id) = recovery {
            agent.remove_lock(now, id);
        }
        agent.unclaim(slice::from_ref(&copy.volume));
        agent.bump_version(now.index);
        let (checkpoint_id, (role, volume_id)) = (agent.checkpoint_id.clone(), copy.name.clone());
        let Some(owner) = owner(&copy.volume) else { return };
        let Some(service) = self.services.get_mut(owner.service).map(Arc::make_mut) else { return };
        service.unfilled.remove(&owner.index);
        service.abandoned.retain(|it| it.index != owner.index || it.checkpoint_id != checkpoint_id);
        service.discarded.remove(&Discarded { checkpoint_id, role, volume_id });
    }

    fn check_finish(&self, is_forced: bool) -> Result<(), Rejection> {
        for agent in self.agents() {
            let reason = match agent.restore_stage() {
                Stage::Awaited if !is_forced && agent.is_unreported() => Code::AgentAwaited,
                // It may have volumes that instances would otherwise create anew.
                Stage::Unreconciled if !is_forced || agent.status.difference().is_some() => {
                    Code::AgentUnreconciled
                }
                Stage::Awaited | Stage::Unreconciled | Stage::Current => continue,
            };
            return Err(refusal(&agent.id, reason));
        }
        // Unrelated volumes may share an id, but the copies of an instance's volume are related.
        // Leftovers may stay in the trash: their volume may have been deleted on purpose.
        let needs_choice = |copies: &Vec<VolumeCopy>| {
            !is_forced || has_rivals(copies) || copies.iter().any(|it| it.has_instance)
        };
        let mut copies = self.restore_conflicts().into_iter().filter(needs_choice).flatten();
        let Some(copy) = copies.find(|it| !is_forced || owner(&it.volume).is_some()) else {
            return Ok(());
        };
        let (role, id) = copy.name;
        let reason = Code::CopyUnchosen(role, id);
        Err(refusal(&copy.agent_id, reason))
    }

    fn finish_restore(&mut self, now: Moment) -> Vec<Effect> {
        self.restore = None;
        self.resume_accounts();
        let has_all_agents = self.agents().all(|it| it.restore_stage() == Stage::Current);
        self.confirm_new_services(now, has_all_agents);
        let (before, mut effects) = (self.snapshot(), Vec::new());
        for old in before.agents().filter(|agent| agent.has_holds()) {
            let Some(agent) = self.agent_mut(&old.id) else { continue };
            if old.restore_stage() != Stage::Current {
                agent.ownership.holds.agent.is_skipped = true;
                continue;
            }
            if old.holds_deletions() {
                let locks = old.ownership.locks.iter();
                for (id, _) in locks.filter(|(_, lock)| lock.kind == LockKind::Discarded) {
                    agent.remove_lock(now, *id);
                }
                old.trashed().filter_map(volume_name).for_each(|it| agent.keep_in_trash(now, it));
            }
            agent.ownership.holds = Holds::default();
            effects.push(Effect::CapacityChanged(old.id.clone()));
        }
        effects
    }
}
