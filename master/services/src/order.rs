//! The order of starts and stops: `order: serial`, `after` and `wait_for_peers`. The state says
//! which starts are gated; a restart after a crash never is.

use std::collections::BTreeSet;
use std::time::Duration;

use master_leader::state::Task;
use master_leader::state::services::Intent;
use master_leader::state::services::cycle::StartReason;
use master_leader::state::services::definition::StartOrder;
use master_leader::state::services::holdings::Holdings;
use resources::task::restart_policy::UNCHECKED_READY_AFTER;

use super::instance::{Context, Facts};
use super::layout::Need;
use super::memory::Memory;
use super::reason::{Dependency, Reason};
use super::template;

/// How long a start waits for those instances of a service in `after` that its budget can spare.
const STRAGGLER_WAIT: Duration = Duration::from_secs(10);

/// The instances and services that others may have to wait for.
pub(super) struct Turns {
    /// The instances that stop for good. A lost agent must not keep the others running, so its
    /// instances are left out.
    leaving: BTreeSet<u32>,
    /// With `order: serial`, the first instance that should be healthy and is not.
    unready: Option<u32>,
    /// The first instance without an address, if any start needs those of its peers.
    unplaced: Option<u32>,
    /// The first service in `after` that is not ready.
    dependency: Option<Reason>,
}

impl Turns {
    pub(super) fn new(context: &Context<'_>, instances: &[Facts<'_>], memory: &Memory) -> Self {
        let definition = &context.service.definition;
        let leaving = instances.iter().filter(|it| {
            it.is_leaving() && it.task.is_some_and(|task| !context.is_absent(&task.agent_id))
        });
        let unready =
            instances.iter().find(|it| !it.is_healthy && it.record.intent != Intent::Stop);
        let unplaced = instances.iter().find(|it| {
            let lacks_port = it.layout.missing.iter().any(|need| matches!(need, Need::Port(_)));
            it.record.intent != Intent::Remove
                && !it.awaits_leave()
                && it.task.is_none()
                && (it.home.site().is_none() || lacks_port)
        });
        let needs_peers = || definition.wait_for_peers || template::reads(definition, "peers");
        let dependency = definition.after.iter().find_map(|name| {
            let has_settled = memory.dependencies.get(name).is_some_and(|it| *it <= context.now);
            let cause = context.dependency_obstacle(name);
            if has_settled && cause.is_none_or(Dependency::is_tolerable) {
                return None;
            }
            Some(Reason::After(name.clone(), cause.unwrap_or(Dependency::Settling)))
        });
        Self {
            leaving: leaving.map(Facts::index).collect(),
            unready: unready.map(Facts::index).filter(|_| definition.order == StartOrder::Serial),
            unplaced: unplaced.map(Facts::index).filter(|_| needs_peers()),
            dependency,
        }
    }

    /// Returns what a leaving instance waits for. Serial stops begin at the highest index.
    pub(super) fn before_stop(&self, it: &Facts<'_>, task: &Task) -> Option<Reason> {
        let service = it.tenant.service;
        let is_scaled_away =
            it.record.intent == Intent::Remove && service.desired() == service.definition.instances;
        // A stop command may change the database's membership, which takes a quorum.
        let is_serial = service.definition.order == StartOrder::Serial
            || is_scaled_away && service.definition.stop.command.is_some();
        let next = self.leaving.range(it.index()..).find(|other| **other != it.index())?;
        (is_serial && task.kill.is_none()).then_some(Reason::StopsAfter(*next))
    }

    /// Returns what an instance that could start waits for.
    pub(super) fn before_start(&self, it: &Facts<'_>) -> Option<Reason> {
        let founds = it.record.start == StartReason::Bootstrap;
        let turn = match it.record.intent {
            Intent::Stop => Some(Reason::Stopped),
            // A new cluster must not meet the members of a deleted one.
            Intent::RunInTurn => (self.leaving.first().copied().filter(|_| founds))
                .map(Reason::StartsAfterStop)
                .or_else(|| self.dependency.clone())
                .or(self.unready.filter(|other| *other < it.index()).map(Reason::StartsAfter)),
            Intent::Run | Intent::Remove => None,
        };
        let needs_peers = founds || it.tenant.service.definition.wait_for_peers;
        turn.or(self.unplaced.filter(|_| needs_peers).map(Reason::Peer))
    }
}

impl Context<'_> {
    /// Returns why a service in `after` is not ready.
    fn dependency_obstacle(&self, name: &str) -> Option<Dependency> {
        let Some(other) = self.state.service(name) else {
            return Some(Dependency::Missing);
        };
        if other.desired() == 0 {
            return Some(Dependency::Empty);
        }
        if other.is_all_stopped() {
            return Some(Dependency::Stopped);
        }
        let tasks = self.state.live_tasks(other);
        let is_ready = |index: &u32| {
            tasks.get(index).is_some_and(|task: &&Task| {
                other.is_passing(task)
                    && self.is_confirmed(task)
                    && !other.is_left_over(*index, task)
            })
        };
        let (late, ready): (Vec<u32>, Vec<u32>) =
            (0..other.desired()).filter(|it| !other.is_stopped(*it)).partition(|it| !is_ready(it));
        let (first, holdings) = (*late.first()?, Holdings::of(self.state, name));
        // Templates may list the service's instances, so all need an address.
        let is_tolerable = late.len() <= other.max_unavailable() as usize
            && !ready.is_empty()
            && late.iter().all(|it| other.home(self.state, &holdings, *it).site().is_some());
        Some(Dependency::Unready { index: first, is_tolerable })
    }

    /// Notes from when each service in `after` counts as ready.
    pub(super) fn observe_dependencies(&self, memory: &mut Memory) {
        let known = std::mem::take(&mut memory.dependencies);
        let names = self.service.definition.after.iter();
        for name in names {
            let has_check = self.state.service(name).is_some_and(|it| it.definition.has_check());
            let from = match self.dependency_obstacle(name) {
                None if has_check => self.now,
                None => self.now + UNCHECKED_READY_AFTER,
                Some(cause) if cause.is_tolerable() => self.now + STRAGGLER_WAIT,
                Some(_) => continue,
            };
            let earlier = known.get(name).copied().unwrap_or(from);
            memory.dependencies.insert(name.clone(), from.min(earlier));
        }
    }
}
