//! The inputs of a read: a snapshot of the state, the outstanding offers and the caller's
//! permissions.

use resources::types::id::Principal;

use super::offers::Offers;
use super::unversioned::stored_info;
use super::usage::{RunningExecutor, Usage};
use crate::auth::{Authorizer, Viewer};
use crate::leader::View;
use crate::state::agents::Agent;
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::Task;

/// The owned form of a `ReadContext`, kept alive while a response is streamed.
pub(crate) struct OwnedReadContext {
    pub(crate) view: View,
    pub(crate) offers: Offers,
    pub(crate) authorizer: Authorizer,
    pub(crate) principal: Option<Principal>,
}

impl OwnedReadContext {
    /// Borrows the context for rendering.
    pub(crate) fn context(&self) -> ReadContext<'_> {
        let viewer = Viewer::new(&self.authorizer, self.principal.as_ref());
        ReadContext { view: &self.view, offers: &self.offers, viewer }
    }
}

/// Everything needed to render a response.
#[derive(Clone, Copy)]
pub(crate) struct ReadContext<'a> {
    pub(crate) view: &'a View,
    pub(crate) offers: &'a Offers,
    pub(crate) viewer: Viewer<'a>,
}

impl<'a> ReadContext<'a> {
    /// Returns whether an agent is connected and activated.
    pub(crate) fn is_active(&self, agent: &Agent) -> bool {
        self.view.is_connected(&agent.id) && agent.activation.is_active()
    }

    /// Returns the registered frameworks that the caller may view.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = &'a Framework> + use<'a> {
        let viewer = self.viewer;
        self.view
            .state
            .frameworks()
            .filter(move |framework| viewer.can_view_framework(&framework.info))
    }

    /// Returns the recently removed frameworks that the caller may view.
    pub(crate) fn completed_frameworks(&self) -> impl Iterator<Item = &'a Framework> + use<'a> {
        let viewer = self.viewer;
        let completed = self.view.state.completed_frameworks();
        completed.filter(move |framework| viewer.can_view_framework(&framework.info))
    }

    /// Returns a framework's current tasks with this reachability that the caller may view.
    pub(crate) fn tasks(
        &self,
        framework: &'a Framework,
        reachability: Reachability,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let context = *self;
        let tasks = framework.tasks.values().map(AsRef::as_ref);
        tasks
            .filter(move |task: &&Task| Reachability::of(task) == reachability)
            .filter(move |task| context.can_view_task(framework, task))
    }

    /// Returns a framework's visible current tasks, reachable ones first.
    pub(crate) fn known_tasks(
        &self,
        framework: &'a Framework,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let (reachable, unreachable) = (Reachability::Reachable, Reachability::Unreachable);
        self.tasks(framework, reachable).chain(self.tasks(framework, unreachable))
    }

    /// Returns a framework's visible terminal and acknowledged tasks, newest last.
    pub(crate) fn completed_tasks(
        &self,
        framework: &'a Framework,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let context = *self;
        let tasks = framework.completed_tasks.values().map(AsRef::as_ref);
        tasks.filter(move |task: &&Task| context.can_view_task(framework, task))
    }

    /// Returns a framework's executors that the caller may view.
    pub(crate) fn executors<'u>(
        &self,
        framework: &'u Framework,
        usage: &'u Usage<'a>,
    ) -> impl Iterator<Item = &'u RunningExecutor<'a>> + use<'u, 'a> {
        let viewer = self.viewer;
        usage.executors(&framework.id).iter().filter(move |running| {
            viewer.can_view_all_executors() || {
                let user = stored_info::executor(running.executor)
                    .command
                    .and_then(|command| command.user);
                viewer.can_view_executor(&framework.info, user.as_deref())
            }
        })
    }

    /// Returns whether the caller may view a task.
    pub(crate) fn can_view_task(&self, framework: &Framework, task: &Task) -> bool {
        self.viewer.can_view_all_tasks()
            || self.viewer.can_view_task(&framework.info, stored_info::task(task).user())
    }
}

/// Whether a task's agent is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reachability {
    Reachable,
    Unreachable,
}

impl Reachability {
    /// Returns a task's reachability.
    pub(crate) fn of(task: &Task) -> Self {
        if task.is_unreachable() { Self::Unreachable } else { Self::Reachable }
    }
}
