//! The stamps or an operator choose the current copy of a volume, and an operator finishes the
//! restore. No decision destroys a copy at once, so a wrong one can be undone from the trash.
//!
//! The advice may be to keep an incomplete copy, because a complete one from before a move can be
//! older than the service's last backup. The instance is then restored after the finish. A `service
//! replace` gives up only the copies that the masters know, so one that an agent brings later needs
//! a choice and another `replace`. If the trash destroys a given-up copy of a plain volume, its
//! disk stays reserved.

use std::slice;
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::types::id::{AgentId, LogIndex};

use super::copies::{Condition, Conflict, ReportedCopy, has_rivals, instance_of};
use crate::addons::services::Discarded;
use crate::addons::services::holdings::{Holdings, Owner, Part, owner};
use crate::agents::reconcile::ReconcileRefusal;
use crate::command::restore::RestoreCommand;
use crate::command::{Code, Effect, Rejection, Response, level};
use crate::reservations::ownership::holds::{HoldCause, Holds, Ruling, Stage};
use crate::reservations::ownership::locks::LockKind;
use crate::reservations::safeguards::{SafeguardKind, VolumeName, volume_name};
use crate::reservations::volumes::Doubt;
use crate::{Agent, Moment, State};

fn refusal(agent_id: &AgentId, reason: Code) -> Rejection {
    let refusal = ReconcileRefusal::Restore(reason.into());
    Rejection::Reconcile { agent_id: agent_id.clone(), refusal }
}

/// Returns the instance that leaves a borrowed copy for its own, if that is the choice.
fn ended_loan<'a>(copy: &ReportedCopy, kept: &'a ReportedCopy) -> Option<Owner<'a>> {
    owner(&kept.volume).filter(|_| owner(&copy.volume).is_none())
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
        if self.has_holds() && self.ownership.holds.agent.cause != HoldCause::OtherClaim {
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
            RestoreCommand::Concede(side) => {
                self.concede(side);
                Vec::new()
            }
            RestoreCommand::Claim { rival } => self.claim_agents(now, *rival),
            RestoreCommand::Finish { .. } if !self.is_restore_unfinished() => Vec::new(),
            RestoreCommand::Finish { is_forced } => {
                // Stamps may have waited for an agent that is now skipped.
                let mut draft = self.clone();
                let mut effects = draft.settle_copies(now);
                draft.check_finish(*is_forced)?;
                effects.extend(draft.finish_restore(now));
                *self = draft;
                effects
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
        if self.accept_left_copy(agent_id, name).is_some() {
            return Ok(vec![Effect::CapacityChanged(agent_id.clone())]);
        }
        let is_kept = |copy: &ReportedCopy| copy.agent_id == *agent_id && copy.name == *name;
        let no_choice = || refusal(agent_id, Code::NoCopyInDoubt(name.0.clone(), name.1.clone()));
        let mut all = self.copies().find(|it| it.iter().any(is_kept)).ok_or_else(no_choice)?;
        let kept = all.iter().find(|it| is_kept(it)).cloned().expect("found above");
        let conflict = self.conflict(all.clone()).filter(|it| it.copies.contains(&kept));
        // Only an operator's first choice may stop an instance that runs on another copy. A choice
        // by the stamps does not count. A later correction must wait until that copy is unused.
        let is_first_choice = conflict.is_some() || kept.is_settled;
        if let Some(conflict) = conflict {
            all = conflict.copies;
        } else if kept.is_settled {
            all.retain(|it| it.is_settled || !it.is_given_up());
        } else if !kept.is_given_up() || owner(&kept.volume).is_none() {
            // Only an instance's copy in the trash can be kept to correct an earlier choice.
            return Err(no_choice());
        }
        self.check_choice(&all, &kept, is_first_choice)?;
        let effects = self.choose(now, &all, &kept, None);
        // The lost copy may have backups that are newer than the kept one. Only the scan after the
        // finish finds them, and an instance that started meanwhile would displace them.
        let is_lost_home = |it: &ReportedCopy| {
            it.has_instance
                && matches!(it.condition, Condition::Unavailable | Condition::Unreported)
        };
        if self.level >= level::LAST_COPIES
            && !kept.has_instance
            && all.iter().any(is_lost_home)
            && let Some(own) = instance_of(&all)
            && let Some(service) = self.addons.services.get_mut(own.service)
            && service.definition.backup.is_some()
        {
            Arc::make_mut(service).unfilled.insert(own.index);
        }
        Ok(effects)
    }

    /// Checks that one of these copies can become the current one. With `may_stop`, an instance
    /// may be running on another.
    ///
    /// # Errors
    /// Names the first copy that prevents it.
    pub fn check_choice(
        &self,
        copies: &[ReportedCopy],
        kept: &ReportedCopy,
        may_stop: bool,
    ) -> Result<(), Rejection> {
        if kept.is_half_moved() {
            let (role, id) = kept.name.clone();
            return Err(refusal(&kept.agent_id, Code::CopyIncomplete(role, id)));
        }
        let may_stop =
            may_stop && self.level >= level::COPY_STATES && instance_of(copies).is_some();
        for copy in copies {
            let (agent, volume) =
                (self.known_agent(&copy.agent_id)?, slice::from_ref(&copy.volume));
            if agent.status.difference().is_some() {
                return Err(refusal(&agent.id, Code::CopyUnreconciled));
            }
            agent.check_not_locked(volume)?;
            if copy != kept {
                if ended_loan(copy, kept).is_none() {
                    agent.check_no_safeguard(SafeguardKind::Protected, volume)?;
                }
                // An unknown task is being stopped already, and the trash waits for its end.
                if copy.is_used && !may_stop {
                    agent.check_unused(volume).map_err(|it| self.with_blocking_tasks(it))?;
                }
            }
        }
        Ok(())
    }

    /// Makes every choice that the stamps prove. Visits every volume.
    pub(super) fn settle_copies(&mut self, now: Moment) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.level < level::COPY_STATES {
            return effects;
        }
        let is_useless = |it: &ReportedCopy| {
            it.is_half_moved() || it.condition == Condition::Partial && it.is_given_up()
        };
        for all in self.copies() {
            let is_current = |it: &ReportedCopy| {
                self.agent(&it.agent_id).is_some_and(|it| it.restore_stage() == Stage::Current)
            };
            let conflict = self.conflict(all.clone());
            match conflict.filter(|it| !it.copies.iter().all(is_useless)) {
                Some(Conflict { doubt, copies }) => {
                    if doubt == Doubt::Deferred
                        && copies.iter().all(is_current)
                        && self.check_choice(&copies, &copies[0], false).is_ok()
                    {
                        effects.extend(self.choose(
                            now,
                            &copies,
                            &copies[0],
                            Some(Ruling::Settled),
                        ));
                    }
                }
                // There is nothing to choose, and their instance must not wait for them.
                None => {
                    let useless = all.iter().filter(|it| it.is_changed && is_useless(it));
                    for copy in useless.filter(|it| is_current(it)).collect::<Vec<_>>() {
                        self.close_doubt(copy, None);
                        self.give_up(now, copy);
                        // The data is elsewhere, so the instance must not start empty.
                        if all.iter().all(is_useless)
                            && let Some(own) = owner(&copy.volume)
                            && let Some(service) = self.addons.services.get_mut(own.service)
                        {
                            Arc::make_mut(service).unfilled.insert(own.index);
                        }
                        effects.push(Effect::CapacityChanged(copy.agent_id.clone()));
                    }
                }
            }
        }
        effects
    }

    fn choose(
        &mut self,
        now: Moment,
        copies: &[ReportedCopy],
        kept: &ReportedCopy,
        ruling: Option<Ruling>,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for copy in copies {
            if copy == kept {
                self.close_doubt(copy, ruling);
                self.reinstate(now, copy);
            } else {
                // A borrowed volume stays its owner's, with any doubt among its own copies.
                if let Some(instance) = ended_loan(copy, kept) {
                    self.end_loan(&instance);
                } else {
                    self.close_doubt(copy, ruling);
                    self.give_up(now, copy);
                }
                // The trash must keep it if the chosen copy is lost.
                let (old, new) = ((&copy.agent_id, &copy.name), (&kept.agent_id, &kept.name));
                if copy.condition != Condition::Partial && self.share_uid(new, old).is_some() {
                    self.note_switch(now, old, new);
                }
            }
            effects.push(Effect::CapacityChanged(copy.agent_id.clone()));
        }
        if self.level >= level::COPY_STATES {
            for copy in copies.iter().filter(|it| *it != kept) {
                effects.extend(self.stop_users(copy));
                if let Some(instance) = instance_of(copies) {
                    self.leave_site(copy, &instance);
                }
            }
        }
        effects
    }

    fn close_doubt(&mut self, copy: &ReportedCopy, ruling: Option<Ruling>) {
        let Some(agent) = self.agent_mut(&copy.agent_id) else { return };
        if let Some(report) = agent.ownership.reports.get_mut(&copy.name) {
            report.stamp.is_moved_away = false;
        }
        let holds = &mut agent.ownership.holds;
        holds.changed.remove_mut(&copy.name);
        match ruling {
            Some(ruling) => holds.rulings.insert_mut(copy.name.clone(), ruling),
            None => _ = holds.rulings.remove_mut(&copy.name),
        }
    }

    fn end_loan(&mut self, Owner { service, index, part }: &Owner<'_>) {
        let Some(service) = self.addons.services.get_mut(*service) else { return };
        Arc::make_mut(service).end_loans(*index, |name| *part == Part::Volume(name.to_owned()));
    }

    fn give_up(&mut self, now: Moment, copy: &ReportedCopy) {
        let Some(agent) = self.agent_mut(&copy.agent_id) else { return };
        agent.keep_in_trash(now, &copy.volume);
        agent.ownership.holds.agent.holds_deletions = true;
    }

    /// Stops the tasks on a copy that was given up. The budget does not apply, because whatever
    /// they write from now on is lost.
    fn stop_users(&mut self, copy: &ReportedCopy) -> Vec<Effect> {
        let agent = self.agent(&copy.agent_id).filter(|_| copy.is_used);
        let users = agent.into_iter().flat_map(|it| it.tasks.keys()).filter(|name| {
            self.task(&name.framework_id, &name.task_id).is_some_and(|task| {
                task.resources.iter().filter_map(volume_name).any(|it| it == copy.name)
            })
        });
        let users: Vec<_> = users.cloned().collect();
        users.iter().flat_map(|it| self.kill(&it.framework_id, &it.task_id, None).1).collect()
    }

    /// Abandons a site that has lost its last volume but still has a task on record, which would
    /// otherwise count as the instance.
    fn leave_site(&mut self, copy: &ReportedCopy, owner: &Owner<'_>) {
        let Some(service) = self.service(owner.service) else { return };
        let holdings = Holdings::of(self, owner.service);
        let mut sites = service.sites(&holdings, owner.index).into_iter();
        let Some(site) = sites.find(|it| it.agent_id == copy.agent_id) else { return };
        if !site.is_used(self) || !service.volumes(self, site).is_empty() {
            return;
        }
        // Nothing starts until an awaited agent is back, or an operator goes on without it.
        let is_forced = self.agent(&copy.agent_id).is_some_and(Agent::is_awaited);
        let service = self.addons.services.get_mut(owner.service).expect("found above");
        Arc::make_mut(service).abandon(site, is_forced);
    }

    /// Cancels every scheduled deletion of a copy.
    fn reinstate(&mut self, now: Moment, copy: &ReportedCopy) {
        let Some(agent) = self.agent_mut(&copy.agent_id) else { return };
        agent.remove_safeguard(SafeguardKind::Trashed, slice::from_ref(&copy.volume));
        let recovery = agent.superseded().find(|(_, it)| **it == copy.volume).map(|(id, _)| id);
        if let Some(id) = recovery {
            agent.remove_lock(now, id);
        }
        agent.unclaim(slice::from_ref(&copy.volume));
        agent.bump_version(now.index);
        let (checkpoint_id, (role, volume_id)) = (agent.checkpoint_id.clone(), copy.name.clone());
        let Some(owner) = owner(&copy.volume) else { return };
        let Some(service) = self.addons.services.get_mut(owner.service).map(Arc::make_mut) else {
            return;
        };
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
        let needs_choice = |copies: &Vec<ReportedCopy>| {
            !is_forced || has_rivals(copies) || copies.iter().any(|it| it.has_instance)
        };
        let conflicts = self.restore_conflicts().into_iter().map(|it| it.copies);
        let mut copies = conflicts.filter(needs_choice).flatten();
        let Some(copy) = copies.find(|it| !is_forced || owner(&it.volume).is_some()) else {
            return Ok(());
        };
        let (role, id) = copy.name;
        let reason = Code::CopyUnchosen(role, id);
        Err(refusal(&copy.agent_id, reason))
    }

    fn finish_restore(&mut self, now: Moment) -> Vec<Effect> {
        self.addons.restore = None;
        self.resume_accounts();
        let has_all_agents = self.agents().all(|it| it.restore_stage() == Stage::Current);
        self.confirm_new_services(now, has_all_agents);
        self.request_scans();
        if self.level >= level::COPY_STATES {
            self.hold_missing_instances(!has_all_agents || !self.agents.gone.is_empty());
        }
        let (before, mut effects) = (self.snapshot(), Vec::new());
        let stamped = before.agents().filter(|it| !it.ownership.reports.is_empty());
        for old in stamped.filter(|it| has_all_agents && !before.needs_reports(it)) {
            let Some(agent) = self.agent_mut(&old.id) else { continue };
            agent.ownership.reports = PersistentMap::default();
        }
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
                old.trashed().for_each(|it| agent.keep_in_trash(now, it));
            }
            agent.ownership.holds = Holds::default();
            effects.push(Effect::CapacityChanged(old.id.clone()));
        }
        effects
    }
}
