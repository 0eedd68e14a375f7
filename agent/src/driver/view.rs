//! A snapshot of the agent's state for the HTTP server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use agent_protocol::message::Order;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::types::id::{AgentId, FrameworkId, Seq};

use super::counters::Counters;
use crate::config::fetcher::FetcherConfig;
use crate::core::event::{CompletedOrder, Identity, UnavailableVolume};
use crate::core::tasks::row::{ExecutorRow, FrameworkRow, StatusRow, TaskName, TaskRow};
use crate::core::tasks::{CompletedTask, Phase};
use crate::exec::runner::gc::GcCounts;
use crate::storage::usage::Usage;

/// The agent at one moment.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// The agent's identity.
    pub(crate) identity: Identity,
    /// The agent id, once assigned.
    pub(crate) agent_id: Option<AgentId>,
    /// All resources with operations applied.
    pub(crate) total: Resources,
    /// The last executed order.
    pub(crate) applied_seq: Seq,
    /// Volumes whose directory cannot be used.
    pub(crate) unavailable: Vec<UnavailableVolume>,
    /// Orders whose outcome is not acknowledged.
    pub(crate) completed: Vec<CompletedOrder>,
    /// Orders that are received but not settled.
    pub(crate) pending: Vec<Order>,
    /// Whether the agent is registered with the leader.
    pub(crate) is_registered: bool,
    /// The counters since process start.
    pub(crate) counters: Counters,
    /// Frameworks that have a task or executor on this agent.
    pub(crate) frameworks: BTreeMap<FrameworkId, FrameworkRow>,
    /// Executors that run, or are about to.
    pub(crate) executors: Vec<ExecutorView>,
    /// Recently completed executors, oldest first.
    pub(crate) completed_executors: Vec<ExecutorView>,
    /// Tasks that run, or ended and are not acknowledged.
    pub(crate) tasks: Vec<TaskView>,
    /// Recently completed tasks, oldest first.
    pub(crate) completed_tasks: Vec<TaskView>,
    /// The latest measured disk usage of the volumes.
    pub(crate) disk_usage: Usage,
    /// Whether the work directory's disk is full.
    pub(crate) is_disk_full: bool,
    /// Directories of earlier volumes that were moved aside.
    pub(crate) leftovers: usize,
    /// The results of removing old sandboxes, and the age at which that happens.
    pub(crate) gc: GcCounts,
    pub(crate) gc_delay: Duration,
    pub(crate) fetcher: FetcherConfig,
}

/// An executor.
#[derive(Debug, Clone)]
pub(crate) struct ExecutorView {
    /// The framework and executor id.
    pub(crate) name: ExecutorName,
    /// The checkpointed row.
    pub(crate) row: ExecutorRow,
    /// The sandbox directory.
    pub(crate) directory: PathBuf,
    /// The directory shared with its supervisor.
    pub(crate) run_dir: PathBuf,
    /// The phase of the current run.
    pub(crate) phase: Option<Phase>,
}

/// A task.
#[derive(Debug, Clone)]
pub(crate) struct TaskView {
    /// The framework and task id.
    pub(crate) name: TaskName,
    /// The launch description.
    pub(crate) row: TaskRow,
    /// The current state and pending statuses.
    pub(crate) status: StatusRow,
}

impl From<&CompletedTask> for TaskView {
    fn from(task: &CompletedTask) -> Self {
        let CompletedTask { name, row, status } = task.clone();
        Self { name, row, status }
    }
}

impl ExecutorView {
    /// Returns whether this executor runs or ran the task.
    pub(crate) fn owns(&self, task: &TaskView) -> bool {
        self.name.framework_id == task.name.framework_id
            && self.name.executor_id == task.row.executor_id
    }
}

impl View {
    /// Returns the resources used by tasks and executors. A shared volume counts once.
    pub(crate) fn used(&self) -> Resources {
        let tasks = self.tasks.iter().filter(|task| !task.status.state.is_terminal());
        let tasks = tasks.flat_map(|task| &task.row.info.resources);
        let executors = self.executors.iter().filter_map(|executor| executor.row.info.as_ref());
        let mut used = Resources::new();
        for resource in tasks.chain(executors.flat_map(|info| &info.resources)) {
            if !(resource.shared && used.contains_one(resource)) {
                used.add(resource);
            }
        }
        used
    }
}
