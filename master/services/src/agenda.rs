//! Selects the services that need a pass: those that have changed, and those whose timer is due.
//!
//! Changes are found by comparing states. A service that waits for anything which that comparison
//! does not cover, such as free resources or a key file, is polled. A pass leaves out the settled
//! instances that have not changed (see `master/state/src/addons/services/scope.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_leader::state::StateSnapshot;
use master_leader::state::services::{Changes, Scope};
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::decision::{Decision, Instance};
use super::instance::Context;
use super::memory::Memory;
use super::reason::Reason;

/// The time between passes over a service that is polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between checks whether the trash takes a discarded volume. Its agent may stay away.
const TRASH_INTERVAL: Duration = Duration::from_secs(1);

/// The timers of all services, and the state that they were last planned on.
#[derive(Debug, Default)]
pub struct Agenda {
    planned: Option<StateSnapshot>,
    timers: BTreeMap<String, Timestamp>,
    by_time: BTreeSet<(Timestamp, String)>,
    /// Each name in an `after`, with the service that lists it.
    dependents: BTreeSet<(String, String)>,
}

impl Agenda {
    /// Makes a service due at this time, unless it is due earlier.
    pub fn wake_at(&mut self, name: &str, at: Timestamp) {
        let at = self.cancel(name).map_or(at, |earlier| earlier.min(at));
        self.timers.insert(name.to_owned(), at);
        self.by_time.insert((at, name.to_owned()));
    }

    fn cancel(&mut self, name: &str) -> Option<Timestamp> {
        let (name, at) = self.timers.remove_entry(name)?;
        self.by_time.remove(&(at, name));
        Some(at)
    }

    /// Returns the services to plan on this state, including removed ones, and clears their timers.
    /// `sessions` are the agents whose connection has changed since the last call.
    pub fn take_due<'a>(
        &mut self,
        state: &StateSnapshot,
        sessions: impl Iterator<Item = &'a AgentId>,
        now: Timestamp,
    ) -> Changes {
        let earlier = self.planned.replace(state.clone());
        let mut changed = state.services_changed_since(earlier.as_deref());
        sessions.for_each(|id| changed.add_agent(state, id));
        let timers = self.by_time.iter().take_while(|(at, _)| *at <= now);
        let mut due = Changes(timers.map(|(_, name)| (name.clone(), Scope::NONE)).collect());
        for (name, scope) in changed.0 {
            let name = name.as_str();
            let edges = |state: &StateSnapshot| -> Vec<(String, String)> {
                let after = state.service(name).into_iter().flat_map(|it| &it.definition.after);
                after.map(|other| (other.clone(), name.to_owned())).collect()
            };
            for edge in earlier.iter().flat_map(edges) {
                self.dependents.remove(&edge);
            }
            self.dependents.extend(edges(state));
            let dependents = self.dependents.range((name.to_owned(), String::new())..);
            dependents.take_while(|it| it.0 == name).for_each(|it| due.add(&it.1, Scope::NONE));
            due.add(name, scope);
        }
        for name in due.0.keys() {
            self.cancel(name);
        }
        due
    }
}

/// Returns whether only a change of the service, its dependencies or its own agents, or a deadline,
/// can end a decision. A new reason is polled until it is listed here.
fn is_at_rest(it: &Instance<'_>) -> bool {
    use Reason::{Agent, AgentGone, Backoff, MayStillRun, Unconfirmed};
    let is_covered = matches!(
        it.decision,
        Decision::Run
            | Decision::Wait(Agent(..) | AgentGone(_) | MayStillRun(_) | Unconfirmed(..) | Backoff)
    );
    (is_covered || it.awaits_turn()) && it.job.is_none()
}

/// Returns whether a serving instance needs nothing but its turn in an update, and stays so until
/// its record, tasks, sites, jobs or agent change.
fn is_idle(context: &Context<'_>, it: &Instance<'_>) -> bool {
    let Context { state, service, holdings, now, .. } = *context;
    let Some((task, agent)) = it.task.zip(it.agent) else { return false };
    let is_in_place = task.agent_id == agent.id
        && !agent.is_unreconciled()
        && service.sites(holdings, it.index()).len() == 1
        && state.tasks_of(service, it.index()).count() == 1
        && it.is_complete()
        && it.layout.surplus.is_empty();
    let is_proven = it.is_ready()
        && !it.has_lost_readiness()
        && it.sidecar_fault().is_none()
        && !service.has_untried_copy(it.index())
        && it.history.failures == 0
        && it.history.deadlines().all(|at| at <= now)
        && context.min_ready_left(it).is_none();
    is_in_place && is_proven && !it.is_locked() && context.disruptions(it).is_empty()
}

/// Returns the instances that the next pass must look at even if they have not changed.
pub(super) fn unsettled(context: &Context<'_>, instances: &[Instance<'_>]) -> Scope {
    let roster = context.roster_of(instances);
    let is_settled = |it: &Instance<'_>| roster.is_settled(it.index()) && is_idle(context, it);
    instances.iter().filter(|it| !is_settled(it)).map(|it| it.index()).collect()
}

/// Returns when a service whose pass had nothing to do needs the next one.
pub(super) fn next_pass(
    context: &Context<'_>,
    memory: &Memory,
    instances: &[Instance<'_>],
) -> Option<Timestamp> {
    let Context { service, now, .. } = *context;
    if service.rollout.is_some()
        || instances.iter().any(|it| service.member_step(it.index()).is_some())
        || !instances.iter().all(is_at_rest)
    {
        return Some(now + POLL_INTERVAL);
    }
    let histories = instances.iter().filter_map(|it| memory.instances.get(&it.index()));
    let deadlines = histories.flat_map(|history| history.deadlines());
    let deadlines = deadlines.chain(service.freezes.values().map(|it| it.until));
    let deadlines = deadlines.chain(service.discarded.first().map(|_| now + TRASH_INTERVAL));
    deadlines.chain(memory.dependencies.values().copied()).filter(|at| *at > now).min()
}
