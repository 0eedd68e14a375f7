//! The executors of an emulated agent in a simulation. They take time to end and outlive the
//! agent's process, as real supervisors do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use resources::resource::Resource;
use resources::task::{ExecutorName, TaskInfo, TaskState};
use resources::types::id::TaskId;
use resources::types::time::Timestamp;

use super::status;
use crate::core::tasks::event::{Found, Run, Said, TaskEvent, Word};

/// The simulated executors and tasks of one machine.
pub trait Processes: Send + Sync + 'static {
    /// The machine's wall clock.
    fn now(&self) -> Timestamp;
    /// Starts tasks, and their executor with `resources` unless it is already running.
    fn start(&self, executor: &ExecutorName, resources: &[Resource], tasks: &[TaskInfo]);
    /// Asks one task, or all tasks of the executor, to end.
    fn terminate(&self, executor: &ExecutorName, task: Option<&TaskId>);
    /// Ends the executor and its tasks at once.
    fn destroy(&self, executor: &ExecutorName);
    /// Returns the executor's events so far, or `None` if it was lost in a reboot.
    fn history(&self, executor: &ExecutorName) -> Option<Vec<ProcessEvent>>;
    /// Time until the next process ends, if any is going to.
    fn next_end(&self) -> Option<Duration>;
}

/// One entry in the history of a simulated executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessEvent {
    /// The executor took over these tasks.
    Accepted(Vec<TaskId>),
    /// A task reached this state.
    Task(TaskId, TaskState),
    /// The executor exited. Always the last entry.
    Ended,
}

/// Translates between the core and [`Processes`], in place of the real runner.
pub(super) struct Runner {
    pub(super) processes: Arc<dyn Processes>,
    /// The executors that this run of the agent knows, and how many of their events it has seen.
    seen: BTreeMap<ExecutorName, u64>,
}

impl Runner {
    pub(super) fn new(processes: Arc<dyn Processes>) -> Self {
        Self { processes, seen: BTreeMap::new() }
    }

    /// Executes a request of the core, and returns its immediate results.
    pub(super) fn run(&mut self, run: Run) -> Vec<TaskEvent> {
        let mut found = None;
        match run {
            Run::Launch(start) => {
                let resources = start.row.info.as_ref().map(|info| &info.resources[..]);
                self.processes.start(&start.name, resources.unwrap_or_default(), &start.tasks);
                self.seen.insert(start.name, 0);
            }
            Run::Find(name, _, seen) => {
                let exists = self.processes.history(&name).is_some();
                self.seen.insert(name.clone(), seen);
                let how = if exists { Found::Alive } else { Found::Vanished };
                found = Some(TaskEvent::Found(name, how));
            }
            Run::Add { executor, tasks, .. } => self.processes.start(&executor, &[], &tasks),
            Run::Kill(name, task_id, _) => self.processes.terminate(&name, Some(&task_id)),
            Run::ShutDown(name) => self.processes.terminate(&name, None),
            Run::Destroy(name) => self.processes.destroy(&name),
            // There are no custom executors.
            Run::Tell(..) | Run::Retired => {}
        }
        self.news().into_iter().chain(found).collect()
    }

    /// Returns the events that the core has not seen yet.
    pub(super) fn news(&mut self) -> Vec<TaskEvent> {
        let (mut events, now) = (Vec::new(), self.processes.now());
        self.seen.retain(|name, seen| {
            let Some(history) = self.processes.history(name) else { return false };
            let has_ended = history.last() == Some(&ProcessEvent::Ended);
            let unseen = (1..).zip(history).filter(|(number, _)| number > seen);
            let words: Vec<Word> =
                unseen.map(|(number, event)| Word { number, said: said(event, now) }).collect();
            if let Some(last) = words.last() {
                *seen = last.number;
                events.push(TaskEvent::Heard(name.clone(), words));
            }
            !has_ended
        });
        events
    }
}

fn said(event: ProcessEvent, now: Timestamp) -> Said {
    match event {
        ProcessEvent::Accepted(task_ids) => Said::Accepted(task_ids),
        ProcessEvent::Task(task_id, state) => Said::Status(Box::new(status(task_id, state, now))),
        ProcessEvent::Ended => Said::Ended(0),
    }
}
