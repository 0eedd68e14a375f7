//! The task and agent lists of a streamed body. Elements are selected first and serialized later,
//! as the body is sent.

use std::sync::Arc;

use proto::convert::render::ShownTasks;
use resources::containers::trie::Trie;
use resources::types::id::TaskId;

use super::prefetch;
use super::read_context::{Picture, Reach, Source};
use super::streamed_body::{Document, Joined};
use super::v1_messages::tasks::shown;
use crate::state::{Agent, Framework, Task};

/// The maximum number of agents serialized together.
const PART_AGENTS: usize = 256;
/// The maximum number of tasks in a run.
const RUN_TASKS: usize = 256;
/// The cost of serializing an agent, in tasks.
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
    Whole(Trie<TaskId, Arc<Task>>),
    /// Individually selected tasks. Cloning each `Arc` costs a third as much as serializing the
    /// task.
    Picked(Vec<Arc<Task>>),
}

impl TaskList {
    fn pick<'a>(&mut self, tasks: impl Iterator<Item = &'a Arc<Task>>) {
        let mut rest = tasks.cloned().peekable();
        while rest.peek().is_some() {
            self.0.push(Run::Picked(rest.by_ref().take(RUN_TASKS).collect()));
        }
    }
}

impl Tasks {
    /// Returns the tasks of a framework that the caller may view.
    pub(crate) fn of(picture: &Picture<'_>, framework: &Framework) -> Self {
        let mut tasks = Self::default();
        let is_seen = |task: &&Arc<Task>| picture.sees_task(framework, task);
        // Skip filtering where possible: inspecting a task costs a fifth as much as serializing it.
        let are_alike = picture.viewer.sees_every_task() && framework.unreachable_tasks == 0;
        for part in framework.tasks.split(RUN_TASKS) {
            if !are_alike {
                let seen = part.values().filter(is_seen);
                let (there, away): (Vec<_>, Vec<_>) =
                    seen.partition(|task| Reach::of(task) == Reach::Reachable);
                if there.len() < part.len() {
                    tasks.reachable.pick(there.into_iter());
                    tasks.unreachable.pick(away.into_iter());
                    continue;
                }
            }
            tasks.reachable.0.push(Run::Whole(part));
        }
        tasks.completed.pick(framework.completed_tasks.values().filter(is_seen));
        tasks
    }

    /// Returns the tasks of all frameworks. Every task of a removed framework counts as completed.
    pub(crate) fn all(picture: &Picture<'_>) -> Self {
        let mut all = Self::default();
        for own in picture.frameworks().map(|framework| Self::of(picture, framework)) {
            all.reachable.0.extend(own.reachable.0);
            all.unreachable.0.extend(own.unreachable.0);
            all.completed.0.extend(own.completed.0);
        }
        for own in picture.completed_frameworks().map(|framework| Self::of(picture, framework)) {
            let lists = [own.reachable, own.unreachable, own.completed];
            all.completed.0.extend(lists.into_iter().flat_map(|list| list.0));
        }
        all
    }
}

impl Run {
    fn len(&self) -> usize {
        match self {
            Self::Whole(tasks) => tasks.len(),
            Self::Picked(tasks) => tasks.len(),
        }
    }

    fn tasks(&self) -> Vec<&Arc<Task>> {
        let mut all = Vec::with_capacity(self.len());
        match self {
            Self::Whole(tasks) => all.extend(tasks.values()),
            Self::Picked(tasks) => all.extend(tasks),
        }
        all
    }
}

impl Document {
    /// Appends content that needs a scan of the cluster. In a large cluster, scans run in parallel
    /// on blocking threads.
    pub(crate) fn gather(
        &mut self,
        source: &Arc<Source>,
        walk: impl FnOnce(&Arc<Source>) -> Self + Send + 'static,
    ) {
        let source = Arc::clone(source);
        let is_large = source.view.state.agents_len() > MANY_AGENTS;
        if is_large { self.later(move || walk(&source)) } else { self.append(walk(&source)) }
    }

    /// Appends tasks. `print` receives one run at a time and writes the separators within it.
    pub(crate) fn tasks(
        &mut self,
        list: TaskList,
        joined: Joined,
        print: impl Fn(ShownTasks<'_, '_>, &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        for (place, run) in list.0.into_iter().enumerate() {
            self.part(run.len(), move |out| {
                joined.before(place, out);
                print(&mut prefetch::tasks(run.tasks()).map(|task| shown(task)), out);
            });
        }
    }

    /// Appends the given agents.
    pub(crate) fn agents<'a>(
        &mut self,
        (source, agents): (&Arc<Source>, impl Iterator<Item = &'a Arc<Agent>>),
        joined: Joined,
        print: impl for<'p> Fn(&Picture<'p>, &'p Agent, &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        let all: Vec<_> = agents.cloned().collect();
        let mut rest = all.into_iter();
        for begin in (0..rest.len()).step_by(PART_AGENTS) {
            let some: Vec<_> = rest.by_ref().take(PART_AGENTS).collect();
            let source = Arc::clone(source);
            self.part(AGENT_WEIGHT * some.len(), move |out| {
                let picture = source.picture();
                for (place, agent) in (begin..).zip(prefetch::agents(&some)) {
                    joined.before(place, out);
                    print(&picture, agent, out);
                }
            });
        }
    }
}
