//! The `members` commands that a service owes its database, and the attempt that is under way.
//!
//! Scaling and replacing record a step. The scheduler proposes one attempt at a time, in a
//! healthy task. Only that task's report of a success, or an operator, removes the step. A
//! request that withdraws, corrects or overtakes a step kills its running attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::message::{Instruction, MemberCommand};
use resources::task::membership::Membership;
use resources::types::id::{AgentId, TaskId};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::Service;
use super::cycle::StartReason;
use super::definition::Definition;
use crate::command::service::{MemberStep, ServiceAction, ServiceCommand};
use crate::command::{Code, Effect, Message};
use crate::{Moment, State, Task};

/// Maximum number of characters of an error that the record keeps.
const ERROR_CHARS_MAX: usize = 400;
/// The time after an attempt's deadline for which its result is awaited.
pub const RESULT_WAIT: Duration = Duration::from_secs(15);

/// The part of a service's record for `members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChanges {
    /// The next step of each instance that has one. At most `PEERS_MAX`. A desired instance that
    /// leaves was replaced, and joins afterwards.
    pub due: BTreeMap<u32, DueStep>,
    /// The attempt whose result has yet to arrive.
    pub attempt: Option<Attempt>,
}

/// A step that has not succeeded yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueStep {
    /// The command to run.
    pub step: MemberStep,
    undo: Undo,
    /// The number of failed attempts.
    pub failures: u32,
    /// The last failure with its cluster time. The text is empty if the task ended meanwhile.
    pub error: Option<(String, Timestamp)>,
    /// Whether `files` has changed since an attempt began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_new_files: bool,
}

/// What it takes to withdraw a step, if scaling in the other direction asks for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Undo {
    /// No attempt has begun.
    Nothing,
    /// An attempt may have had its effect, so the opposite command must run.
    Opposite,
    /// The member was replaced. It must leave whatever follows, because its data is gone.
    Impossible,
}

/// A command that was sent to a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The index of the log entry that began it.
    number: u64,
    /// The instance that joins or leaves.
    pub index: u32,
    step: MemberStep,
    /// The task that runs it.
    pub task_id: TaskId,
    environment: BTreeMap<String, String>,
    /// Cluster time at which its timeout ends.
    pub deadline: Timestamp,
    /// Whether it runs an empty script. A task kills its last command before it starts another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_cancellation: bool,
}

/// The end of an attempt.
pub(crate) struct StepResult {
    pub(crate) index: u32,
    pub(crate) step: MemberStep,
    pub(crate) error: Option<String>,
}

impl MemberChanges {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the attempt that may still change the members.
    pub(super) fn running(&self) -> Option<&Attempt> {
        self.attempt.as_ref().filter(|it| !it.is_cancellation)
    }
}

impl Service {
    fn member_script(&self, step: MemberStep) -> Option<&String> {
        let members = self.definition.members.as_ref()?;
        match step {
            MemberStep::Join => members.join.as_ref(),
            MemberStep::Leave => members.leave.as_ref(),
        }
    }

    /// Returns the step that an instance waits for. Without instances there is nobody to run one.
    #[must_use]
    pub fn member_step(&self, index: u32) -> Option<&DueStep> {
        self.member_changes.due.get(&index).filter(|_| self.desired() > 0)
    }

    fn require_step(&mut self, index: u32, step: MemberStep, undo: Undo) {
        let due = DueStep { step, undo, failures: 0, error: None, has_new_files: false };
        self.member_changes.due.insert(index, due);
    }

    /// Removes an instance's step, and records the one that follows it.
    fn finish_step(&mut self, index: u32) {
        let finished = self.member_changes.due.remove(&index).map(|it| it.step);
        if finished == Some(MemberStep::Leave)
            && index < self.desired()
            && self.member_script(MemberStep::Join).is_some()
        {
            self.require_step(index, MemberStep::Join, Undo::Nothing);
        }
    }

    /// Withdraws the leave of a replaced instance that has gone back to its data. It joins instead,
    /// because an attempt may have had its effect.
    pub(crate) fn keep_member(&mut self, index: u32) {
        if self.due_step(index).is_some_and(|(step, _)| step == MemberStep::Leave) {
            self.finish_step(index);
        }
    }

    fn due_step(&self, index: u32) -> Option<(MemberStep, Undo)> {
        self.member_changes.due.get(&index).map(|it| (it.step, it.undo))
    }

    /// Records the removal of an instance by scaling.
    fn remove_member(&mut self, index: u32) {
        match self.due_step(index) {
            None => self.require_step(index, MemberStep::Leave, Undo::Nothing),
            Some((MemberStep::Join, Undo::Nothing)) => _ = self.member_changes.due.remove(&index),
            Some((MemberStep::Join, _)) => {
                self.require_step(index, MemberStep::Leave, Undo::Opposite)
            }
            Some((MemberStep::Leave, _)) => {}
        }
    }

    /// Records the addition of an instance by scaling.
    fn add_member(&mut self, now: Moment, index: u32) {
        match self.due_step(index) {
            None if self.start_reason(index) == StartReason::Join => {
                self.require_step(index, MemberStep::Join, Undo::Nothing);
            }
            Some((MemberStep::Leave, Undo::Nothing)) => {
                self.member_changes.due.remove(&index);
                self.cycle.forget_start(index);
            }
            Some((MemberStep::Leave, Undo::Opposite)) => {
                self.require_step(index, MemberStep::Join, Undo::Opposite);
                // Its task may still run, and end because it was removed.
                self.cycle.start_as(index, StartReason::Join, now);
            }
            Some((MemberStep::Leave, Undo::Impossible) | (MemberStep::Join, _)) | None => {}
        }
    }

    /// Gives up the steps that `--force` passes, and describes them.
    fn skip_steps(&mut self, old: &Self, command: &ServiceCommand) -> Vec<Message> {
        let action = &command.action;
        // With a changed file, the flag is meant for the budget.
        let is_resizing = matches!(action, ServiceAction::Scale { .. })
            || matches!(action, ServiceAction::Apply { .. }) && self.definition == old.definition;
        let only = if let ServiceAction::Resume { instance, is_forced: true } = action {
            instance.as_ref().and_then(|name| self.index_of(name))
        } else if is_resizing && command.overrides_budget {
            None
        } else {
            return Vec::new();
        };
        let mut due = self.member_changes.due.clone();
        due.retain(|index, _| only.is_none_or(|only| only == *index));
        let skipped = due.into_iter().map(|(index, DueStep { step, .. })| {
            self.finish_step(index);
            Code::MemberStepSkipped(step, self.definition.instance_name(index)).into()
        });
        let lines = skipped.collect();
        // The command may hang until its timeout, and the next one need not wait for that.
        self.member_changes.attempt.take_if(|it| only.is_none_or(|only| only == it.index));
        lines
    }

    /// Returns the instruction for the attempt that is under way.
    fn member_instruction(&self) -> Option<Instruction> {
        let Attempt { number, index, step, task_id, environment, is_cancellation, .. } =
            self.member_changes.attempt.clone()?;
        let (script, timeout) = if is_cancellation {
            (":", RESULT_WAIT)
        } else {
            (self.member_script(step)?.as_str(), self.definition.members.as_ref()?.timeout())
        };
        let script = match self.member_changes.due.get(&index).zip(self.parse_task_id(&task_id)) {
            Some((due, (runner, _))) if due.has_new_files && !is_cancellation => {
                with_new_files(script, self.target(runner).1, &self.definition)
            }
            Some(_) | None => script.to_owned(),
        };
        let command = Box::new(MemberCommand { number, script, environment, timeout });
        Some(Instruction::RunMemberCommand {
            framework_id: self.framework_id.clone(),
            task_id,
            command,
        })
    }
}

/// Makes a script see the corrected `files`, which its task cannot get while the step holds the
/// budget. It runs in a directory of links to the sandbox, so the task's own files stay.
fn with_new_files(script: &str, own: &Definition, new: &Definition) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let changed = new.files.iter().filter(|it| !own.files.contains(it) && !it.path.contains('/'));
    let writes = changed.filter_map(|file| {
        let (path, text) = (quoted(&file.path), quoted(file.content.plain()?));
        let mode = file.mode.unwrap_or(0o644);
        Some(format!(" && rm -f ./{path} && printf %s {text} > {path} && chmod {mode:o} ./{path}"))
    });
    let writes: String = writes.collect();
    if writes.is_empty() || script.starts_with("#!") {
        return script.to_owned();
    }
    format!(
        "rm -rf .members && mkdir .members && cd .members && ln -s ../* .{writes} || exit\n{script}"
    )
}

impl State {
    /// Updates the steps in the record that a request is about to store, after its life cycle.
    pub(super) fn revise_members(
        &self,
        now: Moment,
        service: &mut Service,
        command: &ServiceCommand,
    ) -> Vec<Message> {
        let Some(old) = self.service(service.name()) else { return Vec::new() };
        let (before, after) = (old.desired(), service.desired());
        let is_new = (0..after).any(|it| service.start_reason(it) == StartReason::Bootstrap);
        if service.definition.members.is_none() || before == 0 && is_new {
            service.member_changes = MemberChanges::default();
            return Vec::new();
        }
        // The database keeps its members while the service has no instances.
        let size = if before == 0 { old.cycle.last_size().unwrap_or(0) } else { before };
        if after > 0 {
            (after..size).for_each(|index| service.remove_member(index));
            (size..after).for_each(|index| service.add_member(now, index));
        }
        if let ServiceAction::Replace { instance, .. } = &command.action
            && let Some(index) = service.index_of(instance).filter(|it| *it < after)
            && (after > 1 || service.member_changes.due.keys().any(|it| *it >= after))
            && service.abandoned.len() > old.abandoned.len()
            && service.due_step(index) != Some((MemberStep::Join, Undo::Nothing))
        {
            service.require_step(index, MemberStep::Leave, Undo::Impossible);
        }
        for (index, due) in service.member_changes.due.clone() {
            if service.member_script(due.step).is_none() {
                service.finish_step(index);
            }
        }
        if self.has_one_view() {
            let is_corrected = service.definition.files != old.definition.files;
            for due in service.member_changes.due.values_mut() {
                due.has_new_files |= is_corrected && due.undo != Undo::Nothing;
            }
            // For a whole service, that flag is meant for the order of starts.
            if matches!(command.action, ServiceAction::Resume { instance: None, .. }) {
                return Vec::new();
            }
        }
        service.skip_steps(old, command)
    }

    /// Kills the running attempt if the record that is about to be stored has another intent.
    pub(crate) fn withdraw_member_attempt(
        &self,
        now: Moment,
        service: &mut Service,
    ) -> Option<Effect> {
        let old = self.service(service.name()).filter(|_| self.has_one_view())?;
        let attempt = old.member_changes.running()?;
        let (before, after) = (&old.definition, &service.definition);
        let step = |it: &Service, index: u32| it.due_step(index).map(|(step, _)| step);
        // The new leave may be that of a dead member, which the running command waits for.
        let is_overtaken = service.member_changes.due.iter().any(|(index, due)| {
            due.step == MemberStep::Leave && step(old, *index) != Some(MemberStep::Leave)
        });
        let is_wanted = step(service, attempt.index) == Some(attempt.step)
            && (&before.members, &before.files) == (&after.members, &after.files);
        if is_wanted && !is_overtaken {
            return None;
        }
        let task = self.task(&old.framework_id, &attempt.task_id)?;
        let (number, deadline) = (now.index.0, now.clock);
        service.member_changes.attempt =
            Some(Attempt { number, deadline, is_cancellation: true, ..attempt.clone() });
        Some(Effect::Instruct(task.agent_id.clone(), Box::new(service.member_instruction()?)))
    }

    /// Applies `ServiceAction::RunMemberCommand`. The proposal may be stale.
    pub(super) fn begin_member_attempt(
        &mut self,
        now: Moment,
        name: &str,
        (index, step): (u32, MemberStep),
        (task_id, environment): (&TaskId, &BTreeMap<String, String>),
    ) -> Option<Effect> {
        let mut service = self.service(name)?.clone();
        let task = self.task(&service.framework_id, task_id).filter(|it| !it.is_ended())?;
        let deadline = now.clock + service.definition.members.as_ref()?.timeout();
        let due = service.member_changes.due.get_mut(&index).filter(|it| it.step == step)?;
        due.undo = due.undo.max(Undo::Opposite);
        let (number, task_id, environment) = (now.index.0, task_id.clone(), environment.clone());
        service.member_changes.attempt = Some(Attempt {
            number,
            index,
            step,
            task_id,
            environment,
            deadline,
            is_cancellation: false,
        });
        let effect =
            Effect::Instruct(task.agent_id.clone(), Box::new(service.member_instruction()?));
        self.addons.services.insert_mut(name.to_owned(), Arc::new(service));
        Some(effect)
    }

    /// Returns the attempts that an agent may have missed.
    pub(crate) fn member_instructions(&self, agent_id: &AgentId) -> Vec<Instruction> {
        let tasks = self.agent(agent_id).into_iter().flat_map(|it| it.tasks.keys());
        let instructions = tasks.filter_map(|name| {
            let service = self.service_of(&name.framework_id)?;
            service.member_changes.attempt.as_ref().filter(|it| it.task_id == name.task_id)?;
            service.member_instruction()
        });
        instructions.collect()
    }

    /// Ends the attempt that a changed task reports, or can no longer report. Returns its result,
    /// unless that is a repeated failure.
    pub(crate) fn note_member_result(&mut self, task: &Task) -> Option<StepResult> {
        let old = self.service_of(&task.framework_id)?;
        let attempt =
            old.member_changes.attempt.as_ref().filter(|it| it.task_id == task.task_id)?;
        let (index, step, status) = (attempt.index, attempt.step, task.status()?);
        let error = match Membership::of(status.wire).command {
            Some(result) if result.number == attempt.number => result.error,
            Some(_) | None if status.state.is_terminal() => Some(String::new()),
            Some(_) | None => return None,
        };
        let error = error.map(|it| it.chars().take(ERROR_CHARS_MAX).collect::<String>());
        let mut service = old.clone();
        service.member_changes.attempt = None;
        let has_run = !attempt.is_cancellation;
        // A later request may have made the opposite step due.
        let due = service.member_changes.due.get_mut(&index);
        let due = due.filter(|it| it.step == step && has_run);
        let is_repeated = due.as_ref().is_some_and(|it| it.failures > 0);
        match (due, &error) {
            (None, _) => {}
            (Some(due), Some(error)) => {
                due.failures = due.failures.saturating_add(1);
                due.error = Some((error.clone(), self.clock));
            }
            (Some(_), None) => {
                service.finish_step(index);
                // A member that came back from a scale-down without a stop has no first start.
                let own = self.live_task(old, index).filter(|_| step == MemberStep::Join);
                if own.is_some_and(|it| old.is_passing(it)) {
                    service.cycle.forget_start(index);
                }
            }
        }
        self.addons.services.insert_mut(service.name().to_owned(), Arc::new(service));
        (has_run && (error.is_none() || !is_repeated)).then_some(StepResult { index, step, error })
    }
}
