//! An agent's table of processes that the master has removed, or never knew, and whose end the
//! agent has not confirmed yet. Their resources stay in use, so that no volume or port has two
//! users at once. `release.rs` decides when entries are added and removed.

use std::fmt;
use std::sync::Arc;

use agent_protocol::message::Instruction;
use resources::containers::trie::{Trie, TrieKey};
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::types::id::{FrameworkId, Seq, TaskId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::TaskName;
use crate::agents::Agent;

/// A task or executor, distinguished by how its agent confirms its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Process {
    /// A command, or a task whose executor is unknown. It ends with a terminal status.
    Task(TaskName),
    /// An executor with all its tasks. It ends with its exit.
    Executor(ExecutorName),
}

/// Ordered by framework first. No id contains a zero byte.
impl TrieKey for Process {
    type Bytes<'a> = Vec<u8>;
    fn bytes(&self) -> Vec<u8> {
        let (kind, id) = match self {
            Self::Task(name) => (b"t", name.task_id.as_str()),
            Self::Executor(name) => (b"e", name.executor_id.as_str()),
        };
        [self.framework_id().as_str().as_bytes(), kind.as_slice(), id.as_bytes()].join(&0)
    }
}

impl Process {
    pub(crate) const fn framework_id(&self) -> &FrameworkId {
        match self {
            Self::Task(name) => &name.framework_id,
            Self::Executor(name) => &name.framework_id,
        }
    }

    /// Returns the tasks that may still run in the process, given the holds of its entry.
    pub(super) fn live_tasks<'a>(&'a self, holds: &'a [Hold]) -> impl Iterator<Item = &'a TaskId> {
        let unknown = match self {
            Self::Task(name) if holds.is_empty() => Some(&name.task_id),
            Self::Task(_) | Self::Executor(_) => None,
        };
        let known = holds.iter().filter(|hold| !hold.has_ended);
        unknown.into_iter().chain(known.filter_map(|hold| hold.task_id.as_ref()))
    }

    /// Returns the instruction that stops the process. Unlike `ShutDownFramework`, both kinds make
    /// an agent of any version report the end.
    pub(super) fn stop_instruction(&self) -> Instruction {
        match self.clone() {
            Self::Task(TaskName { framework_id, task_id }) => {
                Instruction::Kill { framework_id, task_id, grace: None, stop: None }
            }
            Self::Executor(name) => Instruction::ShutDownExecutor(name),
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Task(name) => write!(f, "task {name}"),
            Self::Executor(name) => write!(f, "executor {name}"),
        }
    }
}

/// A process whose end is awaited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopping {
    /// The order that started it; zero if that is unknown.
    pub launch: Seq,
    /// Cluster time at which it was asked to end. `None` for a custom executor that still runs
    /// other tasks.
    pub requested_at: Option<Timestamp>,
    /// Empty for a process that the log does not know: it may use anything.
    pub holds: Vec<Hold>,
}

/// The resources of one task, or an executor's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// `None` for an executor's own resources.
    pub task_id: Option<TaskId>,
    /// The order that allocated them.
    pub launch: Seq,
    /// The role that they are allocated to.
    pub role: Role,
    /// The resources, without allocation info.
    pub resources: Arc<[Resource]>,
    /// Whether the task is known to have ended, so that its framework awaits no further status.
    /// Never set below `level::TASK_STATUSES`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ended: bool,
}

/// The stopping processes of an agent. The table is nearly always empty, and then takes 8 bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoppingTable(Option<Box<Trie<Process, Arc<Stopping>>>>);

impl StoppingTable {
    /// Returns whether no process is stopping.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }
    /// Returns all entries, ordered by framework.
    pub fn iter(&self) -> impl Iterator<Item = (&Process, &Stopping)> {
        self.0.iter().flat_map(|table| table.iter()).map(|(process, entry)| (process, &**entry))
    }
    fn values(&self) -> impl Iterator<Item = &Stopping> {
        self.iter().map(|(_, entry)| entry)
    }
    pub(crate) fn get(&self, process: &Process) -> Option<&Stopping> {
        self.0.as_ref()?.get(process).map(Arc::as_ref)
    }
    pub(crate) fn contains_key(&self, process: &Process) -> bool {
        self.get(process).is_some()
    }
    pub(super) fn get_mut(&mut self, process: &Process) -> Option<&mut Stopping> {
        self.0.as_mut()?.get_mut(process).map(Arc::make_mut)
    }
    fn remove(&mut self, process: &Process) -> Option<Stopping> {
        let table = self.0.as_mut()?;
        let entry = Arc::clone(table.get(process)?);
        table.remove(process);
        if table.is_empty() {
            self.0 = None;
        }
        Some(Arc::unwrap_or_clone(entry))
    }
}

impl Agent {
    /// Returns whether the agent runs a process whose resources the log does not know.
    #[must_use]
    pub fn has_unknown_processes(&self) -> bool {
        self.stopping.values().any(|entry| entry.holds.is_empty())
    }

    /// Returns all volumes and ports while an unknown process runs, and otherwise nothing.
    pub(crate) fn possibly_used(&self) -> Resources {
        if !self.has_unknown_processes() {
            return Resources::new();
        }
        self.total.filter(|resource| self.is_possibly_used(resource))
    }

    pub(crate) fn is_possibly_used(&self, resource: &Resource) -> bool {
        (resource.is_persistent_volume() || resource.name == "ports")
            && self.has_unknown_processes()
    }

    /// Returns the cluster time of the oldest unanswered stop request.
    #[must_use]
    pub fn stopping_since(&self) -> Option<Timestamp> {
        self.stopping.values().filter_map(|entry| entry.requested_at).min()
    }

    /// Returns whether this process was asked to stop and has not ended.
    pub(crate) fn is_stopping(&self, process: &Process) -> bool {
        self.stopping.get(process).is_some_and(|entry| entry.requested_at.is_some())
    }

    /// Returns whether any process of this framework has an entry.
    pub(super) fn has_stopping_for_framework(&self, id: &FrameworkId) -> bool {
        let prefix = [id.as_str().as_bytes(), &[0]].concat();
        self.stopping.0.as_ref().is_some_and(|table| table.starting_with(&prefix).next().is_some())
    }

    /// Returns whether a task may still run in a stopping process: its own, or an executor.
    pub(super) fn may_still_run(&self, name: &TaskName) -> bool {
        let Some(table) = &self.stopping.0 else { return false };
        let own = Process::Task(name.clone());
        let executors = [name.framework_id.as_str().as_bytes(), b"\0e".as_slice()].concat();
        let runs_it = |process: &Process, entry: &Stopping| {
            process.live_tasks(&entry.holds).any(|id| *id == name.task_id)
        };
        self.stopping.get(&own).is_some_and(|entry| runs_it(&own, entry))
            || table.starting_with(&executors).any(|(process, entry)| runs_it(process, entry))
    }

    /// Returns the tasks of all stopping processes, each with its resources if they are known.
    pub(crate) fn stopping_tasks(&self) -> impl Iterator<Item = (TaskName, Option<&[Resource]>)> {
        self.stopping.iter().flat_map(|(process, entry)| {
            let unknown = match process {
                Process::Task(name) if entry.holds.is_empty() => Some((name.clone(), None)),
                Process::Task(_) | Process::Executor(_) => None,
            };
            let known = entry.holds.iter().filter_map(move |hold| {
                let (framework_id, task_id) =
                    (process.framework_id().clone(), hold.task_id.clone()?);
                Some((TaskName { framework_id, task_id }, Some(&*hold.resources)))
            });
            unknown.into_iter().chain(known)
        })
    }

    /// Adds an entry, or extends the existing one. This marks its resources as used, so the caller
    /// must have released them first.
    pub(crate) fn add_stopping(&mut self, process: Process, entry: Stopping) {
        for hold in &entry.holds {
            self.add_usage((process.framework_id(), &hold.role), &hold.resources);
        }
        match self.stopping.get_mut(&process) {
            Some(known) => {
                known.requested_at = known.requested_at.or(entry.requested_at);
                known.holds.extend(entry.holds);
            }
            None => self.stopping.0.get_or_insert_default().insert(process, Arc::new(entry)),
        }
    }

    /// Removes an entry and frees its resources.
    pub(super) fn remove_stopping(&mut self, process: &Process) -> Option<Stopping> {
        let entry = self.stopping.remove(process)?;
        for hold in &entry.holds {
            self.remove_usage((process.framework_id(), &hold.role), &hold.resources);
        }
        Some(entry)
    }
}
