//! The disruption budget: the gate that every voluntary stop of an instance passes.
//!
//! An update, restart, move or drain only records that it needs a stop. The scheduler then proposes
//! `ServiceAction::Stop`, and `apply` checks the budget and kills the task in the same command, so
//! the next command already counts the instance as unavailable. The leader runs the same check
//! first, with what the log lacks: which agents are connected.
//!
//! If several instances have lost their readiness while another still has it, requested restarts of
//! them go one at a time. Any other repair of that state needs `--force`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use resources::task::TaskState;
use resources::types::id::TaskId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::holdings::Holdings;
use super::readiness::Unready;
use super::roster::{MemberStatus, Roster};
use super::scope::Tasks;
use super::{Scope, Service};
use crate::command::service::{Blocked, Disruption, FreezeStep, Outage, ServiceRefusal};
use crate::command::{Code, Effect, level};
use crate::{Moment, State, Task};

/// How long a freeze counts after its agent last renewed it.
const FREEZE_LEASE: Duration = Duration::from_secs(30);
/// Maximum number of simultaneous freezes in one service.
const FREEZES_MAX: usize = 256;
/// Maximum number of instances that a refusal names.
const NAMED_MAX: usize = 8;

/// An export that has frozen a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The frozen task.
    pub task_id: TaskId,
    /// Cluster time at which the freeze ends unless it is renewed. A task is thawed when its agent
    /// dies, and nobody reports that.
    pub until: Timestamp,
}

/// The instances that were not settled at a service's last stop, with its record and tasks at that
/// time. This is derived, and only saves the next stop from looking at the others.
#[derive(Clone)]
pub(super) struct LastStop {
    service: Arc<Service>,
    tasks: Tasks,
    unsettled: Scope,
}

/// The unavailable instances of a service.
#[derive(Debug, PartialEq, Eq)]
pub struct Budget<'a> {
    service: &'a Service,
    outages: BTreeMap<u32, Outage>,
    /// The unhealthy instances whose task has been ready.
    unready: BTreeMap<u32, Unready>,
    /// The other unhealthy instances that an update need not wait for while none is available.
    overdue: BTreeSet<u32>,
    /// Whether any instance was available before the stops that are about to be proposed.
    has_available: bool,
    /// The instance that runs a `members` command.
    runner: Option<u32>,
    /// Whether the feature level lets unready instances restart beside a ready one.
    restarts_unready: bool,
}

impl Service {
    /// Returns the number of unavailable instances at which voluntary stops wait.
    #[must_use]
    pub fn max_unavailable(&self) -> u32 {
        self.definition.max_unavailable.unwrap_or(1)
    }

    /// Returns whether an export has frozen a task.
    #[must_use]
    pub fn is_frozen(&self, task_id: &TaskId, now: Timestamp) -> bool {
        self.freezes.values().any(|it| it.task_id == *task_id && now < it.until)
    }

    /// Returns whether the log shows a task as running and, if it has checks, as passing them.
    #[must_use]
    pub fn is_passing(&self, task: &Task) -> bool {
        task.state == TaskState::Running && task.kill.is_none() && self.passes_checks(task)
    }

    /// Returns whether a task's last status shows each of its checks as passed.
    pub(crate) fn passes_checks(&self, task: &Task) -> bool {
        let (healthy, ready) = (
            task.status().and_then(|status| status.healthy),
            task.status().and_then(|it| it.passes_check()),
        );
        let definition = self.parse_task_id(&task.task_id).and_then(|(index, revision)| {
            let (target, definition) = self.target(index);
            (target == revision).then_some(definition)
        });
        match definition {
            Some(it) => {
                healthy.unwrap_or(it.health.is_none()) && ready.unwrap_or(it.ready.is_none())
            }
            // The task is about to be updated, and its definition is no longer stored.
            None if healthy.or(ready).is_none() => !self.has_check(&task.task_id),
            None => healthy != Some(false) && ready != Some(false),
        }
    }
}

impl<'a> Budget<'a> {
    /// Finds the unavailable members.
    #[must_use]
    pub fn new(state: &State, service: &'a Service, roster: &Roster<'_>) -> Self {
        let (members, counts_leaving) = (&roster.members, state.has_one_view());
        let attempt = service.member_changes.running().filter(|_| counts_leaving);
        let outages = members.iter().filter_map(|(index, member)| {
            let outage = match member.status {
                MemberStatus::Serving => None,
                // The others may need its address in order to start again.
                MemberStatus::Unplaced => service.definition.wait_for_peers.then_some(Outage::Down),
                MemberStatus::Joining => Some(Outage::Unjoined),
                MemberStatus::Unconfirmed => Some(Outage::Unconfirmed),
                MemberStatus::Down(outage) => Some(outage),
                MemberStatus::Leaving(Some(outage)) => counts_leaving.then_some(outage),
                // Between two attempts of a scale-down, an update may repair their cause.
                MemberStatus::Leaving(None) => (*index < service.desired()
                    || attempt.is_some_and(|it| it.index == *index))
                .then_some(Outage::Leaving),
            };
            Some((*index, outage?))
        });
        let unready = service.unready.keys().filter_map(|index| {
            let member = members
                .get(index)
                .filter(|it| it.status == MemberStatus::Down(Outage::Unhealthy))?;
            Some((*index, service.unready_record(*index, member.task?)?))
        });
        Self {
            service,
            unready: unready.collect(),
            outages: outages.collect(),
            overdue: BTreeSet::new(),
            has_available: members.values().any(|it| it.status == MemberStatus::Serving),
            runner: attempt.and_then(|it| Some(service.parse_task_id(&it.task_id)?.0)),
            restarts_unready: state.has_one_view(),
        }
    }

    /// Notes that a running instance has had its time to become ready. Members of a quorum become
    /// ready only together, so a repair must go on without it.
    pub fn mark_overdue(&mut self, index: u32) {
        if self.outages.get(&index) == Some(&Outage::Unhealthy) {
            self.overdue.insert(index);
        }
    }

    /// Returns whether an instance does not count against the budget.
    #[must_use]
    pub fn is_available(&self, index: u32) -> bool {
        !self.outages.contains_key(&index)
    }

    /// Returns whether an instance is known to serve nobody, or is being removed anyway.
    #[must_use]
    pub fn is_down(&self, index: u32) -> bool {
        let outage = self.outages.get(&index);
        index >= self.service.desired()
            || self.service.is_stopped(index)
            || matches!(outage, Some(Outage::Down | Outage::Stopping | Outage::Leaving))
            || outage == Some(&Outage::Unhealthy) && !self.unready.contains_key(&index)
    }

    /// Counts a stop that is about to be proposed.
    pub fn spend(&mut self, index: u32) {
        self.outages.insert(index, Outage::Stopping);
        self.unready.remove(&index);
        self.overdue.remove(&index);
    }

    /// Checks that an instance may be disrupted now.
    ///
    /// # Errors
    /// Names the instances to wait for.
    pub fn check(&self, index: u32, cause: Disruption) -> Result<(), Blocked> {
        let (service, max_unavailable) = (self.service, self.service.max_unavailable());
        let is_forced = service.rollout.as_ref().is_some_and(|it| it.overrides_budget);
        let is_frozen = self.outages.get(&index) == Some(&Outage::Frozen);
        let is_exempt = match cause {
            Disruption::Update => is_forced || self.is_down(index),
            Disruption::Freeze => is_frozen || self.is_down(index),
            Disruption::Restart | Disruption::Move | Disruption::Restore | Disruption::Replace => {
                self.is_down(index)
            }
            // The instance was serving when the drain began, and a drain keeps it down. A crash or
            // one failed check while it waits must not turn into a lasting loss of the quorum.
            Disruption::Drain => service.is_stopped(index),
        };
        // If all instances have lost their readiness, none could ever stop. They then count only
        // while they restart, so that they go one after the other. So do requested restarts.
        let takes_turns =
            !self.has_available || cause == Disruption::Restart && self.restarts_unready;
        let is_repair = cause != Disruption::Drain
            && self.unready.get(&index).is_some_and(|it| it.awaits_repair || takes_turns);
        let skips_overdue = cause == Disruption::Update && !self.has_available;
        let counts = |other: &u32| {
            let is_excused =
                self.unready.contains_key(other) || skips_overdue && self.overdue.contains(other);
            *other != index && !(is_repair && is_excused)
        };
        let others = self.outages.keys().filter(|it| counts(it)).take(max_unavailable as usize);
        let is_busy = is_frozen || self.runner == Some(index);
        if is_exempt || !is_busy && others.count() < max_unavailable as usize {
            return Ok(());
        }
        let named = self.outages.iter().filter(|(other, _)| is_frozen || counts(other));
        let named =
            named.map(|(other, outage)| (service.definition.instance_name(*other), *outage));
        Err(Blocked { max_unavailable, instances: named.take(NAMED_MAX).collect() })
    }
}

impl State {
    /// Returns whether all masters enforce the disruption budget.
    #[must_use]
    pub const fn has_budget(&self) -> bool {
        self.level >= level::DISRUPTION_BUDGET
    }

    /// Returns a service's budget according to the log alone.
    #[must_use]
    pub fn budget<'a>(&self, service: &'a Service) -> Budget<'a> {
        Budget::new(self, service, &self.sampled_roster(service))
    }

    /// Lists a sample of the members that includes all which do not serve.
    fn sampled_roster<'a>(&'a self, service: &'a Service) -> Roster<'a> {
        let is_present = |id| self.agent(id).is_some_and(|it| it.presence.is_present());
        let mut scope = Scope::All;
        if let Some(last) = self.addons.index.last_stops.get(service.name())
            && let Some(framework) = self.framework(&service.framework_id)
            && framework.agents.keys().all(is_present)
        {
            scope = service.changed_since(&last.service);
            scope.include(service.with_changed_tasks(&last.tasks, &framework.tasks));
            scope.include(service.abandoned.iter().map(|it| it.index).collect());
            scope.include(last.unsettled.clone());
        }
        let holdings = Holdings::of(self, service.name());
        Roster::of(self, service, &holdings, self.clock, &|_| true, self.sample(service, &scope))
    }

    /// Returns whether an operation waits for the stop of an instance, whose live task is given.
    #[must_use]
    pub fn needs_stop(
        &self,
        service: &Service,
        index: u32,
        task: Option<&Task>,
        cause: Disruption,
    ) -> bool {
        let name = || service.definition.instance_name(index);
        let task_id = task.filter(|it| it.kill.is_none()).map(|it| &it.task_id);
        match (cause, task_id) {
            (Disruption::Drain, _) => self.drain_awaiting(service, index).is_some(),
            (Disruption::Update, Some(id)) => !service.instance(index).is_current(id),
            (Disruption::Restart, Some(id)) => service.restarts.contains(id),
            (Disruption::Move, Some(_)) => {
                self.move_of_instance(&name()).is_some_and(|job| self.awaits_stop(job))
            }
            (Disruption::Restore, Some(_)) => {
                self.restore_of(service, index).is_some_and(|job| self.job_awaits_stop(job))
            }
            (Disruption::Replace | Disruption::Freeze, _) | (_, None) => false,
        }
    }

    /// Applies `ServiceAction::Stop`. The proposal may be stale, so everything is checked again.
    pub(super) fn stop_instance(
        &mut self,
        now: Moment,
        name: &str,
        (index, task_id): (u32, Option<&TaskId>),
        cause: Disruption,
    ) -> Vec<Effect> {
        let Some(service) = self.addons.services.get(name).cloned() else { return Vec::new() };
        let task = self.live_task(&service, index);
        if task.map(|it| &it.task_id) != task_id || !self.needs_stop(&service, index, task, cause) {
            return Vec::new();
        }
        let roster = self.sampled_roster(&service);
        let mut budget = Budget::new(self, &service, &roster);
        // The sample differs between masters, so the budget must not depend on it.
        debug_assert_eq!(budget, Budget::new(self, &service, &self.roster(&service)));
        // Only the leader has the timers of starts, and it has checked them.
        roster.members.range(..service.desired()).for_each(|it| budget.mark_overdue(*it.0));
        let tasks = self.framework(&service.framework_id).map(|it| it.tasks.clone());
        let last = LastStop {
            service: Arc::clone(&service),
            tasks: tasks.unwrap_or_default(),
            unsettled: roster
                .members
                .keys()
                .copied()
                .filter(|it| !roster.is_settled(*it))
                .collect(),
        };
        self.addons.index.last_stops.insert_mut(name.to_owned(), last);
        if budget.check(index, cause).is_err() {
            return Vec::new();
        }
        if !budget.has_available && budget.unready.contains_key(&index) {
            let stored = self.addons.services.get_mut(name).into_iter().map(Arc::make_mut);
            stored.flat_map(|it| it.unready.values_mut()).for_each(|it| it.awaits_repair = true);
        }
        let mut effects = match task_id {
            _ if cause == Disruption::Drain => self.drain_instance(&service, index),
            Some(task_id) => self.kill(&service.framework_id, task_id, None).1,
            None => Vec::new(),
        };
        // A move locks the source in the same command, so the instance cannot start there again.
        effects.extend(self.review_moves_of_service(now, name));
        effects
    }

    /// Applies `ServiceAction::Freeze`.
    pub(super) fn record_freeze(
        &mut self,
        name: &str,
        (token, step): (&str, &FreezeStep),
        overrides_budget: bool,
    ) -> Result<(), ServiceRefusal> {
        let mut service = self.service(name).ok_or(ServiceRefusal::Unknown)?.clone();
        service.freezes.retain(|_, freeze| self.clock < freeze.until);
        let until = self.clock + FREEZE_LEASE;
        match step {
            FreezeStep::Begin(task_id) => {
                let found = service.parse_task_id(task_id).filter(|_| !overrides_budget);
                if let Some((index, _)) = found {
                    let checked = self.budget(&service).check(index, Disruption::Freeze);
                    checked.map_err(ServiceRefusal::Budget)?;
                }
                if service.freezes.len() >= FREEZES_MAX {
                    return Err(ServiceRefusal::Busy(Code::TooManyFreezes(FREEZES_MAX).into()));
                }
                service
                    .freezes
                    .insert(token.to_owned(), Freeze { task_id: task_id.clone(), until });
            }
            FreezeStep::Renew => {
                let expired = || ServiceRefusal::Busy(Code::FreezeExpired.into());
                service.freezes.get_mut(token).ok_or_else(expired)?.until = until;
            }
            FreezeStep::End => _ = service.freezes.remove(token),
        }
        self.addons.services.insert_mut(name.to_owned(), Arc::new(service));
        Ok(())
    }
}
