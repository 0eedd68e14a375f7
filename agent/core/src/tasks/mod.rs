//! The pure state of the agent's frameworks, executors and tasks.
//!
//! Changes mark rows as dirty. `Tasks::flush` turns the dirty rows into one checkpoint, and the
//! driver runs the queued actions after it. The rows and actions of a launch are *staged* until
//! `Tasks::release`, because they belong to the checkpoint of the launch's batch.
//!
//! - `row.rs`: the checkpointed rows
//! - `event.rs`: inputs and outputs
//! - `launch.rs`: executes launch orders
//! - `lifecycle.rs`: executor recovery, subscription, kills and exits
//! - `status.rs`: status update queues and retries
//! - `crashes.rs`: restarts crashed instances while there is no leader
//! - `queries.rs`: read access
//!
//! The last 1,000 completed tasks and 150 completed executors are kept, in memory only.

mod crashes;
pub mod event;
mod launch;
mod lifecycle;
mod queries;
pub mod row;
mod status;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use agent_protocol::message::ExecutorExit;
use resources::task::{ExecutorName, TaskState};
use resources::types::id::{AgentId, FrameworkId, Seq};
use resources::types::raw_message::RawMessage;

use self::crashes::Crashes;
use self::event::{
    Clock, LaunchFacts, RunnerAction, Settings, TaskWrite, TerminationReason, executor_name,
};
use self::row::{
    ExecutorKind, ExecutorRow, FrameworkRow, FrameworkTraits, StatusRow, TaskName, TaskRow,
};

/// How long a status acknowledgement may wait to share a checkpoint with other writes.
const ACK_WRITE_DELAY: Duration = Duration::from_millis(200);
/// Number of completed tasks and executors kept for display.
const COMPLETED_TASKS_MAX: usize = 1_000;
const COMPLETED_EXECUTORS_MAX: usize = 150;

/// The checkpointed frameworks, executors and tasks.
#[derive(Debug, Clone, Default)]
pub struct DurableTasks {
    pub frameworks: BTreeMap<FrameworkId, FrameworkRow>,
    /// Executors, each with the number of its last processed supervisor event.
    pub executors: BTreeMap<ExecutorName, (ExecutorRow, u64)>,
    pub tasks: BTreeMap<TaskName, (TaskRow, StatusRow)>,
    /// The decoded facts of the launches among the intents.
    pub launch_facts: BTreeMap<Seq, LaunchFacts>,
}

/// An executor.
#[derive(Debug, Clone)]
pub struct Executor {
    /// The checkpointed row.
    pub row: ExecutorRow,
    /// The number of the last processed supervisor event.
    last_event: u64,
    phase: Phase,
    /// The time at which the executor is killed unless its phase changes.
    deadline: Option<Duration>,
    /// The terminal status for its remaining tasks when it exits.
    termination: Option<TerminationReason>,
}

/// The lifecycle phase of an executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The agent has restarted and is looking for its supervisor.
    Recovering,
    /// The executor was recovered and has not resubscribed yet.
    Reregistering,
    /// The executor was started and has not subscribed yet.
    Starting,
    /// The executor is running.
    Running,
    /// The executor was asked to shut down, or is being killed.
    Terminating,
}

/// A task.
#[derive(Debug, Clone)]
pub struct Task {
    /// The launch description.
    pub row: TaskRow,
    /// The current state and pending statuses.
    pub status: StatusRow,
    /// The time of the next status retry, and the current backoff.
    retry: Option<(Duration, Duration)>,
    /// Set once a kill was requested, with its optional grace period.
    kill: Option<Option<Duration>>,
}

/// A task that ended and was acknowledged.
#[derive(Debug, Clone)]
pub struct CompletedTask {
    /// The framework and task id.
    pub name: TaskName,
    /// The launch description.
    pub row: TaskRow,
    /// The terminal status.
    pub status: StatusRow,
}

/// The keys of the rows that must be written.
#[derive(Debug, Default)]
struct Dirty {
    frameworks: BTreeSet<FrameworkId>,
    executors: BTreeSet<ExecutorName>,
    last_events: BTreeSet<ExecutorName>,
    tasks: BTreeSet<TaskName>,
    statuses: BTreeSet<TaskName>,
    /// Tasks with a newly acknowledged status. These writes can wait for another checkpoint: a
    /// restart would only resend the status, which is harmless.
    lazy: BTreeSet<TaskName>,
}

impl Dirty {
    fn is_urgent(&self) -> bool {
        !(self.frameworks.is_empty()
            && self.executors.is_empty()
            && self.last_events.is_empty()
            && self.tasks.is_empty()
            && self.statuses.is_empty())
    }
}

/// The result of a flush: checkpoint writes, and the output that must follow them.
#[derive(Debug, Default)]
pub(super) struct TaskOutput {
    pub(super) writes: Vec<TaskWrite>,
    pub(super) runs: Vec<RunnerAction>,
    pub(super) exits: Vec<ExecutorExit>,
    pub(super) framework_messages: Vec<(ExecutorName, RawMessage)>,
}

/// Executors and tasks.
#[derive(Debug)]
pub(super) struct Tasks {
    settings: Settings,
    clock: Clock,
    agent_id: Option<AgentId>,
    frameworks: BTreeMap<FrameworkId, FrameworkRow>,
    executors: BTreeMap<ExecutorName, Executor>,
    tasks: BTreeMap<TaskName, Task>,
    /// The decoded facts of launches that have not been executed yet.
    launch_facts: BTreeMap<Seq, LaunchFacts>,
    updated_traits: BTreeMap<FrameworkId, FrameworkTraits>,
    /// Frameworks that were removed in this run of the process.
    removed_frameworks: BTreeSet<FrameworkId>,
    /// Tasks whose first status is to be sent.
    unsent: BTreeSet<TaskName>,
    retries: BTreeSet<(Duration, TaskName)>,
    deadlines: BTreeSet<(Duration, ExecutorName)>,
    crashes: Crashes,
    /// The deadline for storing acknowledgements.
    lazy_flush_at: Option<Duration>,
    /// The number of status UUIDs generated by this process.
    uuid_counter: u64,
    is_retiring: bool,
    dirty: Dirty,
    staged: Dirty,
    staged_runs: Vec<RunnerAction>,
    staged_exits: Vec<ExecutorExit>,
    out: TaskOutput,
    completed_tasks: VecDeque<CompletedTask>,
    completed_executors: VecDeque<(ExecutorName, ExecutorRow)>,
}

impl Tasks {
    pub(super) fn new(
        settings: Settings,
        agent_id: Option<AgentId>,
        durable: DurableTasks,
    ) -> Self {
        let executors = durable.executors.into_iter().map(|(name, (row, last_event))| {
            (
                name,
                Executor {
                    row,
                    last_event,
                    phase: Phase::Recovering,
                    deadline: None,
                    termination: None,
                },
            )
        });
        let crashes = Crashes::recover(&durable.tasks);
        let tasks = durable
            .tasks
            .into_iter()
            .map(|(name, (row, status))| (name, Task { row, status, retry: None, kill: None }));
        Self {
            settings,
            clock: Clock::default(),
            agent_id,
            frameworks: durable.frameworks,
            executors: executors.collect(),
            tasks: tasks.collect(),
            launch_facts: durable.launch_facts,
            updated_traits: BTreeMap::new(),
            removed_frameworks: BTreeSet::new(),
            unsent: BTreeSet::new(),
            retries: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            crashes,
            lazy_flush_at: None,
            uuid_counter: 0,
            is_retiring: false,
            dirty: Dirty::default(),
            staged: Dirty::default(),
            staged_runs: Vec::new(),
            staged_exits: Vec::new(),
            out: TaskOutput::default(),
            completed_tasks: VecDeque::new(),
            completed_executors: VecDeque::new(),
        }
    }

    /// Asks the runner to recover every executor of earlier runs.
    pub(super) fn start(&mut self) {
        for (name, executor) in &self.executors {
            let row = Box::new(executor.row.clone());
            self.out.runs.push(RunnerAction::Recover(name.clone(), row, executor.last_event));
        }
        self.signal_if_retired();
    }

    pub(super) fn set_agent_id(&mut self, agent_id: AgentId) {
        self.agent_id = Some(agent_id);
    }

    /// Returns the deadline for the next tick, measured from process start.
    pub(super) fn next_tick(&self) -> Option<Duration> {
        let retry = self.retries.first().map(|(at, _)| *at);
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        retry.into_iter().chain(deadline).chain(self.lazy_flush_at).chain(self.crashes.due).min()
    }

    /// Takes the pending writes and the output that must follow them.
    pub(super) fn flush(&mut self) -> TaskOutput {
        let mut out = std::mem::take(&mut self.out);
        if self.dirty.is_urgent() {
            let dirty = std::mem::take(&mut self.dirty);
            let dirty = self.without_staged(dirty);
            out.writes = self.writes(&dirty);
        }
        out
    }

    /// Keeps exits that cannot be sent yet for the next flush.
    pub(super) fn defer_exits(&mut self, exits: Vec<ExecutorExit>) {
        self.out.exits = exits;
    }

    /// Takes the staged rows in their current state, and the actions that must follow them.
    pub(super) fn release(&mut self) -> (Vec<TaskWrite>, Vec<RunnerAction>) {
        let staged = std::mem::take(&mut self.staged);
        self.out.exits.append(&mut self.staged_exits);
        self.dirty.statuses.retain(|name| !staged.tasks.contains(name));
        let released = (self.writes(&staged), std::mem::take(&mut self.staged_runs));
        // An executor that subscribed in the meantime has not received these tasks yet.
        let executor = |name: &TaskName| {
            Some(executor_name(&name.framework_id, &self.tasks.get(name)?.row.executor_id))
        };
        let executors: BTreeSet<ExecutorName> = staged.tasks.iter().filter_map(executor).collect();
        for name in executors {
            let is_running = |executor: &Executor| {
                executor.row.kind == ExecutorKind::Custom && executor.phase == Phase::Running
            };
            if self.executors.get(&name).is_some_and(is_running) {
                self.deliver(&name);
            }
        }
        released
    }

    /// Filters out staged rows, which must be written with their batch.
    fn without_staged(&mut self, mut dirty: Dirty) -> Dirty {
        let staged = &self.staged;
        dirty.frameworks.retain(|name| !staged.frameworks.contains(name));
        dirty.executors.retain(|name| !staged.executors.contains(name));
        dirty.last_events.retain(|name| !staged.executors.contains(name));
        dirty.tasks.retain(|name| !staged.tasks.contains(name));
        dirty.statuses.append(&mut dirty.lazy);
        self.lazy_flush_at = None;
        dirty.statuses.retain(|name| !staged.tasks.contains(name));
        dirty
    }

    fn writes(&self, dirty: &Dirty) -> Vec<TaskWrite> {
        let mut writes = Vec::new();
        for id in &dirty.frameworks {
            writes.push(TaskWrite::Framework(id.clone(), self.frameworks.get(id).cloned()));
        }
        for name in &dirty.executors {
            let row = self.executors.get(name).map(|executor| Box::new(executor.row.clone()));
            writes.push(TaskWrite::Executor(name.clone(), row));
        }
        for name in dirty.last_events.difference(&dirty.executors).chain(&dirty.executors) {
            let last_event = self.executors.get(name).map_or(0, |executor| executor.last_event);
            if last_event > 0 {
                writes.push(TaskWrite::LastEvent(name.clone(), last_event));
            }
        }
        for name in &dirty.tasks {
            let row = self.tasks.get(name).map(|task| Box::new(task.row.clone()));
            writes.push(TaskWrite::Task(name.clone(), row));
        }
        for name in dirty.tasks.union(&dirty.statuses) {
            if let Some(task) = self.tasks.get(name) {
                writes.push(TaskWrite::Status(name.clone(), Box::new(task.status.clone())));
            }
        }
        writes
    }

    /// Makes the deferred acknowledgement writes urgent.
    fn store_lazy(&mut self) {
        let mut lazy = std::mem::take(&mut self.dirty.lazy);
        self.dirty.statuses.append(&mut lazy);
        self.lazy_flush_at = None;
    }

    fn traits_of(&self, framework_id: &FrameworkId) -> FrameworkTraits {
        self.frameworks.get(framework_id).map(|row| row.traits).unwrap_or_default()
    }

    fn is_gone(&self, framework_id: &FrameworkId) -> bool {
        let row = self.frameworks.get(framework_id);
        self.removed_frameworks.contains(framework_id) || row.is_some_and(|row| row.is_gone)
    }

    /// Returns the names of the executor's tasks that satisfy `predicate`.
    fn tasks_of(
        &self,
        executor: &ExecutorName,
        predicate: impl Fn(&Task) -> bool,
    ) -> Vec<TaskName> {
        let belongs = |(name, task): &(&TaskName, &Task)| {
            name.framework_id == executor.framework_id
                && task.row.executor_id == executor.executor_id
                && predicate(task)
        };
        self.tasks.iter().filter(belongs).map(|(name, _)| name.clone()).collect()
    }

    /// Moves a task to the completed list.
    fn remove_task(&mut self, name: &TaskName) {
        let Some(task) = self.tasks.remove(name) else { return };
        self.dirty.tasks.insert(name.clone());
        self.unsent.remove(name);
        if let Some((at, _)) = task.retry {
            self.retries.remove(&(at, name.clone()));
        }
        let Task { row, status, .. } = task;
        self.completed_tasks.push_back(CompletedTask { name: name.clone(), row, status });
        if self.completed_tasks.len() > COMPLETED_TASKS_MAX {
            self.completed_tasks.pop_front();
        }
        self.forget_framework(&name.framework_id);
    }

    /// Removes a framework if it has no task or executor left.
    fn forget_framework(&mut self, id: &FrameworkId) {
        let has_task = self.tasks.keys().any(|name| name.framework_id == *id);
        let has_executor = self.executors.keys().any(|name| name.framework_id == *id);
        if !has_task && !has_executor && self.frameworks.remove(id).is_some() {
            self.dirty.frameworks.insert(id.clone());
        }
    }

    fn set_deadline(&mut self, name: &ExecutorName, deadline: Option<Duration>) {
        let Some(executor) = self.executors.get_mut(name) else { return };
        let at = deadline.map(|wait| self.clock.elapsed.saturating_add(wait));
        if let Some(old) = std::mem::replace(&mut executor.deadline, at) {
            self.deadlines.remove(&(old, name.clone()));
        }
        self.deadlines.extend(at.map(|at| (at, name.clone())));
    }
}

/// Returns whether the task is not in a terminal state.
fn is_live(task: &Task) -> bool {
    !task.status.state.is_terminal()
}

/// Returns whether the task is live and not yet delivered to its executor.
fn is_queued(task: &Task) -> bool {
    is_live(task) && !task.status.is_delivered
}

/// Returns whether the task has had no status yet.
fn is_staging(task: &Task) -> bool {
    task.status.state == TaskState::Staging
}
