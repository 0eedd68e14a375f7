//! Routes task status updates and executor exits from agents: through the log if they change the
//! state, otherwise directly to the framework. Unacknowledged statuses are kept and resent when the
//! framework resubscribes. This is soft state, because agents resend everything to the next leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use agent_protocol::message::{ExecutorExit, Instruction};
use resources::task::{StatusReason, StatusUpdate, TaskState, TaskStatus};
use resources::types::id::{AgentId, FrameworkId, TaskId, UpdateId};
use resources::types::time::Timestamp;

use super::frameworks::propose;
use crate::leader::types::event::{Action, Origin};
use crate::state::State;
use crate::state::command::CommandKind;

/// Maximum number of agents with a proposal in flight. Updates from an agent that has to wait are
/// merged into one command.
const IN_FLIGHT_MAX: usize = 4_096;
/// Maximum number of updates per command.
const UPDATES_PER_COMMAND_MAX: usize = 512;
/// Approximate limit on the payload bytes per command. The hard limit for a command is 1 MiB.
const COMMAND_BYTES_MAX: usize = 256 << 10;

/// Status updates that are not yet in the log or not yet acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    reports: BTreeMap<AgentId, Report>,
    /// Agents with updates to propose in the next batch.
    waiting: BTreeSet<AgentId>,
    /// Agents whose proposal was lost. They are retried after the next tick.
    to_retry: BTreeSet<AgentId>,
    /// Number of agents with a proposal in flight.
    in_flight: usize,
    /// The latest unacknowledged status of each task.
    unacknowledged: BTreeMap<FrameworkId, BTreeMap<TaskId, TaskStatus>>,
}

/// An agent's updates that are not yet applied. They are kept until they are, because a proposal
/// may be lost and executor exits are reported only once.
#[derive(Debug, Default)]
struct Report {
    updates: VecDeque<StatusUpdate>,
    /// The keys of `updates`.
    queued: BTreeSet<UpdateKey>,
    exited: Vec<ExecutorExit>,
    /// Number of updates and exits in the proposal in flight.
    in_flight: Option<(usize, usize)>,
}

/// Equal for an update and its retransmission.
type UpdateKey = (FrameworkId, TaskId, Option<UpdateId>, Timestamp, [TaskState; 2]);

fn key(update: &StatusUpdate) -> UpdateKey {
    let StatusUpdate { framework_id, status, latest } = update;
    (framework_id.clone(), status.task_id.clone(), status.uuid, status.at, [status.state, *latest])
}

/// The destination of a status update.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Propose it, because it changes the task.
    Log,
    /// Forward it to the framework, because it changes nothing.
    Forward,
    /// Drop it and send these instructions to the agent.
    Discard(Vec<Instruction>),
}

/// Chooses the destination of a status update.
pub(super) fn route(state: &State, agent_id: &AgentId, update: &StatusUpdate) -> Route {
    let StatusUpdate { framework_id, status, latest } = update;
    let task = state.task(framework_id, &status.task_id).filter(|task| task.agent_id == *agent_id);
    let Some(task) = task else {
        return match state.process_ended_by(agent_id, update) {
            Some(_) => Route::Log,
            None => Route::Discard(unknown_task_instructions(state, agent_id, update)),
        };
    };
    let known = task.status();
    let is_repeat = status.uuid.is_some() && known.is_some_and(|known| known.uuid == status.uuid);
    // Reconciliation repeats the stored status, so it must have the current results of checks.
    let is_of_check = matches!(
        status.reason,
        Some(StatusReason::TaskHealthCheckStatusUpdated | StatusReason::TaskCheckStatusUpdated)
    );
    let is_same = known.is_some_and(|known| {
        known.state == status.state
            && known.healthy == status.healthy
            && (known.message == status.message.as_deref() || !is_of_check)
            && known.wire == status.wire.as_bytes()
    });
    let changes = *latest != task.state || !(is_repeat || is_same && !status.state.is_terminal());
    if changes { Route::Log } else { Route::Forward }
}

/// Returns the instructions for an update about an unknown task, whose terminal status was
/// acknowledged or whose framework was removed. The agent may drop the update and must kill
/// whatever still runs.
fn unknown_task_instructions(
    state: &State,
    agent_id: &AgentId,
    update: &StatusUpdate,
) -> Vec<Instruction> {
    if !state.defers_release() && state.framework(&update.framework_id).is_none() {
        return vec![Instruction::ShutDownFramework(update.framework_id.clone())];
    }
    state.answer_unknown_task(agent_id, update).collect()
}

impl Tasks {
    /// Queues an update for the log, unless it is a retransmission of a queued one.
    pub(crate) fn report(&mut self, agent_id: &AgentId, update: StatusUpdate) {
        let report = self.reports.entry(agent_id.clone()).or_default();
        if report.queued.insert(key(&update)) {
            report.updates.push_back(update);
        }
        self.mark_waiting(agent_id);
    }
    /// Queues executor exits for the log.
    pub(super) fn exited(&mut self, agent_id: &AgentId, exited: Vec<ExecutorExit>) {
        self.reports.entry(agent_id.clone()).or_default().exited.extend(exited);
        self.mark_waiting(agent_id);
    }
    /// Returns whether the agent has updates that are not yet applied.
    pub(super) fn has_pending(&self, agent_id: &AgentId) -> bool {
        self.reports.contains_key(agent_id)
    }
    /// Returns whether an update of the same task is not yet applied.
    pub(super) fn has_earlier(&self, agent_id: &AgentId, update: &StatusUpdate) -> bool {
        let Some(report) = self.reports.get(agent_id) else { return false };
        let (framework_id, task_id, _, _, states) = key(update);
        let first = (framework_id, task_id, None, Timestamp::default(), states);
        report.queued.range(&first..).next().is_some_and(|it| it.0 == first.0 && it.1 == first.1)
    }
    /// Proposes one command per waiting agent, up to the in-flight limit.
    pub(super) fn flush(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        while self.in_flight < IN_FLIGHT_MAX
            && let Some(agent_id) = self.waiting.pop_first()
        {
            let Some(report) = self.reports.get_mut(&agent_id) else { continue };
            self.in_flight += 1;
            actions.push(report.propose(&agent_id));
        }
        actions
    }
    /// Drops the updates of an agent's proposal, which was applied or rejected.
    pub(crate) fn decided(&mut self, agent_id: &AgentId) {
        let Some(report) = self.reports.get_mut(agent_id) else { return };
        let Some((updates, exited)) = report.in_flight.take() else { return };
        self.in_flight = self.in_flight.saturating_sub(1);
        for update in report.updates.drain(..updates.min(report.updates.len())) {
            report.queued.remove(&key(&update));
        }
        report.exited.drain(..exited.min(report.exited.len()));
        if report.updates.is_empty() && report.exited.is_empty() {
            self.reports.remove(agent_id);
        } else {
            self.mark_waiting(agent_id);
        }
    }
    /// Keeps the updates of a lost proposal for a retry, since the agent may not resend them.
    pub(crate) fn undecided(&mut self, agent_id: &AgentId) {
        let Some(report) = self.reports.get_mut(agent_id) else { return };
        if report.in_flight.take().is_some() {
            self.in_flight = self.in_flight.saturating_sub(1);
        }
        self.waiting.remove(agent_id);
        self.to_retry.insert(agent_id.clone());
    }
    /// Requeues the agents whose proposals were lost. Runs on each tick.
    pub(crate) fn retry(&mut self) {
        self.waiting.append(&mut self.to_retry);
    }
    /// Marks an agent for the next batch, unless it has a proposal in flight or waits for a retry.
    fn mark_waiting(&mut self, agent_id: &AgentId) {
        let is_proposed = self.reports.get(agent_id).is_some_and(|r| r.in_flight.is_some());
        if !is_proposed && !self.to_retry.contains(agent_id) {
            self.waiting.insert(agent_id.clone());
        }
    }

    /// Stores a status until its framework acknowledges it.
    pub(super) fn store_unacknowledged(&mut self, framework_id: &FrameworkId, status: &TaskStatus) {
        if status.uuid.is_some() {
            let statuses = self.unacknowledged.entry(framework_id.clone()).or_default();
            statuses.insert(status.task_id.clone(), status.clone());
        }
    }
    /// Drops a stored status that the framework acknowledged.
    pub(crate) fn acknowledged(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        uuid: UpdateId,
    ) {
        let Some(statuses) = self.unacknowledged.get_mut(framework_id) else { return };
        if statuses.get(task_id).is_some_and(|status| status.uuid == Some(uuid)) {
            statuses.remove(task_id);
        }
        if statuses.is_empty() {
            self.unacknowledged.remove(framework_id);
        }
    }
    /// Returns a task's unacknowledged status.
    pub(super) fn unacknowledged(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<&TaskStatus> {
        self.unacknowledged.get(framework_id)?.get(task_id)
    }
    /// Returns the framework's tasks that have an unacknowledged status.
    pub(super) fn unacknowledged_tasks(
        &self,
        framework_id: &FrameworkId,
    ) -> impl Iterator<Item = &TaskId> {
        self.unacknowledged.get(framework_id).into_iter().flat_map(BTreeMap::keys)
    }
    /// Forgets a removed framework. Returns the acknowledgements that it still owed: an agent
    /// sends a task's terminal status only after the status before it is acknowledged.
    pub(super) fn framework_removed(&mut self, id: &FrameworkId) -> Vec<(AgentId, Instruction)> {
        let statuses = self.unacknowledged.remove(id).into_iter().flatten();
        let acks = statuses.filter_map(|(task_id, status)| {
            let (framework_id, uuid) = (id.clone(), status.uuid?);
            Some((status.agent_id?, Instruction::AcknowledgeStatus { framework_id, task_id, uuid }))
        });
        acks.collect()
    }
}

impl Report {
    fn propose(&mut self, agent_id: &AgentId) -> Action {
        let mut bytes = 0;
        let fits = |update: &&StatusUpdate| {
            bytes += update.status.data.as_bytes().len() + update.status.wire.as_bytes().len();
            bytes <= COMMAND_BYTES_MAX
        };
        let updates = self.updates.iter().take(UPDATES_PER_COMMAND_MAX).take_while(fits);
        let mut updates: Vec<StatusUpdate> = updates.cloned().collect();
        if updates.is_empty() {
            updates.extend(self.updates.front().cloned());
        }
        // An executor's exit must follow the last updates of its tasks.
        let is_all = updates.len() == self.updates.len();
        let exits_max = if is_all { UPDATES_PER_COMMAND_MAX } else { 0 };
        let exited: Vec<ExecutorExit> = self.exited.iter().take(exits_max).cloned().collect();
        self.in_flight = Some((updates.len(), exited.len()));
        let kind = CommandKind::UpdateTasks { agent_id: agent_id.clone(), updates, exited };
        propose(Origin::Tasks(agent_id.clone()), kind)
    }
}
