//! The inputs of a read: a snapshot of the state, the outstanding offers and the caller's
//! permissions.

use resources::types::id::Principal;

use super::offers::Offers;
use super::unversioned::stored_info;
use super::usage::{Running, Usage};
use crate::auth::{Authorizer, Viewer};
use crate::leader::View;
use crate::state::agents::Agent;
use crate::state::frameworks::Framework;
use crate::state::frameworks::tasks::Task;

/// The owned form of a `ReadContext`, kept alive while a response is streamed.
pub(crate) struct Source {
    pub(crate) view: View,
    pub(crate) offers: Offers,
    pub(crate) authorizer: Authorizer,
    pub(crate) principal: Option<Principal>,
}

impl Source {
    /// Borrows the context for rendering.
    pub(crate) fn picture(&self) -> Picture<'_> {
        let viewer = Viewer::new(&self.authorizer, self.principal.as_ref());
        Picture { view: &self.view, offers: &self.offers, viewer }
    }
}

/// Everything needed to render a response.
#[derive(Clone, Copy)]
pub(crate) struct Picture<'a> {
    pub(crate) view: &'a View,
    pub(crate) offers: &'a Offers,
    pub(crate) viewer: Viewer<'a>,
}

impl<'a> Picture<'a> {
    /// Returns whether an agent is connected and activated.
    pub(crate) fn is_active(&self, agent: &Agent) -> bool {
        self.view.is_connected(&agent.id) && agent.activation.is_active()
    }

    /// Returns the registered frameworks that the caller may view.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = &'a Framework> + use<'a> {
        let viewer = self.viewer;
        self.view.state.frameworks().filter(move |framework| viewer.sees_framework(&framework.info))
    }

    /// Returns the recently removed frameworks that the caller may view.
    pub(crate) fn completed_frameworks(&self) -> impl Iterator<Item = &'a Framework> + use<'a> {
        let viewer = self.viewer;
        let completed = self.view.state.completed_frameworks();
        completed.filter(move |framework| viewer.sees_framework(&framework.info))
    }

    /// Returns a framework's current tasks with this reachability that the caller may view.
    pub(crate) fn tasks(
        &self,
        framework: &'a Framework,
        reach: Reach,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let picture = *self;
        let tasks = framework.tasks.values().map(AsRef::as_ref);
        tasks
            .filter(move |task: &&Task| Reach::of(task) == reach)
            .filter(move |task| picture.sees_task(framework, task))
    }

    /// Returns a framework's visible current tasks, reachable ones first.
    pub(crate) fn known_tasks(
        &self,
        framework: &'a Framework,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let (there, away) = (Reach::Reachable, Reach::Unreachable);
        self.tasks(framework, there).chain(self.tasks(framework, away))
    }

    /// Returns a framework's visible terminal and acknowledged tasks, newest last.
    pub(crate) fn completed_tasks(
        &self,
        framework: &'a Framework,
    ) -> impl Iterator<Item = &'a Task> + use<'a> {
        let picture = *self;
        let tasks = framework.completed_tasks.values().map(AsRef::as_ref);
        tasks.filter(move |task: &&Task| picture.sees_task(framework, task))
    }

    /// Returns a framework's executors that the caller may view.
    pub(crate) fn executors<'u>(
        &self,
        framework: &'u Framework,
        usage: &'u Usage<'a>,
    ) -> impl Iterator<Item = &'u Running<'a>> + use<'u, 'a> {
        let viewer = self.viewer;
        usage.executors(&framework.id).iter().filter(move |running| {
            viewer.sees_every_executor() || {
                let user =
                    stored_info::executor(running.executor).command.and_then(|given| given.user);
                viewer.sees_executor(&framework.info, user.as_deref())
            }
        })
    }

    /// Returns whether the caller may view a task.
    pub(crate) fn sees_task(&self, framework: &Framework, task: &Task) -> bool {
        self.viewer.sees_every_task()
            || self.viewer.sees_task(&framework.info, stored_info::task(task).user())
    }
}

/// Whether a task's agent is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Reachable,
    Unreachable,
}

impl Reach {
    /// Returns a task's reachability.
    pub(crate) fn of(task: &Task) -> Self {
        if task.is_unreachable() { Self::Unreachable } else { Self::Reachable }
    }
}
