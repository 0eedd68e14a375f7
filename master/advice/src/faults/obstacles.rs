//! Finds the reason for which a move or a backup job makes no progress.

use agent_protocol::backup::WorkStatus;
use agent_protocol::transfer::{TransferReport, TransferStatus};
use master_leader::leader::types::view::{Leadership, View};
use master_leader::state::command::service::Disruption;
use master_leader::state::jobs::backups::{Job, JobPhase};
use master_leader::state::jobs::{Move, Phase};
use master_leader::state::services::Service;
use resources::types::id::CheckpointId;

/// Returns the target's latest report of the pass that it is copying.
pub fn progress<'a>(view: &'a View, job: &Move) -> Option<&'a TransferReport> {
    let is_copying =
        matches!(job.phase, Phase::Copying | Phase::Syncing) && job.copied_at.is_none();
    let target = view.state.agent_by_checkpoint(&job.target).filter(|_| is_copying)?;
    let mut reports = view.sessions.get(&target.id)?.transfers.iter();
    reports.find(|it| (it.move_id, it.pass) == (job.id, job.pass))
}

/// The reason for which a job waits.
pub enum WaitCause {
    AgentAway {
        agent_id: String,
    },
    AgentUnreconciled {
        agent_id: String,
    },
    Budget {
        service: String,
    },
    Retrying,
    /// The volumes that a recovery replaces are back, and may be newer than its backup.
    VolumesReturned {
        agent_id: String,
    },
    /// An instance that a drain has moved is not healthy yet.
    Unhealthy {
        instance: String,
    },
    /// A framework that is down has to acknowledge the end of its tasks.
    FrameworkDown,
    NoTarget,
    ScanFailed,
}

/// The cause of a wait, with its sentence.
pub type Obstacle = (WaitCause, String);

/// Returns why an agent cannot work on a job now.
pub(super) fn agent_obstacle(view: &View, agent: &CheckpointId) -> Option<Obstacle> {
    let agent = view.state.agent_by_checkpoint(agent)?;
    let (id, agent_id) = (&agent.id, agent.id.to_string());
    if !view.is_connected(id) {
        return Some((
            WaitCause::AgentAway { agent_id },
            format!("waiting for agent {id} to connect"),
        ));
    }
    let reason = format!("waiting for agent {id} to be reconciled");
    agent
        .accepts_operations()
        .is_err()
        .then_some((WaitCause::AgentUnreconciled { agent_id }, reason))
}

/// Returns why the disruption budget keeps an instance from stopping.
pub(super) fn budget_obstacle(
    view: &View,
    (service, index): (&Service, u32),
    disruption: Disruption,
) -> Option<Obstacle> {
    let blocked = view.budget(service).check(index, disruption).err()?;
    Some((
        WaitCause::Budget { service: service.name().to_owned() },
        format!("waiting for {blocked}"),
    ))
}

/// Returns the reason that a running move makes no progress.
pub fn of_move(view: &View, job: &Move) -> Option<Obstacle> {
    let mut agents = [&job.source, &job.target].into_iter().filter(|_| job.is_running());
    let instance =
        view.state.service_of_subject(&job.request.subject).filter(|_| view.state.awaits_stop(job));
    agents
        .find_map(|it| agent_obstacle(view, it))
        .or_else(|| budget_obstacle(view, instance?, Disruption::Move))
        .or_else(|| {
            let TransferStatus::Retrying(error) = &progress(view, job)?.status else { return None };
            Some((WaitCause::Retrying, format!("retrying after an error: {error}")))
        })
}

/// Returns the reason that a running job needs attention. Only the leader can tell.
pub fn of_backup_job(view: &View, job: &Job) -> Option<Obstacle> {
    if !job.is_running() || !matches!(view.leadership, Leadership::Leading { .. }) {
        return None;
    }
    if let Some(agent) = view.state.intact_source(job).filter(|it| view.is_connected(&it.id)) {
        let (agent_id, id) = (agent.id.to_string(), job.id);
        let reason = format!(
            "replacing the volumes on agent {agent_id}, which is back and may have newer data; to \
             start on them instead, run `holdfast backup cancel {id}`"
        );
        return Some((WaitCause::VolumesReturned { agent_id }, reason));
    }
    if let Some(obstacle) = agent_obstacle(view, &job.agent) {
        return Some(obstacle);
    }
    if job.phase == JobPhase::Stopping && !job.is_forced && job.group.is_none() {
        let instance = (view.state.service(&job.service)?, job.index);
        return budget_obstacle(view, instance, Disruption::Restore);
    }
    let WorkStatus::Retrying(error) = &view.job_progress(job)?.status else { return None };
    Some((WaitCause::Retrying, format!("retrying after an error: {error}")))
}
