//! Decides which instances stop next: their turns in an update, and the stops that the disruption
//! budget (`master/state/src/addons/services/budget.rs`) allows.
//!
//! A halted update resumes by itself once the failed instance stays healthy. After the failure of
//! an updated sidecar, the update waits until it has run for a while, and halts at the third
//! failure. A sidecar that kept failing before the update is ignored, unless the service has
//! `min_ready` or the update changes `sidecars`.

use std::collections::BTreeSet;
use std::time::Duration;

use master_leader::state::Task;
use master_leader::state::command::service::Disruption;
use master_leader::state::services::budget::Budget;
use master_leader::state::services::roster::Roster;
use resources::task::TaskState;

use super::decision::{Decision, Instance, Want};
use super::instance::{Context, Facts, Phase};
use super::reason::AgentFault;

impl<'a> Context<'a> {
    /// Returns the budget, in which an instance is available only if this leader sees it healthy.
    pub(super) fn budget<'i>(&self, instances: impl Iterator<Item = &'i Facts<'i>>) -> Budget<'a> {
        let instances: Vec<_> = instances.collect();
        let healthy = instances.iter().filter(|it| it.is_healthy).filter_map(|it| it.task);
        let healthy: BTreeSet<_> = healthy.map(|task| &task.task_id).collect();
        // The reconciliation of a restored agent may stop its tasks, regardless of the budget.
        let is_confirmed = |task: &Task| {
            healthy.contains(&task.task_id)
                && self.state.agent(&task.agent_id).is_some_and(|it| !it.is_unreconciled())
        };
        let Self { state, service, holdings, now, .. } = *self;
        let indexes = instances.iter().map(|it| it.index());
        let roster = Roster::of(state, service, holdings, now, &is_confirmed, indexes);
        let mut budget = Budget::new(state, service, &roster);
        for it in instances.iter().filter(|it| self.is_overdue(it)) {
            budget.mark_overdue(it.index());
        }
        budget
    }

    /// Returns whether an updated instance runs, and has had its time to become ready.
    fn is_overdue(&self, it: &Facts<'_>) -> bool {
        let task =
            it.task.filter(|task| task.state == TaskState::Running && self.is_confirmed(task));
        task.is_some_and(|task| it.history.is_overdue(task, it.record.definition, self.now))
            && self.service.rollout.is_some()
            && it.is_up_to_date()
            && it.history.failures == 0
    }

    /// Returns whether an instance shows that its revision works.
    fn is_updated(&self, it: &Facts<'_>, is_forced: bool) -> bool {
        // A check may pass before a sidecar has read its options.
        let has_sidecars_up = || {
            it.new_sidecar_fault().is_none()
                && it.task.is_some_and(|task| it.history.has_settled(task, self.now))
        };
        it.is_ready()
            && it.history.failures == 0
            && (is_forced || it.record.definition.sidecars.is_empty() || has_sidecars_up())
            && (is_forced || self.min_ready_left(it).is_none())
    }

    /// Returns for how much longer an updated instance must stay healthy.
    pub(super) fn min_ready_left(&self, it: &Facts<'_>) -> Option<Duration> {
        let wanted = Duration::from_millis(self.service.definition.min_ready_ms?);
        let is_updating = self.service.rollout.is_some() && !it.record.is_behind() && it.is_ready();
        let steady = it.history.steady_for(it.task.filter(|_| is_updating)?, self.now);
        wanted.checked_sub(steady).filter(|left| !left.is_zero())
    }

    /// Returns why a running instance would not start again in place after a stop.
    pub(super) fn restart_obstacle(&self, it: &Facts<'_>) -> Option<AgentFault> {
        let agent = self.state.agent(&it.task?.agent_id)?;
        // Without volumes, it starts on another agent.
        let can_start = agent.activation.is_active()
            || it.record.definition.volumes.is_empty()
            || self.restarts_in_place(it, agent);
        self.obstacle(agent).filter(|_| !can_start)
    }

    /// Returns the operations that wait for an instance to stop and could use that now.
    pub(super) fn disruptions(&self, it: &Facts<'_>) -> Vec<Disruption> {
        use Disruption::{Drain, Freeze, Move, Replace, Restart, Restore, Update};
        let can_proceed = |cause| match cause {
            Move | Restore => {
                let target =
                    it.job.as_ref().and_then(|job| self.state.agent_by_checkpoint(&job.target));
                target.is_some_and(|agent| (self.is_connected)(&agent.id))
            }
            // It reserves first, so that an update that does not fit stops nothing.
            Update => self.may_update(it) && it.layout.missing.is_empty(),
            Drain | Restart | Replace | Freeze => true,
        };
        let causes = [Drain, Move, Restore, Restart, Update].into_iter().filter(|cause| {
            self.state.needs_stop(self.service, it.index(), it.task, *cause) && can_proceed(*cause)
        });
        causes.collect()
    }

    /// Returns whether an instance runs an earlier revision, and could run its own in that place.
    pub(super) fn may_update(&self, it: &Facts<'_>) -> bool {
        let task = it.task.filter(|_| !it.is_up_to_date() && !it.is_locked());
        task.is_some_and(|task| self.needs_upgrade(it.index(), &task.agent_id).is_none())
    }

    /// Returns the instances whose turn has come in an update, or an empty set to end it.
    pub(super) fn next_in_update(&self, instances: &[Instance<'_>]) -> Option<BTreeSet<u32>> {
        let (service, rollout) = (self.service, self.service.rollout.as_ref()?);
        let desired = instances.iter().filter(|it| it.tenant.index < service.desired());
        let (behind, mut switching): (Vec<&Instance<'_>>, Vec<&Instance<'_>>) =
            desired.partition(|it| rollout.behind.contains_key(&it.tenant.index));
        if behind
            .iter()
            .any(|it| it.lacks_upcoming_port() && it.want() == Want::Reserve && self.has_room(it))
        {
            return None;
        }
        // This reads only the log: right after a failover, no agent is connected.
        let is_down = |it: &&&Instance<'_>| {
            !it.is_locked()
                && it.task.is_none_or(|task| !service.is_passing(task))
                && !it.has_lost_readiness()
                && self.lack_of_room(it).is_none()
        };
        let mut down = behind.iter().filter(is_down).map(|it| it.tenant.index).peekable();
        if !rollout.has_started && down.peek().is_some() {
            // These serve nobody, and the new revision may repair them. They go together, because
            // the members of a quorum become healthy only together.
            return Some(down.collect());
        }
        switching.retain(|it| {
            let was_never_placed = it.home.site().is_none() && it.task.is_none();
            !(was_never_placed || it.is_stopped() || self.is_updated(it, rollout.overrides_budget))
        });
        if behind.is_empty() {
            return switching.is_empty().then(BTreeSet::new);
        }
        if rollout.overrides_budget {
            // The next one goes as soon as the last one has started, or is known not to.
            switching.retain(|it| {
                let is_underway =
                    matches!(it.phase, Phase::Stopping | Phase::Pending | Phase::Starting);
                it.history.failures == 0
                    && (matches!(it.decision, Decision::Stop(_)) || is_underway)
            });
        }
        if !instances.iter().any(|it| it.is_healthy) {
            // The budget lets only an instance that is unready itself follow these.
            switching.retain(|it| !self.is_overdue(it));
        }
        let has_failed = switching.iter().any(|it| it.history.failures > 0 || it.has_old_size());
        if has_failed || switching.len() >= service.max_unavailable() as usize {
            return None;
        }
        if let Some(index) = down.next() {
            return Some([index].into());
        }
        // Until the budget has room, an instance that crashes restarts on the revision that works.
        // One that is not ready goes first, because it would keep the others waiting.
        // The primary waits until all others are done, so that the role changes hands once.
        let primaries = self.roster_of(instances).primaries();
        let is_last =
            switching.is_empty() && behind.iter().all(|it| primaries.contains(&it.index()));
        let candidates = behind.iter().filter(|it| {
            !it.is_locked()
                && (is_last || it.has_lost_readiness() || !primaries.contains(&it.index()))
        });
        let next = candidates.min_by_key(|it| !it.has_lost_readiness())?;
        let next = self.lack_of_room(next).is_none().then_some(next.index())?;
        let budget = self.budget(instances.iter().map(|it| &it.facts));
        budget.check(next, Disruption::Update).ok().map(|()| [next].into())
    }
}
