//! The members of a service, each with its status. The disruption budget, names, `members`
//! commands and advice all read this one list.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use resources::task::TaskState;
use resources::task::membership::Membership;
use resources::types::time::Timestamp;

use super::holdings::Holdings;
use super::{Abandoned, Scope, Service};
use crate::command::level;
use crate::command::service::{MemberStep, Outage};
use crate::{State, Task};

/// The membership and health of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    /// It never found room, so it is no member yet.
    Unplaced,
    /// It is healthy, but its `members.join` has yet to succeed.
    Joining,
    /// It is known to be healthy.
    Serving,
    /// Its agent does not confirm its last status, so it may be serving or dead.
    Unconfirmed,
    /// It is known not to be healthy.
    Down(Outage),
    /// The database counts it until its `members.leave` succeeds. Without an outage it serves.
    Leaving(Option<Outage>),
}

impl MemberStatus {
    /// Returns whether the instance is known to be a healthy member.
    #[must_use]
    pub const fn serves(self) -> bool {
        match self {
            Self::Serving | Self::Leaving(None) => true,
            Self::Unplaced
            | Self::Joining
            | Self::Unconfirmed
            | Self::Down(_)
            | Self::Leaving(Some(_)) => false,
        }
    }
}

/// An instance that is desired, or has yet to leave.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// Its membership and health.
    pub status: MemberStatus,
    /// Its live task. A replaced one counts until it has left, unless an operator has vouched that
    /// it no longer runs.
    pub task: Option<&'a Task>,
    /// Whether the task's last status is known to be current.
    is_confirmed: bool,
}

/// The members of one service, or of a sample of its instances.
#[derive(Debug)]
pub struct Roster<'a> {
    service: &'a Service,
    /// The members by index.
    pub members: BTreeMap<u32, Member<'a>>,
}

/// Returns whether a task's last status shows its `primary` check as passed.
pub(super) fn claims_primary(task: &Task) -> bool {
    task.status().is_some_and(|it| Membership::of(it.wire).is_primary)
}

impl<'a> Roster<'a> {
    /// Lists the members. `is_confirmed` can doubt a task that looks healthy in the log.
    #[must_use]
    pub fn new(
        state: &'a State,
        service: &'a Service,
        holdings: &Holdings,
        now: Timestamp,
        is_confirmed: &dyn Fn(&Task) -> bool,
    ) -> Self {
        Self::of(state, service, holdings, now, is_confirmed, state.sample(service, &Scope::All))
    }

    /// Lists the members among some instances. Only a full list has the right number of votes.
    #[must_use]
    pub fn of(
        state: &'a State,
        service: &'a Service,
        holdings: &Holdings,
        now: Timestamp,
        is_confirmed: &dyn Fn(&Task) -> bool,
        indexes: impl IntoIterator<Item = u32>,
    ) -> Self {
        let have_run = LazyCell::new(|| -> BTreeSet<u32> {
            let framework = state.framework(&service.framework_id).into_iter();
            let ended = framework.flat_map(|it| it.completed_tasks.values());
            ended.filter_map(|it| Some(service.parse_task_id(&it.task_id)?.0)).collect()
        });
        let member = |index: u32| {
            let step = service.member_step(index).map(|it| it.step);
            let leaves = step == Some(MemberStep::Leave) && state.has_one_view();
            let replaced = || state.replaced_task(service, index).filter(|_| leaves);
            let task = state.live_task(service, index).or_else(replaced);
            let agent = task.and_then(|it| state.agent(&it.agent_id));
            let is_present = agent.is_some_and(|it| it.presence.is_present());
            let is_confirmed = is_present && task.is_some_and(is_confirmed);
            let outage = match task {
                _ if service.is_stopped(index) => Some(Outage::Stopped),
                None => Some(Outage::Down),
                Some(it) if it.kill.is_some() || it.state == TaskState::Killing => {
                    Some(Outage::Stopping)
                }
                Some(it) if service.is_frozen(&it.task_id, now) => Some(Outage::Frozen),
                Some(it) if is_present && !service.is_passing(it) => Some(Outage::Unhealthy),
                Some(_) => (!is_confirmed).then_some(Outage::Unconfirmed),
            };
            let is_new = || service.sites(holdings, index).is_empty() && !have_run.contains(&index);
            let status = match outage {
                _ if leaves || index >= service.desired() => MemberStatus::Leaving(outage),
                Some(Outage::Down) if is_new() => MemberStatus::Unplaced,
                Some(Outage::Unconfirmed) => MemberStatus::Unconfirmed,
                Some(outage) => MemberStatus::Down(outage),
                None if step.is_some() => MemberStatus::Joining,
                None => MemberStatus::Serving,
            };
            (index, Member { status, task, is_confirmed })
        };
        let is_member = |it: &u32| *it < service.desired() || service.member_step(*it).is_some();
        Self { service, members: indexes.into_iter().filter(is_member).map(member).collect() }
    }

    /// Returns whether an instance serves, and does not report itself as the primary.
    #[must_use]
    pub fn is_settled(&self, index: u32) -> bool {
        let member = self.members.get(&index).filter(|it| it.status == MemberStatus::Serving);
        member.and_then(|it| it.task).is_some_and(|task| !claims_primary(task))
    }

    /// Returns whether an instance is known to be a healthy member.
    #[must_use]
    pub fn serves(&self, index: u32) -> bool {
        self.members.get(&index).is_some_and(|it| it.status.serves())
    }

    /// Returns the number of members that serve, and of all that the database may count.
    #[must_use]
    pub fn votes(&self) -> (usize, usize) {
        let all = self.members.values().filter(|it| it.status != MemberStatus::Unplaced);
        (all.clone().filter(|it| it.status.serves()).count(), all.count())
    }

    /// Returns whether another instance is known to be a healthy member.
    #[must_use]
    pub fn has_healthy_peer(&self, index: u32) -> bool {
        self.votes().0 > usize::from(self.serves(index))
    }

    /// Returns the members whose last status passes a test, of those that are best confirmed.
    /// Tasks outlive their agent's process and connection, so a doubtful one is better than none.
    fn last_known(&self, passes: impl Fn(u32, &Task) -> bool) -> Vec<u32> {
        let ranked = self.members.iter().filter_map(|(index, member)| {
            let task = member.task.filter(|it| it.kill.is_none() && passes(*index, it))?;
            let runs = task.state == TaskState::Running;
            (runs || task.is_unreachable()).then_some(((member.is_confirmed, runs), *index))
        });
        let ranked = Vec::from_iter(ranked);
        let best = ranked.iter().map(|(rank, _)| *rank).max();
        ranked.into_iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, it)| it).collect()
    }

    /// Returns the instances that the service's name points at, in order.
    #[must_use]
    pub fn ready(&self) -> Vec<u32> {
        let service = self.service;
        self.last_known(|index, task| index < service.desired() && service.passes_checks(task))
    }

    /// Returns the instances that pass their `primary` check. The last status of a lost primary
    /// says that it still does, so it counts only until another has taken its place.
    #[must_use]
    pub fn primaries(&self) -> Vec<u32> {
        self.last_known(|index, task| {
            claims_primary(task)
                && !(task.is_unreachable()
                    && self.service.last_primary.is_some_and(|it| it != index))
        })
    }

    /// Returns whether the other members can give an empty instance all acknowledged writes. A
    /// ready replica proves nothing, because it may lag.
    #[must_use]
    pub fn has_source(&self, index: u32) -> bool {
        let (definition, (serving, all)) = (&self.service.definition, self.votes());
        let has_majority = 2 * (serving - usize::from(self.serves(index))) > all;
        if definition.primary.is_none() {
            return has_majority;
        }
        // A database with a list of members also needs a quorum in order to change it.
        matches!(self.primaries()[..], [only] if only != index && self.serves(only))
            && (has_majority || definition.members.is_none())
    }
}

impl State {
    /// Returns whether all masters count a member until it has left.
    #[must_use]
    pub const fn has_one_view(&self) -> bool {
        self.level >= level::ONE_VIEW
    }

    /// Returns a service's members according to the log alone.
    #[must_use]
    pub fn roster<'a>(&'a self, service: &'a Service) -> Roster<'a> {
        Roster::new(self, service, &Holdings::of(self, service.name()), self.clock, &|_| true)
    }

    /// Returns whether the log shows another instance as a healthy member.
    #[must_use]
    pub fn has_healthy_peer(&self, service: &Service, index: u32) -> bool {
        self.roster(service).has_healthy_peer(index)
    }

    /// Returns the task of each instance that has one, without those that were replaced.
    #[must_use]
    pub fn live_tasks(&self, service: &Service) -> BTreeMap<u32, &Task> {
        let all = self.sample(service, &Scope::All).into_iter();
        all.filter_map(|index| Some((index, self.live_task(service, index)?))).collect()
    }

    /// Returns an instance's task, unless that has ended or was replaced.
    #[must_use]
    pub fn live_task(&self, service: &Service, index: u32) -> Option<&Task> {
        self.task_by_site(service, index, |left| left.is_none())
    }

    /// Returns a replaced task that has not ended, unless an operator has vouched for that.
    #[must_use]
    pub fn replaced_task(&self, service: &Service, index: u32) -> Option<&Task> {
        self.task_by_site(service, index, |left| left.is_some_and(|it| !it.is_forced))
    }

    fn task_by_site(
        &self,
        service: &Service,
        index: u32,
        is_selected: fn(Option<&Abandoned>) -> bool,
    ) -> Option<&Task> {
        let record = service.instance(index);
        let selected = self.tasks_of(service, index).filter(|task| {
            let agent = self.agent(&task.agent_id).filter(|_| !task.is_ended());
            agent.is_some_and(|it| is_selected(record.abandonment(&it.checkpoint_id)))
        });
        selected.last()
    }

    /// Returns the tasks of an instance that are live, or whose end is not acknowledged.
    pub fn tasks_of<'a>(&'a self, service: &Service, index: u32) -> impl Iterator<Item = &'a Task> {
        let prefix = format!("{}-{index}.", service.name());
        let framework = self.framework(&service.framework_id);
        let tasks = framework.map(|it| it.tasks.starting_with(prefix.as_bytes()));
        let own = tasks.into_iter().flatten().filter(|(id, _)| service.split_task_id(id).is_some());
        own.map(|(_, task)| &**task)
    }
}
