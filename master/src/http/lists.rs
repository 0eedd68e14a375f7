//! The long lists of a document, tasks and agents: who stands in them is gathered first, and they
//! are printed when their turn comes. Must not know in which form. Next: `dump.rs`.

use std::sync::Arc;

use proto::convert::shown::ShownTask;
use resources::id::{AgentId, TaskId};
use resources::trie::Trie;

use super::answers::tasks::shown;
use super::document::{Document, Joined};
use super::picture::{Picture, Reach, Source};
use crate::state::{Agent, Framework, Task};

/// Most elements of a part: a processor keeps so many at hand.
const PART_ELEMENTS: usize = 64;
/// An agent is about as much work as so many tasks.
const AGENT_WEIGHT: usize = 4;
/// Agents from which on a thread costs less than a walk over them.
const MANY_AGENTS: usize = 500;

/// Tasks by the list that they stand in.
#[derive(Default)]
pub(super) struct Tasks {
    pub(super) reachable: TaskList,
    pub(super) unreachable: TaskList,
    pub(super) completed: TaskList,
}

/// Tasks in their order.
#[derive(Default)]
pub(super) struct TaskList(Vec<Run>);

/// Some tasks that are printed together.
enum Run {
    /// Neighbours among those of a framework. To hold each one costs a third of printing it.
    Known {
        tasks: Trie<TaskId, Arc<Task>>,
        first: TaskId,
        count: usize,
    },
    Completed(Vec<Arc<Task>>),
}

impl Tasks {
    /// Those of a framework that the reader may see.
    pub(super) fn of(picture: &Picture<'_>, framework: &Framework) -> Self {
        let mut tasks = Self::default();
        let sees_all = picture.viewer.sees_every_task();
        let is_seen = |task: &Task| sees_all || picture.sees_task(framework, task);
        // To look at each task takes a fifth of the time to print it.
        let are_alike = sees_all && framework.unreachable_tasks == 0;
        let list_of = |task: &Task| match are_alike {
            true => Some(Reach::Reachable),
            false => is_seen(task).then(|| Reach::of(task)),
        };
        let mut rest = framework.tasks.values().peekable();
        while rest.peek().is_some() {
            let some: Vec<_> = rest.by_ref().take(PART_ELEMENTS).collect();
            let some: Vec<_> = some.into_iter().map(|task| (list_of(task), task)).collect();
            for run in some.chunk_by(|one, next| one.0 == next.0) {
                let (list, first) = match run[0] {
                    (Some(Reach::Reachable), first) => (&mut tasks.reachable, first),
                    (Some(Reach::Unreachable), first) => (&mut tasks.unreachable, first),
                    (None, _) => continue,
                };
                let (tasks, first) = (framework.tasks.clone(), first.task_id.clone());
                list.0.push(Run::Known { tasks, first, count: run.len() });
            }
        }
        let ended: Vec<_> = framework.completed_tasks.values().filter(|it| is_seen(it)).collect();
        let held = |some: &[&Arc<Task>]| Run::Completed(some.iter().copied().cloned().collect());
        tasks.completed.0.extend(ended.chunks(PART_ELEMENTS).map(held));
        tasks
    }

    /// Those of all frameworks. Every task of one that was removed counts as completed.
    pub(super) fn all(picture: &Picture<'_>) -> Self {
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
            Self::Known { count, .. } => *count,
            Self::Completed(tasks) => tasks.len(),
        }
    }

    fn tasks(&self) -> Vec<&Arc<Task>> {
        match self {
            Self::Known { tasks, first, count } => {
                tasks.values_from(first).expect("it was found there").take(*count).collect()
            }
            Self::Completed(tasks) => tasks.iter().collect(),
        }
    }
}

impl Document {
    /// Adds what takes a walk over the cluster. Those over a large one are made side by side, on
    /// threads that serve no connection.
    pub(super) fn gather(
        &mut self,
        source: &Arc<Source>,
        walk: impl FnOnce(&Arc<Source>) -> Self + Send + 'static,
    ) {
        let source = Arc::clone(source);
        let is_large = source.view.state.agents().nth(MANY_AGENTS).is_some();
        if is_large { self.later(move || walk(&source)) } else { self.append(walk(&source)) }
    }

    /// Adds tasks. `print` gets some at a time, and joins those itself.
    pub(super) fn tasks(
        &mut self,
        list: TaskList,
        joined: Joined,
        print: impl Fn(&[ShownTask<'_>], &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        for (place, run) in list.0.into_iter().enumerate() {
            self.part(run.len(), move |out| {
                joined.before(place, out);
                print(&run.tasks().into_iter().map(|task| shown(task)).collect::<Vec<_>>(), out);
            });
        }
    }

    /// Adds these agents of the source.
    pub(super) fn agents<'a>(
        &mut self,
        (source, agents): (&Arc<Source>, impl Iterator<Item = &'a Agent>),
        joined: Joined,
        print: impl for<'p> Fn(&Picture<'p>, &'p Agent, &mut Vec<u8>) + Copy + Send + 'static,
    ) {
        let mut rest = agents.map(|agent| agent.id.clone()).enumerate().peekable();
        while rest.peek().is_some() {
            let some: Vec<(usize, AgentId)> = rest.by_ref().take(PART_ELEMENTS).collect();
            let source = Arc::clone(source);
            self.part(AGENT_WEIGHT * some.len(), move |out| {
                let picture = source.picture();
                for (place, id) in &some {
                    joined.before(*place, out);
                    print(&picture, picture.view.state.agent(id).expect("it was found there"), out);
                }
            });
        }
    }
}
