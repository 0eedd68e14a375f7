//! The order of starts and stops: instances that an operator has stopped, `order: serial`, and
//! `after`. The state says which starts are gated; a restart after a crash never is.

use master_core::state::Task;
use master_core::state::services::cycle::{StartReason, UNCHECKED_READY_AFTER};
use master_core::state::services::definition::StartOrder;

use super::instance::{Context, Instance, Phase, Want};
use super::memory::Memory;

impl Instance<'_> {
    fn name(&self) -> String {
        self.tenant.definition.instance_name(self.tenant.index)
    }

    /// Returns whether an operator has stopped it, and its task has ended.
    pub(super) fn is_stopped(&self) -> bool {
        self.task.is_none() && self.tenant.service.is_stopped(self.tenant.index)
    }

    /// Returns whether its task must end without a restart.
    pub(super) fn is_leaving(&self) -> bool {
        let (service, index) = (self.tenant.service, self.tenant.index);
        self.task.is_some_and(|task| {
            index >= service.desired()
                || service.is_stopped(index)
                || service.is_left_over(index, task)
        })
    }

    /// Keeps it from starting. It is still placed, so that its peers know its address.
    fn defer_start(&mut self, reason: String) {
        if self.layout.missing.is_empty() {
            (self.phase, self.want, self.reason) = (Phase::Waiting, Want::Nothing, Some(reason));
            self.awaits_turn = true;
        } else {
            self.want = Want::Reserve;
        }
    }
}

impl<'a> Context<'a> {
    /// Stops the instances that are scaled away, deleted or stopped by an operator.
    pub(super) fn order_stops(&self, instances: &mut [Instance<'a>]) {
        let (definition, desired) = (&self.service.definition, self.service.desired());
        let is_scaled = desired == definition.instances;
        let mut stopping: Option<String> = None;
        for instance in instances.iter_mut().rev() {
            if instance.is_stopped() && instance.want == Want::Start {
                instance.defer_start("an operator has stopped it".to_owned());
            }
            let Some(task) = instance.task.filter(|_| instance.is_leaving()) else { continue };
            // A stop command may change the database's membership, which takes a quorum.
            let is_serial = definition.order == StartOrder::Serial
                || is_scaled
                    && instance.tenant.index >= desired
                    && definition.stop.command.is_some();
            match stopping.as_ref().filter(|_| is_serial && task.kill.is_none()) {
                Some(other) => instance.reason = Some(format!("it stops after {other}")),
                None => instance.to_stop.push(task),
            }
            // A lost agent must not keep the other instances running.
            if (self.is_connected)(&task.agent_id) || self.is_reconnecting(&task.agent_id) {
                instance.phase = Phase::Stopping;
                stopping = Some(instance.name());
            }
        }
    }

    /// Defers the gated starts whose turn has not come.
    pub(super) fn order_starts(&self, instances: &mut [Instance<'a>], memory: &Memory) {
        let service = self.service;
        let is_gated =
            |it: &Instance<'_>| it.want == Want::Start && service.is_gated(it.tenant.index);
        if !instances.iter().any(is_gated) {
            return;
        }
        let is_serial = service.definition.order == StartOrder::Serial;
        let leaving = instances.iter().find(|it| it.is_leaving() && it.phase == Phase::Stopping);
        let leaving = leaving.map(|it| format!("it starts when {} has stopped", it.name()));
        let mut obstacle = service.definition.after.iter().find_map(|name| {
            let cause = self.dependency_obstacle(name).or_else(|| {
                let has_settled = memory.dependencies.get(name).is_some_and(|it| *it <= self.now);
                (!has_settled).then(|| "which has only just started".to_owned())
            });
            cause.map(|cause| format!("it starts after the service {name}, {cause}"))
        });
        for instance in instances {
            let index = instance.tenant.index;
            // A new cluster must not meet the members of a deleted one.
            let founds = service.start_reason(index) == StartReason::Bootstrap;
            let reason = leaving.as_ref().filter(|_| founds).or(obstacle.as_ref());
            if let Some(reason) = reason.filter(|_| is_gated(instance)) {
                instance.defer_start(reason.clone());
            }
            if is_serial && !instance.is_healthy && !service.is_stopped(index) {
                obstacle
                    .get_or_insert_with(|| format!("it starts when {} is ready", instance.name()));
            }
        }
    }

    /// Returns why a service in `after` is not ready, as a relative clause.
    fn dependency_obstacle(&self, name: &str) -> Option<String> {
        let Some(other) = self.state.service(name) else {
            return Some("which does not exist".to_owned());
        };
        if other.desired() == 0 {
            return Some("which has no instances".to_owned());
        }
        if other.is_all_stopped() {
            return Some("which is stopped".to_owned());
        }
        let tasks = self.state.live_tasks(other);
        let is_ready = |index: &u32| {
            tasks.get(index).is_some_and(|task: &&Task| {
                other.is_passing(task)
                    && (self.is_connected)(&task.agent_id)
                    && !other.is_left_over(*index, task)
            })
        };
        let late = (0..other.desired()).find(|it| !other.is_stopped(*it) && !is_ready(it))?;
        Some(format!("whose instance {name}-{late} is not ready"))
    }

    /// Notes from when each service in `after` counts as ready.
    pub(super) fn observe_dependencies(&self, memory: &mut Memory) {
        let known = std::mem::take(&mut memory.dependencies);
        let names = self.service.definition.after.iter();
        for name in names.filter(|name| self.dependency_obstacle(name).is_none()) {
            let has_check = self.state.service(name).is_some_and(|it| it.definition.has_check());
            let from = if has_check { self.now } else { self.now + UNCHECKED_READY_AFTER };
            memory.dependencies.insert(name.clone(), known.get(name).copied().unwrap_or(from));
        }
    }
}
