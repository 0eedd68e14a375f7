//! The task and agent lists of a streamed body. Elements are selected first and serialized later,
//! as the body is sent.

use std::sync::Arc;

use proto::convert::render::RenderedTasks;
use resources::containers::trie::Trie;
use resources::types::id::TaskId;

use super::read_context::{OwnedReadContext, Reachability, ReadContext};
use super::streamed_body::{CHUNK_ELEMENTS, Separator, StreamedBody};
use super::v1_messages::tasks::view;
use crate::state::{Agent, Framework, Task};

/// The maximum number of tasks in a run.
const TASKS_PER_RUN: usize = 256;
/// The cost of serializing an agent with few resources, in tasks.
const AGENT_WEIGHT: usize = 4;
/// Above this many agents, a separate thread costs less than scanning them inline.
const MANY_AGENTS: usize = 500;

/// Tasks grouped by the response list they belong to.
#[derive(Default)]
pub(crate) struct Tasks {
    pub(crate) reachable: TaskList,
    pub(crate) unreachable: TaskList,
    pub(crate) completed: TaskList,
}

/// An ordered list of tasks.
#[derive(Default)]
pub(crate) struct TaskList(Vec<Run>);

/// One or more consecutive tasks.
enum Run {
    /// An unfiltered subtree of a framework's tasks.
    Subtree(Trie<TaskId, Arc<Task>>),
    /// Individually selected tasks. Cloning each `Arc` costs a third as much as serializing the
    /// task.
    Selected(Vec<Arc<Task>>),
}

impl TaskList {
    fn push_selected<'a>(&mut self, tasks: impl Iterator<Item = &'a Arc<Task>>) {
        let mut rest = tasks.cloned().peekable();
        while rest.peek().is_some() {
            self.0.push(Run::Selected(rest.by_ref().take(TASKS_PER_RUN).collect()));
        }
    }
}

impl Tasks {
    /// Returns the tasks of a framework that the caller may view.
    pub(crate) fn of(context: &ReadContext<'_>, framework: &Framework) -> Self {
        let mut tasks = Self::default();
        let is_visible = |task: &&Arc<Task>| context.can_view_task(framework, task);
        // Skip filtering where possible: inspecting a task costs a fifth as much as serializing it.
        let needs_no_filter =
            context.viewer.can_view_all_tasks() && framework.unreachable_tasks == 0;
        for part in framework.tasks.split(TASKS_PER_RUN) {
            if !needs_no_filter {
                let visible = part.values().filter(is_visible);
                let (reachable, unreachable): (Vec<_>, Vec<_>) =
                    visible.partition(|task| Reachability::of(task) == Reachability::Reachable);
                if reachable.len() < part.len() {
                    tasks.reachable.push_selected(reachable.into_iter());
                    tasks.unreachable.push_selected(unreachable.into_iter());
                    continue;
                }
            }
            tasks.reachable.0.push(Run::Subtree(part));
        }
        tasks.completed.push_selected(framework.completed_tasks.values().filter(is_visible));
        tasks
    }

    /// Returns the tasks of all frameworks. Every task of a removed framework counts as completed.
    pub(crate) fn all(context: &ReadContext<'_>) -> Self {
        let mut all = Self::default();
        for tasks in context.frameworks().map(|framework| Self::of(context, framework)) {
            all.reachable.0.extend(tasks.reachable.0);
            all.unreachable.0.extend(tasks.unreachable.0);
            all.completed.0.extend(tasks.completed.0);
        }
        for tasks in context.completed_frameworks().map(|framework| Self::of(context, framework)) {
            let lists = [tasks.reachable, tasks.unreachable, tasks.completed];
            all.completed.0.extend(lists.into_iter().flat_map(|list| list.0));
        }
        all
    }
}

impl Run {
    fn len(&self) -> usize {
        match self {
            Self::Subtree(tasks) => tasks.len(),
            Self::Selected(tasks) => tasks.len(),
        }
    }

    fn tasks(&self) -> Vec<&Arc<Task>> {
        let mut all = Vec::with_capacity(self.len());
        match self {
            Self::Subtree(tasks) => all.extend(tasks.values()),
            Self::Selected(tasks) => all.extend(tasks),
        }
        all
    }
}

impl StreamedBody {
    /// Appends content that needs a scan of the cluster. In a large cluster, scans run in parallel
    /// on blocking threads.
    pub(crate) fn append_scan(
        &mut self,
        source: &Arc<OwnedReadContext>,
        scan: impl FnOnce(&Arc<OwnedReadContext>) -> Self + Send + 'static,
    ) {
        let source = Arc::clone(source);
        let is_large = source.view.state.agents_len() > MANY_AGENTS;
        if is_large { self.defer(move || scan(&source)) } else { self.append(scan(&source)) }
    }

    /// Appends tasks. `write` receives one run at a time and writes the separators within it.
    pub(crate) fn tasks(
        &mut self,
        list: TaskList,
        separator: Separator,
        write: impl Fn(RenderedTasks<'_, '_>, &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        for (index, run) in list.0.into_iter().enumerate() {
            self.part(run.len(), move |out| {
                separator.write_before(index, out);
                write(&mut run.tasks().into_iter().map(|task| view(task)), out);
            });
        }
    }

    /// Appends the given agents.
    pub(crate) fn agents<'a>(
        &mut self,
        source: &Arc<OwnedReadContext>,
        agents: impl Iterator<Item = &'a Arc<Agent>>,
        separator: Separator,
        write: impl for<'p> Fn(&ReadContext<'p>, &'p Agent, &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        let (mut rest, mut count) = (agents.peekable(), 0);
        while rest.peek().is_some() {
            let (begin, mut chunk, mut weight) = (count, Vec::new(), 0);
            while let Some(agent) = rest.next_if(|_| weight < CHUNK_ELEMENTS) {
                weight += AGENT_WEIGHT.max(agent.total.entry_count());
                chunk.push(Arc::clone(agent));
            }
            count += chunk.len();
            let source = Arc::clone(source);
            self.part(weight, move |out| {
                let context = source.context();
                for (index, agent) in (begin..).zip(&chunk) {
                    separator.write_before(index, out);
                    write(&context, agent, out);
                }
            });
        }
    }
}
