//! Selects the services that need a pass: those that have changed, and those whose timer is due.
//!
//! Changes are found by comparing states. A service that waits for anything which that comparison
//! does not cover, such as free resources or a key file, is polled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_core::state::StateSnapshot;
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
    ) -> BTreeSet<String> {
        let earlier = self.planned.replace(state.clone());
        let mut changed = match &earlier {
            Some(earlier) => state.services_changed_since(earlier),
            None => state.services().map(|it| it.name()).collect(),
        };
        if state.services().next().is_some() {
            changed.extend(sessions.flat_map(|id| state.services_on(id)));
        }
        let timers = self.by_time.iter().take_while(|(at, _)| *at <= now);
        let mut due: BTreeSet<String> = timers.map(|(_, name)| name.clone()).collect();
        for name in changed {
            let edges = |state: &StateSnapshot| -> Vec<(String, String)> {
                let after = state.service(name).into_iter().flat_map(|it| &it.definition.after);
                after.map(|other| (other.clone(), name.to_owned())).collect()
            };
            for edge in earlier.iter().flat_map(edges) {
                self.dependents.remove(&edge);
            }
            self.dependents.extend(edges(state));
            let dependents = self.dependents.range((name.to_owned(), String::new())..);
            due.extend(dependents.take_while(|it| it.0 == name).map(|it| it.1.clone()));
            due.insert(name.to_owned());
        }
        for name in &due {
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
    let deadlines = memory.instances.values().flat_map(|history| history.deadlines());
    let deadlines = deadlines.chain(service.freezes.values().map(|it| it.until));
    let deadlines = deadlines.chain(service.discarded.first().map(|_| now + TRASH_INTERVAL));
    deadlines.chain(memory.dependencies.values().copied()).filter(|at| *at > now).min()
}
