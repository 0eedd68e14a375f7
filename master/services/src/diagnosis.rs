//! Finds the reason to show for each instance. Some take a scan of the cluster, so only reads
//! look for them.

use std::collections::{BTreeMap, BTreeSet};

use master_leader::state::operations::{OperationState, name};
use master_leader::state::services::Intent;
use master_leader::state::services::cycle::StartReason;
use master_leader::state::services::holdings::owner;
use resources::task::sidecars::SidecarFault;
use resources::task::{StatusSource, TaskState};

use super::decision::{Decision, Instance, Want};
use super::instance::{Context, Phase};
use super::memory::Memory;
use super::reason::{AgentFault, Reason};

/// Returns the most useful reason of each instance.
pub(super) fn diagnose(
    context: &Context<'_>,
    memory: &Memory,
    instances: &[Instance<'_>],
) -> Vec<Option<Reason>> {
    let has_stuck = instances.iter().any(|it| it.history.is_stuck());
    let failed = if has_stuck { failed_operations(context) } else { BTreeMap::new() };
    let reasons = instances.iter().map(|it| {
        // A routine wait says less than the error or the job behind it.
        let (specific, routine) = match &it.decision {
            Decision::Wait(reason @ (Reason::Offer | Reason::Backoff | Reason::Transition)) => {
                (None, Some(reason.clone()))
            }
            Decision::Wait(reason) => (Some(reason.clone()), None),
            Decision::Start => (None, Some(Reason::Offer)),
            Decision::Run | Decision::Stop(_) => (None, None),
        };
        let failure = failed.get(&it.index()).or(it.history.dropped.as_ref());
        let failure = failure.filter(|_| it.history.is_stuck());
        (displacement(context, it).or(specific))
            .or_else(|| context.impediment(it, memory))
            .or_else(|| context.member_reason(it, instances.iter().map(|it| &it.facts)))
            .or_else(|| context.old_size_reason(it))
            .or_else(|| it.history.error.as_ref().or(failure).cloned().map(Reason::Refused))
            .or(routine)
            .or_else(|| task_reason(context, it))
            .or_else(|| context.min_ready_left(it).map(Reason::MinReady))
    });
    reasons.collect()
}

/// Returns the instances that are unavailable only because a requested restart is under way.
pub(super) fn restarting(context: &Context<'_>, instances: &[Instance<'_>]) -> BTreeSet<u32> {
    let candidates = instances.iter().filter(|it| {
        !it.is_healthy
            && matches!(it.record.intent, Intent::Run | Intent::RunInTurn)
            && (it.history.failures == 0 || it.phase == Phase::Stopping)
            && it.history.error.is_none()
            && !it.history.is_stuck()
            && (it.sidecar_fault() != Some(SidecarFault::Failing) || it.phase == Phase::Stopping)
            && it.agent.is_some_and(|agent| context.obstacle(agent).is_none())
            && !it.is_locked()
    });
    let completed =
        context.framework().into_iter().flat_map(|it| it.completed_tasks.values().rev());
    let mut ends = completed.filter_map(|task| {
        Some((context.service.parse_task_id(&task.task_id)?.0, task.kill.is_some()))
    });
    let mut was_killed = BTreeMap::new();
    let found = candidates.filter(|it| {
        let is_starting = match (it.task, it.ended) {
            (Some(task), _) | (None, Some(task)) if it.phase == Phase::Stopping => {
                return task.kill.is_some();
            }
            (Some(task), _) => it.history.is_starting(task, it.record.definition, context.now),
            (None, _) => it.want() == Want::Start && it.is_complete(),
        };
        // The history is read backwards, and only as far as this instance's last task.
        while !was_killed.contains_key(&it.index())
            && let Some((index, is_kill)) = ends.next()
        {
            was_killed.entry(index).or_insert(is_kill);
        }
        is_starting
            && it.record.start == StartReason::Restart
            && was_killed.get(&it.index()) == Some(&true)
    });
    found.map(|it| it.index()).collect()
}

/// Explains the wait for an agent whose host runs another work directory. Scans all agents.
fn displacement(context: &Context<'_>, instance: &Instance<'_>) -> Option<Reason> {
    let waits = instance.phase == Phase::Waiting
        && !instance.awaits_leave()
        && !instance.is_locked()
        && !instance.is_stopped();
    let own = instance.agent.filter(|it| waits && !(context.is_connected)(&it.id))?;
    let new =
        context.state.agents().find(|it| it.displaces(own) && (context.is_connected)(&it.id))?;
    Some(Reason::Displaced(own.id.clone(), new.id.clone()))
}

/// Describes the latest failed operation of each instance. Scans all retained operations.
fn failed_operations(context: &Context<'_>) -> BTreeMap<u32, String> {
    let failed = context.state.operations().filter(|it| it.state == OperationState::Failed);
    let mut failed: Vec<_> = failed.collect();
    failed.sort_by_key(|record| record.settled_at);
    let described = failed.into_iter().filter_map(|record| {
        let resources = record.operation.converted();
        let own =
            resources.iter().find_map(owner).filter(|it| it.service == context.service.name());
        let (kind, message) = (name(&record.operation), record.message.as_ref()?);
        Some((own?.index, format!("{kind} failed on agent {}: {message}", record.agent_id)))
    });
    described.collect()
}

/// Returns what is notable about a live task that waits for nothing.
fn task_reason(context: &Context<'_>, instance: &Instance<'_>) -> Option<Reason> {
    let task = instance.task?;
    let status = task.status()?;
    // The message of a starting task names its init step. That of a running task has its check's
    // last result and the agent's warnings.
    let message = status.message.filter(|it| !it.is_empty()).map(str::to_owned);
    if status.state == TaskState::Starting {
        message.map(Reason::Reported)
    } else if instance.phase != Phase::Running {
        None
    } else if !instance.is_healthy && instance.record.definition.has_check() {
        let is_unready = status.passes_check() == Some(false);
        Some(if is_unready { Reason::Unready(message) } else { Reason::Unhealthy(message) })
    } else if instance.sidecar_fault() == Some(SidecarFault::Failing) {
        message.map(Reason::SidecarFailing)
    } else if context.restart_obstacle(instance) == Some(AgentFault::Deactivated) {
        Some(Reason::CannotRestart(task.agent_id.clone()))
    } else {
        message.filter(|_| status.source != StatusSource::Master).map(Reason::Reported)
    }
}
