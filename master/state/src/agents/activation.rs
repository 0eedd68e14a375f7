//! Deactivation and draining of agents. Neither kind of agent is offered, and the tasks of a
//! draining agent are killed. The setting survives leader changes and agent outages. The agent does
//! not know of the drain: it only receives a kill for each task. `moves/drains.rs` decides when the
//! instances of services get theirs.

use std::time::Duration;

use agent_protocol::message::Instruction;
use resources::task::kill_policy::grace_period;
use resources::types::id::AgentId;

use super::Agent;
use crate::command::rejection::{ActivationRefusal, Rejection};
use crate::command::{Change, Effect, Response};
use crate::frameworks::tasks::{KillRequest, Task, TaskName};
pub use crate::values::{Activation, Drain};
use crate::{Moment, State};

impl Agent {
    /// Returns whether a running drain can complete: the agent is present and has no pending order
    /// and no task, not even a stopping or unacknowledged one.
    #[must_use]
    pub fn can_complete_drain(&self) -> bool {
        let is_draining = matches!(self.activation, Activation::Draining(_));
        is_draining
            && self.presence.is_present()
            && self.tasks.is_empty()
            && self.stopping.is_empty()
            && self.pending.values().all(|record| record.is_settled())
    }

    /// Returns kills that apply a drain's grace period to stopping tasks. A task that was killed
    /// before ends at the earlier of its two deadlines.
    pub(crate) fn drain_kills(&self) -> impl Iterator<Item = Instruction> {
        let grace = self.activation.drain().and_then(|drain| drain.max_grace);
        self.stopping_tasks().filter(move |_| grace.is_some()).map(move |(name, _)| {
            Instruction::Kill {
                framework_id: name.framework_id,
                task_id: name.task_id,
                grace,
                stop: None,
            }
        })
    }
}

impl State {
    /// Stops offering an agent. A draining or drained agent stays as it is.
    pub(crate) fn deactivate(
        &mut self,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        if !self.known_agent(agent_id)?.activation.is_active() {
            return Ok((Response::Done, Vec::new()));
        }
        Ok((Response::Done, self.set_activation(agent_id, Activation::Deactivated)))
    }

    pub(crate) fn reactivate(
        &mut self,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let refusal = match self.known_agent(agent_id)?.activation {
            Activation::Deactivated | Activation::Drained(_) => None,
            Activation::Active => Some(ActivationRefusal::Active),
            Activation::Draining(_) => Some(ActivationRefusal::Draining),
        };
        match refusal {
            None => Ok((Response::Done, self.set_activation(agent_id, Activation::Active))),
            Some(refusal) => Err(Rejection::Activation { agent_id: agent_id.clone(), refusal }),
        }
    }

    /// Rejects the drain of an agent whose machine is scheduled for maintenance, as Mesos does.
    pub(crate) fn check_drainable(&self, agent: &Agent) -> Result<(), Rejection> {
        if self.unavailability(&agent.info).is_some() || self.machine_down(&agent.info).is_some() {
            let (agent_id, refusal) = (agent.id.clone(), ActivationRefusal::Scheduled);
            return Err(Rejection::Activation { agent_id, refusal });
        }
        Ok(())
    }

    /// Marks an agent as draining, and kills its tasks.
    pub(crate) fn drain(
        &mut self,
        now: Moment,
        agent: &Agent,
        max_grace: Option<Duration>,
        mark_gone: bool,
    ) -> Vec<Effect> {
        let drain = Drain { max_grace, mark_gone, since: now.wall };
        let mut effects = self.set_activation(&agent.id, Activation::Draining(drain));
        for name in agent.tasks.keys() {
            effects.extend(self.drain_task(&agent.id, name, max_grace));
        }
        let kills = self.agent(&agent.id).into_iter().flat_map(Agent::drain_kills);
        effects.extend(kills.map(|kill| Effect::Instruct(agent.id.clone(), Box::new(kill))));
        effects
    }

    /// Returns whether an agent's drain can complete. A spared instance may be between two tasks.
    #[must_use]
    pub fn can_complete_drain(&self, agent: &Agent) -> bool {
        agent.can_complete_drain() && !self.has_spared_instances(agent)
    }

    /// Completes a drain. The leader's proposal may be stale, so the condition is checked again.
    pub(crate) fn complete_drain(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> (Response, Vec<Effect>) {
        let drained = self.agent(agent_id).filter(|agent| self.can_complete_drain(agent));
        let Some(drain) = drained.and_then(|agent| agent.activation.drain()) else {
            return (Response::Done, Vec::new());
        };
        let mut effects = self.set_activation(agent_id, Activation::Drained(drain));
        self.on_drain_completed(agent_id);
        if drain.mark_gone {
            effects.extend(self.remove_as_gone(now, agent_id));
        }
        (Response::Done, crate::frameworks::tasks::dedup_capacity_changes(effects))
    }

    pub(crate) fn set_activation(
        &mut self,
        agent_id: &AgentId,
        activation: Activation,
    ) -> Vec<Effect> {
        let was_drained = self.agent(agent_id).is_some_and(|it| it.activation.drain().is_some());
        if was_drained && activation.drain().is_none() {
            self.end_planned_absence(agent_id);
        }
        let Some(agent) = self.agent_mut(agent_id) else { return Vec::new() };
        agent.activation = activation;
        vec![Effect::Change(Change::AgentUpdated(agent_id.clone()))]
    }

    /// Kills a task and records the request, so that it is resent whenever the agent reconnects.
    pub(crate) fn drain_task(
        &mut self,
        agent_id: &AgentId,
        name: &TaskName,
        max_grace: Option<Duration>,
    ) -> Option<Effect> {
        let task = self.task(&name.framework_id, &name.task_id)?;
        if task.is_ended() || self.is_spared_by_drain(task) {
            return None;
        }
        let grace = drain_grace(task, max_grace);
        self.change_task(name, |task| task.request_kill(KillRequest { grace }));
        let (framework_id, task_id) = (name.framework_id.clone(), name.task_id.clone());
        let kill_request = Instruction::Kill { framework_id, task_id, grace, stop: None };
        Some(Effect::Instruct(agent_id.clone(), Box::new(kill_request)))
    }
}

/// Returns the shorter of the task's grace period and the drain's maximum.
fn drain_grace(task: &Task, max_grace: Option<Duration>) -> Option<Duration> {
    let kill_request = task.kill.map(|kill| kill.grace);
    let Some(max_grace) = max_grace else { return kill_request.flatten() };
    let task_grace = kill_request.flatten().or_else(|| grace_period(&task.info));
    Some(task_grace.map_or(max_grace, |task_grace| task_grace.min(max_grace)))
}
