//! Executes the leader's unnumbered instructions, flushes task output, and exposes tasks to
//! readers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_protocol::message::{AgentMessage, Instruction};
use resources::task::ExecutorName;
use resources::types::id::{FrameworkId, TaskId};

use super::event::{Action, Write};
use super::tasks::CompletedTask;
use super::tasks::row::{ExecutorRow, FrameworkRow, StatusRow, TaskName, TaskRow};
use super::{Core, Session};

impl Core {
    /// Returns the frameworks that have a task or executor on this agent.
    pub fn frameworks(&self) -> &BTreeMap<FrameworkId, FrameworkRow> {
        self.tasks.frameworks()
    }
    /// Returns the running and starting executors.
    pub fn executors(&self) -> impl Iterator<Item = (&ExecutorName, &ExecutorRow)> {
        self.tasks.executors()
    }
    /// Returns the tasks that are live or whose terminal status is unacknowledged.
    pub fn tasks(&self) -> impl Iterator<Item = (&TaskName, &TaskRow, &StatusRow)> {
        self.tasks.tasks()
    }
    /// Returns the most recently completed tasks, oldest first.
    pub fn completed_tasks(&self) -> impl Iterator<Item = &CompletedTask> {
        self.tasks.completed_tasks()
    }
    /// Returns the most recently completed executors, oldest first.
    pub fn completed_executors(&self) -> impl Iterator<Item = &(ExecutorName, ExecutorRow)> {
        self.tasks.completed_executors()
    }
    /// Returns the deadline for the next tick, measured from process start.
    pub fn next_tick(&self) -> Option<Duration> {
        self.tasks.next_tick()
    }

    /// A kill before the welcome is for a launch that follows it.
    pub(super) fn enqueue_instruction(&mut self, instruction: Instruction) {
        if let Instruction::Kill { framework_id, task_id, .. } = &instruction {
            let name = TaskName { framework_id: framework_id.clone(), task_id: task_id.clone() };
            if matches!(self.session, Session::Registering(_)) {
                self.cancelled.insert(name);
            } else {
                self.cancelled.remove(&name);
            }
        }
        self.instructions.push_back(instruction);
    }

    /// Executes queued instructions once all earlier orders are done, so that a kill cannot
    /// overtake its launch.
    pub(super) fn execute_instructions(&mut self) {
        if self.batch.is_some() || !self.queue.is_empty() {
            return;
        }
        while let Some(instruction) = self.instructions.pop_front() {
            match instruction {
                Instruction::Kill { framework_id, task_id, grace, stop } => {
                    self.tasks.kill(&TaskName { framework_id, task_id }, grace, stop);
                }
                Instruction::RunMemberCommand { framework_id, task_id, command } => {
                    self.tasks.run_member_command(&TaskName { framework_id, task_id }, command);
                }
                Instruction::ShutDownExecutor(name) => self.tasks.shut_down(&name),
                Instruction::ShutDownFramework(id) => self.tasks.shut_down_framework(&id),
                Instruction::UpdateFramework { framework_id, info } => {
                    self.tasks.update_framework(&framework_id, &info);
                }
                Instruction::AcknowledgeStatus { framework_id, task_id, uuid } => {
                    self.tasks.acknowledge(&TaskName { framework_id, task_id }, uuid);
                }
                Instruction::RepeatStatus { framework_id, task_id } => {
                    self.tasks.repeat_last_status(&TaskName { framework_id, task_id });
                }
                Instruction::ExecutorMessage { executor, data } => {
                    self.tasks.message(&executor, data);
                }
            }
        }
    }

    /// Returns the framework's tasks that already have a kill queued.
    pub(super) fn pending_kills(&self, framework_id: &FrameworkId) -> BTreeSet<TaskId> {
        let killed = self.instructions.iter().filter_map(|instruction| match instruction {
            Instruction::Kill { framework_id: owner, task_id, .. } => {
                (owner == framework_id).then(|| task_id.clone())
            }
            Instruction::RunMemberCommand { .. }
            | Instruction::ShutDownExecutor(_)
            | Instruction::ShutDownFramework(_)
            | Instruction::UpdateFramework { .. }
            | Instruction::AcknowledgeStatus { .. }
            | Instruction::RepeatStatus { .. }
            | Instruction::ExecutorMessage { .. } => None,
        });
        let cancelled = self.cancelled.iter().filter(|it| it.framework_id == *framework_id);
        killed.chain(cancelled.map(|it| it.task_id.clone())).collect()
    }

    /// Checkpoints all task changes, then emits the actions and messages that depend on them.
    pub(super) fn flush_tasks(&mut self, actions: &mut Vec<Action>) {
        self.resolve_crashes();
        let out = self.tasks.flush();
        if !out.writes.is_empty() {
            let writes = out.writes.into_iter().map(Write::Tasks).collect();
            actions.push(Action::Checkpoint(writes));
        }
        actions.extend(out.runs.into_iter().map(Action::Run));
        match self.session {
            Session::Registered(_) => {}
            // The registration in flight still lists these executors, so report their exits
            // afterwards.
            Session::Registering(_) => return self.tasks.defer_exits(out.exits),
            Session::Closed | Session::Opened => return,
        }
        let statuses = self.tasks.outgoing();
        if !statuses.is_empty() {
            actions.push(Action::Send(AgentMessage::Statuses(statuses)));
        }
        if !out.exits.is_empty() {
            actions.push(Action::Send(AgentMessage::Exited(out.exits)));
        }
        for (executor, data) in out.framework_messages {
            actions.push(Action::Send(AgentMessage::FrameworkMessage { executor, data }));
        }
    }
}
