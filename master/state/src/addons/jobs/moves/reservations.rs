//! The move of a labelled reservation. A framework needs all of it in one offer, so both copies are
//! withheld whole from the start of the move until its end.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::task::kill_policy::is_default_executor;

use crate::State;
use crate::addons::services::holdings::owner;
use crate::agents::Agent;
use crate::command::moves::MoveSubject;
use crate::frameworks::tasks::{Hold, Process, Stopping, Task, TaskName};
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::volume_name;

/// Returns whether a resource is in a reservation that can move whole. One without labels is a
/// pool, and could not be told from the target's.
pub(super) fn is_movable(resource: &Resource) -> bool {
    resource.is_dynamically_reserved()
        && resource.reservations.last().is_some_and(|top| !top.labels.is_empty())
        && owner(resource).is_none()
}

impl Agent {
    /// Returns the resources of a reservation, without its refinements and inactive copies.
    pub(super) fn parts_of(&self, stack: &Stack) -> Vec<Resource> {
        let own = self.resources_under(stack).filter(|it| it.reservations == *stack);
        let mut own: Resources = own.collect();
        // The amounts of an inactive copy merge with those that the agent had before.
        for lock in self.ownership.locks.values().filter(|lock| lock.is_inactive()) {
            lock.resources().for_each(|it| own.subtract(it));
        }
        // The order of the index differs between masters.
        let mut parts = Vec::from_iter(own.iter().cloned());
        parts.sort();
        parts
    }

    /// Returns the reservations that can move whole and have more than trash. Visits all resources.
    #[must_use]
    pub fn movable_reservations(&self) -> BTreeSet<&Stack> {
        let movable = self.total.iter().filter(|it| is_movable(it));
        let mut stacks: BTreeSet<_> = movable.map(|it| &it.reservations).collect();
        stacks.retain(|stack| self.parts_of(stack).iter().any(|it| !self.is_trashed(it)));
        stacks
    }

    /// Returns the other resources of a volume's reservation, if that can move whole.
    #[must_use]
    pub fn reserved_with(&self, volume: &Resource) -> Vec<Resource> {
        if !is_movable(volume) {
            return Vec::new();
        }
        let mut rest = self.parts_of(&volume.reservations);
        rest.retain(|it| volume_name(it) != volume_name(volume));
        rest
    }

    /// Returns the executors that hold a part of a moving reservation, themselves or for a task
    /// that has ended. The volumes of a task group belong to its executor.
    pub(super) fn executors_on(&self, subject: &MoveSubject, lock: &Lock) -> Vec<ExecutorName> {
        let executors = self.executors.values().filter(|_| subject.stack().is_some());
        let users = executors.filter(|executor| {
            let entry = self.stopping.get(&Process::Executor(executor.name()));
            let holds = entry.into_iter().flat_map(|it| &it.holds);
            let retained = holds.flat_map(|hold| hold.resources.iter());
            executor.info.resources.iter().chain(retained).any(|it| lock.covers(it))
        });
        users.map(|executor| executor.name()).collect()
    }
}

impl State {
    /// Returns a live task whose executor has a part of a reservation.
    pub(super) fn task_of_executor_on(
        &self,
        agent: &Agent,
        subject: &MoveSubject,
    ) -> Option<TaskName> {
        let is_part = |it: &Resource| Some(&it.reservations) == subject.stack();
        let tasks = agent.tasks.keys().filter_map(|it| self.task(&it.framework_id, &it.task_id));
        let found = tasks.filter(|task| !task.is_ended()).find(|task| {
            let executor = agent.executors.get(&task.executor_name());
            executor.is_some_and(|it| it.info.resources.iter().any(is_part))
        });
        found.map(Task::full_name)
    }

    /// Returns the entry that shuts down a custom executor once it has no task. It need not exit by
    /// itself, and the move would wait for ever.
    pub(super) fn idle_executor(
        &self,
        agent: &Agent,
        name: &ExecutorName,
    ) -> Option<(Process, Stopping)> {
        let (executor, process) = (agent.executors.get(name)?, Process::Executor(name.clone()));
        let mut tasks =
            agent.tasks.keys().filter_map(|it| self.task(&it.framework_id, &it.task_id));
        if is_default_executor(&executor.info.wire)
            || agent.stopping.contains_key(&process)
            || tasks.any(|task| !task.is_ended() && task.executor_name() == *name)
        {
            return None;
        }
        // Its record still counts its resources. An entry without a hold is an unknown process.
        let (launch, role) = (executor.launch, executor.role.clone());
        let resources = Vec::new().into();
        let holds = vec![Hold { task_id: None, launch, role, resources, has_ended: false }];
        Some((process, Stopping { launch, requested_at: Some(self.clock), holds }))
    }
}
