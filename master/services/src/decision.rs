//! Decides whether each instance runs, starts, stops or waits. The first rule that applies wins,
//! and the instance's phase and its use for offers follow from the decision.

use std::collections::BTreeSet;

use master_leader::leader::types::confirmation::Lapse;
use master_leader::state::Task;
use master_leader::state::command::service::Disruption;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::budget::Budget;
use master_leader::state::services::holdings::Site;
use master_leader::state::services::roster::Roster;
use master_leader::state::services::{Home, Intent, Scope};
use resources::task::TaskState;

use super::instance::{Context, Facts, Phase};
use super::memory::Memory;
use super::order::Turns;
use super::reason::{AgentFault, Reason};

/// What happens to an instance next.
#[derive(Debug)]
pub(super) enum Decision {
    /// Its task continues, and no change is due.
    Run,
    /// It reserves what it lacks, and gets a task.
    Start,
    Stop(StopCause),
    /// A start or change is due but not possible yet. A live task continues.
    Wait(Reason),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum StopCause {
    /// It is scaled away, deleted or stopped by an operator. The budget does not apply.
    Leaving,
    /// An operation needs the stop, and the budget allows it.
    Disruption(Disruption),
}

/// The use that an instance has for an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Want {
    Nothing,
    /// Reserve resources and create volumes, but not start yet.
    Reserve,
    Start,
}

/// An instance with the decision about it.
pub(super) struct Instance<'a> {
    pub(super) facts: Facts<'a>,
    pub(super) decision: Decision,
    pub(super) phase: Phase,
}

impl<'a> std::ops::Deref for Instance<'a> {
    type Target = Facts<'a>;
    fn deref(&self) -> &Facts<'a> {
        &self.facts
    }
}

impl Instance<'_> {
    pub(super) fn want(&self) -> Want {
        match self.decision {
            Decision::Start => Want::Start,
            Decision::Wait(Reason::Offer | Reason::InUse(_))
                if !self.layout.missing.is_empty() && !self.is_locked() =>
            {
                Want::Reserve
            }
            Decision::Run | Decision::Stop(_) | Decision::Wait(_) => Want::Nothing,
        }
    }

    /// Returns whether it could start, but is stopped or waits for `order` or `after`.
    pub(super) const fn awaits_turn(&self) -> bool {
        use Reason::{After, StartsAfter, StartsAfterStop, Stopped};
        matches!(
            self.decision,
            Decision::Wait(Stopped | After(..) | StartsAfter(_) | StartsAfterStop(_))
        )
    }

    /// Returns whether it gives up its home, having no volumes there and either an agent that is
    /// out of service or a disk that cannot create them.
    pub(super) fn vacates(&self, context: &Context<'_>) -> bool {
        let is_between =
            self.task.is_none() && matches!(self.decision, Decision::Wait(Reason::Transition));
        if is_between && context.leaves_faulty_disk(self) {
            return true;
        }
        self.task.is_none()
            && !self.layout.task.iter().any(|it| it.is_persistent_volume())
            && self.agent.is_some_and(|agent| {
                !(agent.activation.is_active()
                    || self.is_complete() && context.restarts_in_place(self, agent))
            })
    }
}

/// Decides about a service's instances in the order of their indexes. They compete for the budget
/// and for failure domains, which most passes need not compute.
struct Decider<'a, 'c> {
    context: &'c Context<'a>,
    memory: &'c Memory,
    all: &'c [Facts<'a>],
    turns: Turns,
    budget: Option<Budget<'a>>,
    domains: Option<BTreeSet<String>>,
}

impl<'a> Decider<'a, '_> {
    fn decide(&mut self, it: &Facts<'a>) -> Decision {
        let leave = it.awaits_leave().then(|| self.context.member_reason(it, self.all.iter()));
        if let Some(reason) = leave.flatten() {
            return Decision::Wait(reason);
        }
        match (it.task, &it.hold) {
            (Some(task), _) if it.is_leaving() => self
                .turns
                .before_stop(it, task)
                .map_or(Decision::Stop(StopCause::Leaving), Decision::Wait),
            (_, Some(hold)) => Decision::Wait(Reason::Held(hold.clone())),
            (Some(task), None) => self.with_task(it, task),
            // A drain also takes an instance that is down, so that it does not start there again.
            (None, None) => match self.stop(it, &self.context.disruptions(it)) {
                Some(stop @ Decision::Stop(_)) => stop,
                Some(_) | None => self.start_obstacle(it).map_or(Decision::Start, Decision::Wait),
            },
        }
    }

    fn with_task(&mut self, it: &Facts<'a>, task: &Task) -> Decision {
        let context = self.context;
        // A kill for a disconnected agent would arrive at a time that nobody has checked.
        if (context.is_connected)(&task.agent_id) {
            let reserves = !it.layout.missing.is_empty()
                && (context.may_update(it) || it.lacks_upcoming_port())
                && context.now >= it.history.not_before;
            match self.disrupt(it, task) {
                Some(Decision::Wait(_)) | None if reserves => return Decision::Wait(Reason::Offer),
                Some(decision) => return decision,
                None => {}
            }
        }
        let reason = context.impediment(it, self.memory).or_else(|| {
            let budget = it.record.is_behind().then(|| self.budget())?;
            Some(Reason::Budget(
                Disruption::Update,
                budget.check(it.index(), Disruption::Update).err()?,
            ))
        });
        reason.map_or(Decision::Run, Decision::Wait)
    }

    /// Decides about the operations that need a task to stop. None may leave it unable to restart.
    fn disrupt(&mut self, it: &Facts<'a>, task: &Task) -> Option<Decision> {
        let causes = self.context.disruptions(it);
        let first = *causes.first()?;
        if let Some(error) = self.memory.key_errors.get(&it.record.revision) {
            return Some(Decision::Wait(Reason::Secrets(first, error.clone())));
        }
        let Some(fault) = self.context.restart_obstacle(it) else { return self.stop(it, &causes) };
        let others =
            causes.into_iter().filter(|it| !matches!(it, Disruption::Restart | Disruption::Update));
        let reason = Reason::WouldStayDown(first, task.agent_id.clone(), fault);
        self.stop(it, &others.collect::<Vec<_>>()).or(Some(Decision::Wait(reason)))
    }

    /// Stops an instance for the first cause that the budget allows.
    fn stop(&mut self, it: &Facts<'a>, causes: &[Disruption]) -> Option<Decision> {
        let (first, index, budget) = (*causes.first()?, it.index(), self.budget());
        if let Some(cause) = causes.iter().find(|cause| budget.check(index, **cause).is_ok()) {
            budget.spend(index);
            return Some(Decision::Stop(StopCause::Disruption(*cause)));
        }
        Some(Decision::Wait(Reason::Budget(first, budget.check(index, first).err()?)))
    }

    fn budget(&mut self) -> &mut Budget<'a> {
        self.budget.get_or_insert_with(|| self.context.budget(self.all.iter()))
    }

    /// Returns why an instance without a task does not start.
    fn start_obstacle(&mut self, it: &Facts<'a>) -> Option<Reason> {
        let (context, reserves) = (self.context, !it.layout.missing.is_empty());
        if it.record.intent == Intent::Remove {
            return Some(Reason::Transition);
        }
        let job = it.job.as_ref().filter(|job| job.stops_instance).cloned().map(Reason::Job);
        if let Some(reason) = job.or_else(|| context.home_obstacle(it)) {
            return Some(reason);
        }
        if context.now < it.history.not_before {
            return Some(Reason::Backoff);
        }
        if let Some(site) = context.used_site(it) {
            let spread = if reserves && !it.is_locked() { self.take_domain(it) } else { None };
            return spread.or_else(|| Some(Reason::InUse(site.agent_id.clone())));
        }
        // The task's final status decides the backoff.
        if it.ended.is_some() {
            return Some(Reason::Transition);
        }
        // It is placed again once its reservations are released.
        if context.leaves_faulty_disk(it) {
            return Some(Reason::Transition);
        }
        // Until its job stops it, an instance may restart on the reservations that it has.
        if let Some(job) = it.job.as_ref().filter(|_| !it.is_complete()) {
            return Some(Reason::Job(job.clone()));
        }
        // One that waits for its turn is still placed, so that its peers know its address.
        let turn =
            self.turns.before_start(it).map(|turn| if reserves { Reason::Offer } else { turn });
        self.take_domain(it).or(turn)
    }

    /// Holds back an instance that returns to kept volumes where another instance has gone since.
    fn take_domain(&mut self, it: &Facts<'a>) -> Option<Reason> {
        let Context { state, service, holdings, .. } = *self.context;
        let agent = it.agent.filter(|_| it.home.site().is_some_and(|site| !site.is_occupied()))?;
        let domain = service.definition.placement.domain(agent)?;
        let occupied = || state.taken_domains(service, holdings, |_, occupies| occupies);
        let is_free = self.domains.get_or_insert_with(occupied).insert(domain);
        (!is_free).then(|| Reason::Spread(agent.id.clone()))
    }
}

impl<'a> Context<'a> {
    /// Returns all instances by index.
    pub(super) fn survey(&self, memory: &Memory) -> Vec<Instance<'a>> {
        self.survey_of(memory, &self.state.sample(self.service, &Scope::All))
    }

    /// Returns the members among these instances, as this leader knows them.
    pub(super) fn roster_of(&self, instances: &[Instance<'_>]) -> Roster<'a> {
        let Self { state, service, holdings, now, .. } = *self;
        let indexes = instances.iter().map(|it| it.index());
        Roster::of(state, service, holdings, now, &|it| self.is_confirmed(it), indexes)
    }

    /// Returns the instances of a sample, which must include all that are not settled.
    pub(super) fn survey_of(&self, memory: &Memory, sample: &BTreeSet<u32>) -> Vec<Instance<'a>> {
        let all = self.gather(memory, sample);
        let turns = Turns::new(self, &all, memory);
        let mut decider =
            Decider { context: self, memory, all: &all, turns, budget: None, domains: None };
        let decisions: Vec<Decision> = all.iter().map(|it| decider.decide(it)).collect();
        let instances = all.into_iter().zip(decisions).map(|(facts, decision)| Instance {
            phase: self.phase(&facts, &decision),
            facts,
            decision,
        });
        instances.collect()
    }

    fn phase(&self, it: &Facts<'_>, decision: &Decision) -> Phase {
        match (it.task, decision) {
            (Some(task), _) if self.is_absent(&task.agent_id) => Phase::Waiting,
            (Some(task), Decision::Wait(Reason::Member(..)))
                if task.state == TaskState::Running =>
            {
                Phase::Running
            }
            (Some(task), _)
                if it.is_leaving() || task.kill.is_some() || task.state == TaskState::Killing =>
            {
                Phase::Stopping
            }
            (Some(task), _) if task.state == TaskState::Running => Phase::Running,
            (Some(_), _) => Phase::Starting,
            (None, Decision::Start | Decision::Wait(Reason::Offer)) => Phase::Pending,
            (None, Decision::Wait(Reason::Job(_))) if self.now < it.history.not_before => {
                Phase::Backoff
            }
            (None, Decision::Wait(Reason::Job(_))) if it.ended.is_some() => Phase::Stopping,
            (None, Decision::Wait(Reason::Backoff)) => Phase::Backoff,
            (None, Decision::Wait(Reason::Transition)) => Phase::Stopping,
            (None, Decision::Run | Decision::Stop(_) | Decision::Wait(_)) => Phase::Waiting,
        }
    }

    /// Returns what keeps an instance from serving or from changing, apart from its peers.
    pub(super) fn impediment(&self, it: &Facts<'_>, memory: &Memory) -> Option<Reason> {
        let of_task = |task: &Task| {
            // An idle agent sends no heartbeats until it has received the launch.
            let lapse = (self.lapse)(task)
                .filter(|it| *it != Lapse::Silent || task.state != TaskState::Staging);
            let agent_id = task.agent_id.clone();
            if self.is_absent(&agent_id) {
                Some(Reason::MayStillRun(agent_id))
            } else if self.is_reconnecting(&agent_id) || lapse == Some(Lapse::Awaited) {
                Some(Reason::Agent(agent_id, AgentFault::Reconnecting))
            } else if let Some(lapse) = lapse {
                Some(Reason::Unconfirmed(agent_id, lapse))
            } else if self.service.is_frozen(&task.task_id, self.now) {
                Some(Reason::Frozen)
            } else if it.is_up_to_date() || it.is_leaving() || it.is_locked() {
                self.lack_of_room(it)
            } else {
                self.needs_upgrade(it.index(), &agent_id)
                    .map(|lack| Reason::Outdated(agent_id, lack))
            }
        };
        let key_error =
            memory.key_errors.get(&self.service.revision).filter(|_| it.record.is_behind());
        (it.hold.clone().map(Reason::Held))
            .or_else(|| it.job.clone().filter(|job| job.stops_instance).map(Reason::Job))
            .or_else(|| of_task(it.task?))
            .or_else(|| it.job.clone().map(Reason::Job))
            .or_else(|| Some(Reason::Secrets(Disruption::Update, key_error?.clone())))
    }

    /// Returns a site on which a process of the instance may run, unless an operator has vouched
    /// that none does.
    fn used_site(&self, it: &Facts<'_>) -> Option<&'a Site> {
        self.service.sites(self.holdings, it.index()).into_iter().find(|site| {
            let is_forced =
                it.record.abandonment(&site.checkpoint_id).is_some_and(|it| it.is_forced);
            site.is_used(self.state) && (!is_forced || (self.is_connected)(&site.agent_id))
        })
    }

    /// Returns why an instance cannot start at its home.
    fn home_obstacle(&self, it: &Facts<'_>) -> Option<Reason> {
        let agent_id = match it.home {
            Home::None => return None,
            Home::At(site) => site.agent_id.clone(),
            Home::Ambiguous(one, other) => {
                return Some(Reason::SeveralHomes(one.agent_id.clone(), other.agent_id.clone()));
            }
        };
        let Some(agent) = it.agent else { return Some(Reason::AgentGone(agent_id)) };
        // Reactivating a lost agent would not help.
        let ignores_activation =
            self.is_absent(&agent_id) || it.is_complete() && self.restarts_in_place(it, agent);
        if let Some(fault) =
            if ignores_activation { self.fault(agent) } else { self.obstacle(agent) }
        {
            return Some(Reason::Agent(agent_id, fault));
        }
        if let Some(lack) = self.needs_upgrade(it.index(), &agent_id) {
            return Some(Reason::Outdated(agent_id, lack));
        }
        // The task's volumes have their new mounts, whereas the state knows them as they are held.
        it.held.iter().find_map(|(_, volume)| {
            let id = volume.volume_id()?;
            it.layout.task.iter().find(|used| used.volume_id() == Some(id))?;
            match self.state.copy_state(agent, volume) {
                CopyState::Current => None,
                state @ (CopyState::Filling
                | CopyState::Superseded
                | CopyState::InDoubt(_)
                | CopyState::Trashed
                | CopyState::Lost) => Some(Reason::Copy(agent_id.clone(), id.clone(), state)),
            }
        })
    }
}
