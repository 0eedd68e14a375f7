//! Decides which instances stop next: their turns in an update, and the stops that the disruption
//! budget (`state/services/budget.rs`) allows.

use std::collections::BTreeSet;

use master_core::state::Task;
use master_core::state::command::service::Disruption;
use master_core::state::services::budget::Budget;

use super::instance::{Context, Instance, Phase};
use super::layout::Tenant;
use super::memory::Memory;

impl<'a> Context<'a> {
    /// Returns the budget, in which an instance is available only if this leader sees it healthy.
    fn budget(&self, instances: &[Instance<'_>]) -> Budget<'a> {
        let healthy = instances.iter().filter(|it| it.is_healthy).filter_map(|it| it.task);
        let healthy: BTreeSet<_> = healthy.map(|task| &task.task_id).collect();
        // The reconciliation of a restored agent may stop its tasks, regardless of the budget.
        let is_confirmed = |task: &Task| {
            healthy.contains(&task.task_id)
                && self.state.agent(&task.agent_id).is_some_and(|it| !it.is_unreconciled())
        };
        Budget::new(self.state, self.service, self.holdings, self.now, &is_confirmed)
    }

    /// Returns why a running instance would not start again in place after a stop.
    fn restart_obstacle(&self, instance: &Instance<'_>) -> Option<String> {
        let Tenant { definition, index, .. } = instance.tenant;
        let agent = self.state.agent(&instance.task?.agent_id)?;
        let name = definition.instance_name(index);
        // Without volumes, it starts on another agent.
        let can_start = agent.activation.is_active()
            || definition.volumes.is_empty()
            || self.state.restarts_in_place(agent, &self.service.framework_id, &name);
        let obstacle = self.obstacle(agent).filter(|_| !can_start)?;
        Some(format!("agent {} {obstacle}, so it would not start again", agent.id))
    }

    /// Returns the operations that wait for an instance to stop and could use that now.
    fn disruptions(&self, instance: &mut Instance<'_>, memory: &Memory) -> Vec<Disruption> {
        let (state, index) = (self.state, instance.tenant.index);
        // Its stop is decided already, and has its own order.
        if instance.is_leaving() {
            return Vec::new();
        }
        let has_target = || {
            let job = state.move_of_instance(&self.service.definition.instance_name(index));
            let restore = state.restore_of(self.service, index).map(|job| &job.agent);
            let target = job.map(|job| &job.target).or(restore);
            let target = target.and_then(|id| state.agent_by_checkpoint(id));
            target.is_some_and(|agent| (self.is_connected)(&agent.id))
        };
        let causes =
            [Disruption::Drain, Disruption::Move, Disruption::Restore, Disruption::Restart]
                .into_iter();
        let causes = causes.filter(|cause| {
            state.needs_stop(self.service, index, instance.task, *cause)
                && (!matches!(cause, Disruption::Move | Disruption::Restore) || has_target())
        });
        let mut causes: Vec<_> =
            causes.chain(instance.disruption).filter(|_| !instance.is_held).collect();
        if let Some((cause, error)) = causes.first().zip(memory.key_errors.get(&instance.revision))
            && instance.task.is_some()
        {
            instance.reason = Some(format!("its {cause} waits for its secrets: {error}"));
            return Vec::new();
        }
        if let Some(error) = memory.key_errors.get(&self.service.revision)
            && instance.revision != self.service.revision
        {
            instance.reason.get_or_insert(format!("its update waits for its secrets: {error}"));
        }
        let restarts =
            |cause: &Disruption| matches!(cause, Disruption::Restart | Disruption::Update);
        if let Some(cause) = causes.iter().copied().find(restarts)
            && let Some(obstacle) = self.restart_obstacle(instance)
        {
            instance.reason = Some(format!("its {cause} waits: {obstacle}"));
            causes.retain(|cause| !restarts(cause));
        }
        causes
    }

    /// Marks the instances that may stop now, and tells the others what they wait for.
    pub(super) fn schedule_stops(&self, instances: &mut [Instance<'a>], memory: &Memory) {
        let wanted: Vec<_> = instances.iter_mut().map(|it| self.disruptions(it, memory)).collect();
        if wanted.iter().all(Vec::is_empty) && self.service.rollout.is_none() {
            return;
        }
        let mut budget = self.budget(instances);
        for (instance, causes) in instances.iter_mut().zip(wanted) {
            let index = instance.tenant.index;
            let allowed = causes.iter().find(|cause| budget.check(index, **cause).is_ok());
            instance.disruption = allowed.or(causes.first()).copied();
            // A kill for a disconnected agent would arrive at a time that nobody has checked.
            if instance.task.is_some_and(|task| !(self.is_connected)(&task.agent_id)) {
                continue;
            }
            let is_behind = instance.revision != self.service.revision && instance.reason.is_none();
            let cause = instance.disruption.or(is_behind.then_some(Disruption::Update));
            if allowed.is_some() {
                instance.may_stop = true;
                budget.spend(index);
            } else if let Some((cause, Err(blocked))) =
                cause.map(|it| (it, budget.check(index, it)))
            {
                instance.reason = Some(format!("its {cause} waits for {blocked}"));
            }
        }
    }

    /// Returns the instances whose turn has come in an update, or an empty set to end it.
    pub(super) fn next_in_update(&self, instances: &[Instance<'_>]) -> Option<BTreeSet<u32>> {
        let (service, rollout) = (self.service, self.service.rollout.as_ref()?);
        let desired = instances.iter().filter(|it| it.tenant.index < service.desired());
        let (behind, mut switching): (Vec<&Instance<'_>>, Vec<&Instance<'_>>) =
            desired.partition(|it| rollout.behind.contains_key(&it.tenant.index));
        // This reads only the log: right after a failover, no agent is connected.
        let is_down = |it: &&&Instance<'_>| {
            !it.is_locked && !it.lacks_room && it.task.is_none_or(|task| !service.is_passing(task))
        };
        let mut down = behind.iter().filter(is_down).map(|it| it.tenant.index).peekable();
        if !rollout.has_started && down.peek().is_some() {
            // These serve nobody, and the new revision may repair them. They go together, because
            // the members of a quorum become healthy only together.
            return Some(down.collect());
        }
        switching.retain(|it| {
            let was_never_placed = it.home.is_none() && it.task.is_none();
            !(was_never_placed || it.is_stopped() || it.is_ready() && it.history.failures == 0)
        });
        if behind.is_empty() {
            return switching.is_empty().then(BTreeSet::new);
        }
        if rollout.overrides_budget {
            // The next one goes as soon as the last one has started, or is known not to.
            switching.retain(|it| {
                let is_underway =
                    matches!(it.phase, Phase::Stopping | Phase::Pending | Phase::Starting);
                it.history.failures == 0 && (it.may_stop || is_underway)
            });
        }
        let has_failed = switching.iter().any(|it| it.history.failures > 0 || it.has_old_size());
        if has_failed || switching.len() >= service.max_unavailable() as usize {
            return None;
        }
        if let Some(index) = down.next() {
            return Some([index].into());
        }
        // Until the budget has room, an instance that crashes restarts on the revision that works.
        let next = behind.iter().find(|it| !it.is_locked).filter(|it| !it.lacks_room)?.tenant.index;
        self.budget(instances).check(next, Disruption::Update).ok().map(|()| [next].into())
    }
}
