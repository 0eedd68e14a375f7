//! The step loop of all jobs. Each step follows from the state or from an agent's report, so a new
//! leader continues where the last one stopped.

use agent_protocol::transfer::JobId;
use resources::types::id::{AgentId, CheckpointId};
use resources::types::time::Timestamp;

use crate::command::Effect;
use crate::frameworks::tasks::{Process, Stopping, TaskName, dedup_capacity_changes};
use crate::reservations::ownership::locks::LockKind;
use crate::{Moment, State};

/// A step that is due.
pub(super) enum Step<P> {
    Enter(P),
    /// Stop the users of the old copy.
    Kill(Vec<TaskName>),
    /// Stop the executors that have outlived them.
    ShutDown(AgentId, Vec<(Process, Stopping)>),
}

/// The stored record of a job. An error is the phase with which the job must end.
pub(super) trait Sequence: Sized {
    type Phase;

    fn running(state: &State, id: JobId) -> Option<Self>;
    /// Returns the agent on which it has locked the old copy.
    fn source(&self) -> Option<&CheckpointId>;
    /// Returns the agent with its new copy.
    fn target(&self) -> Option<&CheckpointId>;
    fn due(&self, state: &State, now: Timestamp) -> Result<Option<Step<Self::Phase>>, Self::Phase>;
    /// Enters a phase. For the finished one, this is the switch.
    fn enter(
        self,
        state: &mut State,
        now: Moment,
        phase: Self::Phase,
    ) -> Result<Vec<Effect>, Self::Phase>;
    /// Records an early end.
    fn end(self, state: &mut State, now: Moment, phase: Self::Phase);
}

impl State {
    /// Takes steps until none is due.
    pub(super) fn advance_job<J: Sequence>(&mut self, now: Moment, id: JobId) -> Vec<Effect> {
        let mut effects = Vec::new();
        while let Some(job) = J::running(self, id) {
            let Some(step) = job.due(self, now.clock).transpose() else { break };
            effects.extend(self.take_due_step(now, (id, job), step));
        }
        effects
    }

    /// Takes one step, or ends the job if that fails.
    pub(super) fn take_due_step<J: Sequence>(
        &mut self,
        now: Moment,
        (id, job): (JobId, J),
        step: Result<Step<J::Phase>, J::Phase>,
    ) -> Vec<Effect> {
        let taken = step.and_then(|step| match step {
            Step::Enter(phase) => job.enter(self, now, phase),
            Step::Kill(users) => {
                let kill = |it: &TaskName| self.kill(&it.framework_id, &it.task_id, None).1;
                Ok(users.iter().flat_map(kill).collect())
            }
            Step::ShutDown(agent_id, executors) => Ok(self.stop_processes(&agent_id, executors)),
        });
        taken.unwrap_or_else(|phase| self.abandon::<J>(now, id, phase))
    }

    /// Ends a running job without a switch: unlocks the old copy and discards the new one.
    pub(super) fn abandon<J: Sequence>(
        &mut self,
        now: Moment,
        id: JobId,
        phase: J::Phase,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(job) = J::running(self, id) else { return effects };
        if let Some(source) = job.source().and_then(|it| self.agent_by_checkpoint_mut(it)) {
            source.ownership.locks.remove_mut(&id);
            source.bump_version(now.index);
            effects.push(Effect::CapacityChanged(source.id.clone()));
        }
        if let Some(target) = job.target().and_then(|it| self.agent_by_checkpoint_mut(it)) {
            target.set_lock_kind(id, LockKind::Discarded);
            let target_id = target.id.clone();
            effects.extend(self.release_leftovers(now, &target_id));
        }
        job.end(self, now, phase);
        dedup_capacity_changes(effects)
    }
}
