//! Lists the moves, backup jobs and drains that need attention, each with its cause.

use edge::auth::Viewer;
use master_leader::leader::types::view::View;
use master_leader::state::jobs::backups::Rescan;
use resources::types::role::Role;

use super::drains;
use super::obstacles::{WaitCause, of_backup_job, of_move};

/// A job that makes no progress.
pub(crate) struct JobWait {
    pub(crate) job: JobRef,
    pub(crate) cause: WaitCause,
    pub(crate) reason: String,
}

pub(crate) enum JobRef {
    Move {
        move_id: u64,
    },
    Backup {
        job_id: u64,
    },
    Drain {
        agent_id: String,
    },
    /// The scan that follows a restore of the masters.
    Scan {
        service: String,
    },
}

/// Returns the blocked jobs of all kinds that a caller may view.
pub(crate) fn waits(view: &View, viewer: &Viewer<'_>) -> Vec<JobWait> {
    let (state, is_visible) = (&view.state, |role: &Role| viewer.can_view_role(role.as_str()));
    let moves = state.running_moves().filter(|job| is_visible(&job.role));
    let moves =
        moves.filter_map(|job| Some((JobRef::Move { move_id: job.id.0 }, of_move(view, job)?)));
    let jobs = state.running_jobs().filter(|job| is_visible(&job.role));
    let jobs = jobs
        .filter_map(|job| Some((JobRef::Backup { job_id: job.id.0 }, of_backup_job(view, job)?)));
    let drains = state.drains().filter(|(agent, job)| drains::is_visible(view, viewer, agent, job));
    let drains = drains.filter_map(|(agent, job)| {
        let (cause, reason) = drains::delay(view, agent, job)?;
        Some((JobRef::Drain { agent_id: agent.id.to_string() }, (cause?, reason)))
    });
    let services = state.services_with_backups().filter(|it| is_visible(&it.definition.role));
    let scans = services.filter_map(|it| {
        let Rescan::Failed(_, error) = state.rescan_of(it)? else { return None };
        let reason = error.as_ref().map_or("it was cancelled".to_owned(), ToString::to_string);
        let service = it.name().to_owned();
        Some((JobRef::Scan { service }, (WaitCause::ScanFailed, reason)))
    });
    let all = moves.chain(jobs).chain(drains).chain(scans);
    all.map(|(job, (cause, reason))| JobWait { job, cause, reason }).collect()
}
