//! Task status updates from agents, and acknowledgements and kills from frameworks. See
//! docs/mesos/scheduler-api.md.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_protocol::message::{ExecutorExit, Instruction};
use resources::operation::Operation;
use resources::task::{StatusUpdate, TaskState};
use resources::types::id::{AgentId, FrameworkId, TaskId, UpdateId};
use resources::types::time::Timestamp;

use super::{KillRequest, Process, TaskName};
use crate::State;
use crate::agents::Agent;
use crate::command::rejection::Rejection;
use crate::command::{Effect, Notice, Response};
use crate::frameworks::Framework;

impl State {
    pub(crate) fn update_tasks(
        &mut self,
        wall: Timestamp,
        agent_id: &AgentId,
        updates: &[StatusUpdate],
        exited: &[ExecutorExit],
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        if !self.known_agent(agent_id)?.is_counted() {
            // The agent resends its updates after it re-registers.
            return Err(Rejection::UnknownAgent { agent_id: agent_id.clone() });
        }
        let mut effects = Vec::new();
        for update in updates {
            effects.extend(self.update_task(wall, agent_id, update));
        }
        for exit in exited {
            if self.remove_executor(agent_id, &exit.executor) {
                let notice =
                    Notice::ExecutorExited { agent_id: agent_id.clone(), exit: exit.clone() };
                let framework_id = exit.executor.framework_id.clone();
                effects.push(Effect::Notify(framework_id, Box::new(notice)));
                effects.push(Effect::CapacityChanged(agent_id.clone()));
            }
            let process = Process::Executor(exit.executor.clone());
            effects.extend(self.confirm_stopped(agent_id, &process, TaskState::Gone, wall));
        }
        Ok((Response::Done, dedup_capacity_changes(effects)))
    }

    fn update_task(
        &mut self,
        wall: Timestamp,
        agent_id: &AgentId,
        update: &StatusUpdate,
    ) -> Vec<Effect> {
        let framework_id = &update.framework_id;
        let task_id = &update.status.task_id;
        match self.task(framework_id, task_id) {
            // The id of a completed task may be reused on another agent.
            Some(task) if task.agent_id == *agent_id => {}
            Some(_) | None => return self.update_unknown_task(wall, agent_id, update),
        }
        let name = TaskName { framework_id: framework_id.clone(), task_id: task_id.clone() };
        let mut status = update.status.clone();
        status.agent_id.get_or_insert_with(|| agent_id.clone());
        let mut effects = self.apply_task_report(&name, |task| {
            // A terminal state is final: delayed earlier updates do not change it.
            if !task.is_ended() || update.latest.is_terminal() {
                task.state = update.latest;
            }
            task.set_status(&status);
        });
        // An update without a UUID is never acknowledged.
        if status.uuid.is_none() && status.state.is_terminal() {
            self.complete_task(&name);
        }
        effects.push(Effect::Notify(framework_id.clone(), Box::new(Notice::Task(status))));
        effects
    }

    /// Handles an update for an unknown task: acknowledges it, and kills the task if it is still
    /// running.
    fn update_unknown_task(
        &mut self,
        wall: Timestamp,
        agent_id: &AgentId,
        update: &StatusUpdate,
    ) -> Vec<Effect> {
        let instructions = self.answer_unknown_task(agent_id, update);
        let mut effects: Vec<Effect> = instructions
            .map(|to_send| Effect::Instruct(agent_id.clone(), Box::new(to_send)))
            .collect();
        if let Some(process) = self.process_ended_by(agent_id, update) {
            effects.extend(self.confirm_stopped(agent_id, &process, update.latest, wall));
        }
        effects
    }

    /// Returns the stopping task whose end this update confirms, if any.
    #[must_use]
    pub fn process_ended_by(&self, agent_id: &AgentId, update: &StatusUpdate) -> Option<Process> {
        let (framework_id, task_id) = (update.framework_id.clone(), update.status.task_id.clone());
        let process = Process::Task(TaskName { framework_id, task_id });
        let is_awaited = self.agent(agent_id)?.stopping.contains_key(&process);
        (is_awaited && update.latest.is_terminal()).then_some(process)
    }

    /// Returns the instructions that answer an update for an unknown task.
    pub fn answer_unknown_task(
        &self,
        agent_id: &AgentId,
        update: &StatusUpdate,
    ) -> impl Iterator<Item = Instruction> + use<> {
        let (framework_id, task_id) = (&update.framework_id, &update.status.task_id);
        let acknowledge = update.status.uuid.map(|uuid| Instruction::AcknowledgeStatus {
            framework_id: framework_id.clone(),
            task_id: task_id.clone(),
            uuid,
        });
        // After a restore, unknown tasks run until an operator reconciles their agent.
        let stop = if self.agent(agent_id).is_some_and(Agent::is_unreconciled) {
            None
        } else if let Some(shutdown) = self.framework_shutdown(agent_id, framework_id) {
            Some(shutdown)
        } else if update.latest.is_terminal() {
            None
        } else {
            let (framework_id, task_id) = (framework_id.clone(), task_id.clone());
            Some(Instruction::Kill { framework_id, task_id, grace: None, stop: None })
        };
        acknowledge.into_iter().chain(stop)
    }

    /// Forwards an acknowledgement to the agent, and completes the task if the status was terminal.
    pub(crate) fn acknowledge_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        uuid: UpdateId,
    ) -> (Response, Vec<Effect>) {
        let Some(task) = self.task(framework_id, task_id) else {
            return (Response::Done, Vec::new());
        };
        let Some(status) = task.status().filter(|status| status.uuid == Some(uuid)) else {
            return (Response::Done, Vec::new());
        };
        let (agent_id, is_terminal) = (task.agent_id.clone(), status.state.is_terminal());
        if is_terminal {
            let name = TaskName { framework_id: framework_id.clone(), task_id: task_id.clone() };
            self.complete_task(&name);
        }
        let (framework_id, task_id) = (framework_id.clone(), task_id.clone());
        let to_send = Instruction::AcknowledgeStatus { framework_id, task_id, uuid };
        (Response::Done, vec![Effect::Instruct(agent_id, Box::new(to_send))])
    }

    /// Records and sends a kill request. Does nothing if the task has ended or is unknown.
    pub(crate) fn kill(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        grace: Option<Duration>,
    ) -> (Response, Vec<Effect>) {
        let Some(task) = self.task(framework_id, task_id).filter(|task| !task.is_ended()) else {
            return (Response::Done, Vec::new());
        };
        let agent_id = task.agent_id.clone();
        let name = TaskName { framework_id: framework_id.clone(), task_id: task_id.clone() };
        self.change_task(&name, |task| task.request_kill(KillRequest { grace }));
        let (framework_id, task_id) = (framework_id.clone(), task_id.clone());
        let to_send = Instruction::Kill { framework_id, task_id, grace, stop: None };
        (Response::Done, vec![Effect::Instruct(agent_id, Box::new(to_send))])
    }

    /// Returns kills for tasks that were ended while their launch was pending, for example because
    /// the agent unregistered. The agent still starts them when it returns.
    fn kills_for_stale_launches(&self, agent: &Agent) -> impl Iterator<Item = Instruction> {
        let launches = agent.pending.values().filter_map(|record| match &record.operation {
            Operation::Launch(launch) if !record.is_settled() => Some((record.seq, launch)),
            Operation::Launch(_)
            | Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => None,
        });
        launches.flat_map(move |(seq, launch)| {
            let framework = self.framework(&launch.framework_id);
            let is_forgotten = move |framework: &&Framework, task_id: &TaskId| {
                framework.tasks.get(task_id).is_none_or(|task| task.launch != seq)
            };
            launch.tasks.iter().filter_map(move |task| {
                let framework = framework.filter(|it| is_forgotten(it, &task.task_id))?;
                let (framework_id, task_id) = (framework.id.clone(), task.task_id.clone());
                Some(Instruction::Kill { framework_id, task_id, grace: None, stop: None })
            })
        })
    }

    /// Returns the instructions that the state implies for an agent, apart from its orders.
    pub(crate) fn pending_instructions(&self, agent: &Agent) -> Vec<Instruction> {
        let tasks = agent.tasks.keys().filter_map(|name| {
            let task = self.task(&name.framework_id, &name.task_id)?;
            let KillRequest { grace } = task.kill.filter(|_| !task.is_ended())?;
            let (framework_id, task_id) = (name.framework_id.clone(), name.task_id.clone());
            Some(Instruction::Kill { framework_id, task_id, grace, stop: None })
        });
        let orphaned = agent.pending.values().filter_map(|record| match &record.operation {
            Operation::Launch(launch) => self.framework_shutdown(&agent.id, &launch.framework_id),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => None,
        });
        let mut to_send: Vec<Instruction> = tasks.collect();
        to_send.extend(self.kills_for_stale_launches(agent));
        let stopping = agent.stopping.iter().filter(|(_, entry)| entry.requested_at.is_some());
        to_send.extend(stopping.map(|(process, _)| process.stop_instruction()));
        to_send.extend(agent.drain_kills());
        for shutdown in orphaned {
            if !to_send.contains(&shutdown) {
                to_send.push(shutdown);
            }
        }
        to_send
    }
}

/// Deduplicates `CapacityChanged` effects and moves them to the end.
pub(crate) fn dedup_capacity_changes(effects: Vec<Effect>) -> Vec<Effect> {
    let (mut kept, mut changed) = (Vec::with_capacity(effects.len()), BTreeSet::new());
    for effect in effects {
        if let Effect::CapacityChanged(agent_id) = effect {
            changed.insert(agent_id);
        } else {
            kept.push(effect);
        }
    }
    kept.extend(changed.into_iter().map(Effect::CapacityChanged));
    kept
}
