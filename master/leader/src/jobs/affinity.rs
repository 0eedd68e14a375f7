//! Ranks the targets of a moving reservation. The masters do not know a framework's constraints,
//! so they infer from its tasks which reservations belong together and which are replicas.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::types::id::{AgentId, CheckpointId};
use resources::types::role::Role;

use crate::state::command::moves::MoveRequest;
use crate::state::jobs::Phase;
use crate::state::{Agent, State, Task};

/// The agents that a reservation should join or avoid.
pub(super) struct Affinity<'a> {
    state: &'a State,
    role: &'a Role,
    /// The agents to join, best first: those to which its single volumes have moved, then those to
    /// which the source's drain has taken reservations that may belong to the same task.
    related: Vec<&'a CheckpointId>,
    /// The agents that run a task with the framework and name of one that used the reservation.
    with_replicas: BTreeSet<&'a AgentId>,
}

impl<'a> Affinity<'a> {
    /// Returns `None` unless a reservation moves. Visits the tasks of the role's frameworks.
    pub(super) fn of(state: &'a State, wanted: &'a MoveRequest) -> Option<Self> {
        let (stack, source) = (wanted.subject.stack()?, state.agent(&wanted.source)?);
        let role = &stack.last()?.role;
        let frameworks = || state.frameworks().filter(|it| it.info.roles.contains(role));
        let known =
            frameworks().flat_map(|it| it.tasks.values().chain(it.completed_tasks.values()));
        let tasks: Vec<&Task> =
            known.filter(|it| it.agent_id == source.id).map(Arc::as_ref).collect();
        let is_part = |stack: &Stack| !is_self_contained(source, &tasks, stack);

        let (mut related, follows) = (Vec::new(), is_part(stack));
        let drained = state.drain_of(source).map_or(&[][..], |job| &job.moves);
        let moves = state.moves().filter(|job| job.source == source.checkpoint_id);
        for job in moves.filter(|job| job.is_running() || job.phase == Phase::Finished) {
            let moved = job.request.subject.stack();
            let is_sibling = job.role == *role && (job.is_running() || drained.contains(&job.id));
            if moved.is_none() && job.volumes.iter().any(|it| it.reservations == *stack) {
                related.insert(0, &job.target);
            } else if follows && is_sibling && moved.is_some_and(is_part) {
                related.push(&job.target);
            }
        }

        let users = tasks.iter().filter(|it| uses(it, stack));
        let names: BTreeSet<_> = users.map(|it| (&it.framework_id, it.name.as_str())).collect();
        let live = frameworks().flat_map(|it| it.tasks.values()).filter(|it| !it.is_ended());
        let replicas = live.filter(|it| names.contains(&(&it.framework_id, it.name.as_str())));
        let with_replicas = replicas.map(|it| &it.agent_id).collect();
        Some(Self { state, role, related, with_replicas })
    }

    /// Returns two keys that sort better targets first: one for the agents to join, and one for the
    /// replicas and the number of the role's reservations.
    pub(super) fn rank(&self, agent: &Agent) -> (usize, (bool, usize)) {
        let position = self.related.iter().position(|it| **it == agent.checkpoint_id);
        let held = agent.movable_reservations().into_iter();
        let held = held.filter(|it| it.last().is_some_and(|top| top.role == *self.role));
        let incoming = self.state.running_moves().filter(|it| it.target == agent.checkpoint_id);
        let count = held.count() + incoming.filter(|it| it.role == *self.role).count();
        (position.unwrap_or(usize::MAX), (self.with_replicas.contains(&agent.id), count))
    }
}

fn uses(task: &Task, stack: &Stack) -> bool {
    task.resources.iter().any(|it| it.reservations == *stack)
}

/// Returns whether tasks have used a reservation, and their executors no other one. Some frameworks
/// label each resource differently, so a reservation counts as a part unless this is known.
fn is_self_contained(source: &Agent, tasks: &[&Task], stack: &Stack) -> bool {
    let is_own = |it: &Resource| it.reservations == *stack || !it.is_dynamically_reserved();
    let users = tasks.iter().filter(|it| uses(it, stack));
    let executors: BTreeSet<_> = users.map(|it| it.executor_name()).collect();
    let mut group = tasks.iter().filter(|it| executors.contains(&it.executor_name()));
    !executors.is_empty()
        && group.all(|task| {
            // The resources of an executor that has exited are no longer known.
            let executor = source.executors.get(&task.executor_name());
            task.resources.iter().all(is_own)
                && (task.executor_id.is_none()
                    || executor.is_some_and(|it| it.info.resources.iter().all(is_own)))
        })
}
