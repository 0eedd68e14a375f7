//! Finds the reason for which a drain has not finished, and who may read it.

use edge::auth::Viewer;
use master_leader::jobs::targets::Planner;
use master_leader::leader::types::view::View;
use master_leader::state::command::moves::{DrainRequest, MoveRequest};
use master_leader::state::command::service::Disruption;
use master_leader::state::jobs::drains::{DrainJob, DrainPhase, DrainStep};
use master_leader::state::{Activation, Agent, Framework, State};
use resources::resource::Resource;
use resources::types::id::TaskId;
use resources::types::role::Role;
use resources::types::truncate;

use super::obstacles::{WaitCause, budget_obstacle, of_move};

/// Returns the roles of the services and reservations that a drain concerns, with repeats.
pub fn roles<'a>(
    state: &'a State,
    agent: &'a Agent,
    drain: &DrainRequest,
) -> impl Iterator<Item = &'a Role> {
    let stacks = drain.moves_reservations().then(|| agent.movable_reservations());
    let others = stacks.into_iter().flatten().filter_map(|stack| Some(&stack.last()?.role));
    let of_services = agent.total.iter().filter(|it| state.user_of(it).is_some());
    of_services.filter_map(Resource::reservation_role).chain(others)
}

/// Returns whether a caller may view all roles and frameworks that the reason of a drain can name.
pub fn is_visible(view: &View, viewer: &Viewer<'_>, agent: &Agent, job: &DrainJob) -> bool {
    let moved = job.moves.last().and_then(|id| view.state.find_move(*id)).map(|it| &it.role);
    roles(&view.state, agent, &job.request)
        .chain(moved)
        .all(|role| viewer.can_view_role(role.as_str()))
        && awaited(&view.state, agent).is_none_or(|(it, _)| viewer.can_view_framework(&it.info))
}

/// The reason that a drain has not finished. It has a cause only while the drain is blocked.
pub type Delay = (Option<WaitCause>, String);

/// Returns why a drain has not finished.
pub fn delay(view: &View, agent: &Agent, job: &DrainJob) -> Option<Delay> {
    match &job.phase {
        DrainPhase::Moving => delay_of_moves(view, agent, job),
        DrainPhase::Stopping => {
            matches!(agent.activation, Activation::Draining(_)).then(|| delay_of_stops(view, agent))
        }
        DrainPhase::Cancelled => None,
        DrainPhase::Failed(reason) => Some((None, reason.to_string())),
    }
}

fn delay_of_moves(view: &View, agent: &Agent, job: &DrainJob) -> Option<Delay> {
    match view.state.drain_step(agent, job) {
        DrainStep::AwaitMove(running) => {
            let (cause, reason) = of_move(view, running).unzip();
            let reason = reason.unwrap_or_else(|| running.phase.name().to_lowercase());
            Some((cause, format!("move {} of {} is {reason}", running.id, running.request.subject)))
        }
        DrainStep::AwaitHealth(last) => {
            let MoveRequest { subject, target, .. } = &last.request;
            let cause = Some(WaitCause::Unhealthy { instance: subject.name().to_owned() });
            Some((cause, format!("{subject} has moved to {target}, and is not healthy there yet")))
        }
        DrainStep::Move(subjects) => {
            let planner = Planner {
                state: &view.state,
                scheme: &|id| view.transfer_scheme(id),
                features: &|id| view.features(id),
                disks: &|agent| view.disks(agent),
            };
            Some((Some(WaitCause::NoTarget), planner.next_move(agent, job, subjects).err()?))
        }
        DrainStep::Enter(_) => None,
    }
}

fn delay_of_stops(view: &View, agent: &Agent) -> Delay {
    if !view.is_connected(&agent.id) {
        let cause = WaitCause::AgentAway { agent_id: agent.id.to_string() };
        return (Some(cause), "waiting for the agent to connect".to_owned());
    }
    for instance @ (service, index) in view.state.spared_instances(agent) {
        if let Some((cause, reason)) = budget_obstacle(view, instance, Disruption::Drain) {
            let name = service.definition.instance_name(index);
            return (Some(cause), format!("instance {name} is {reason}"));
        }
    }
    if let Some((framework, task)) = awaited(&view.state, agent) {
        let (id, name) = (&framework.id, truncate::text(&framework.info.name));
        let is_down = !framework.is_subscribed();
        let reason = format!(
            "waiting for framework {id} '{name}'{} to acknowledge the end of task {}",
            if is_down { ", which is down," } else { "" },
            truncate::text(task.as_str())
        );
        return (is_down.then_some(WaitCause::FrameworkDown), reason);
    }
    let (tasks, operations) = (agent.tasks.len(), agent.pending.len());
    (None, format!("{tasks} tasks and {operations} operations are left"))
}

/// Returns a framework that has not acknowledged the end of a task on a draining agent, and that
/// task. It prefers a framework that is down.
fn awaited<'a>(state: &'a State, agent: &'a Agent) -> Option<(&'a Framework, &'a TaskId)> {
    matches!(agent.activation, Activation::Draining(_)).then_some(())?;
    let others = agent.tasks.keys().filter(|it| state.service_of(&it.framework_id).is_none());
    let ended = others.filter_map(|it| {
        let framework = state.framework(&it.framework_id)?;
        framework.tasks.get(&it.task_id)?.is_ended().then_some((framework, &it.task_id))
    });
    ended.min_by_key(|(framework, _)| framework.is_subscribed())
}
