//! The reasons to doubt that a job does what its caller expects.

use agent_protocol::backup::Health;

use crate::state::State;
use crate::state::command::backup::JobError;
use crate::state::jobs::backups::{Backup, Job, JobKind, JobPhase, Proof};

pub(super) fn warnings(state: &State, job: &Job) -> Vec<String> {
    let Some(backup) = &job.backup else { return consequences(state, job) };
    let mut found = Vec::new();
    if job.kind.switches() {
        found = doubts(state, job, backup);
    } else if let Some(error) = job.read_error.as_ref().filter(|_| !job.is_running()) {
        found.push(format!("is unproven, and may be lost with its machine: {error}"));
    } else if job.kind != JobKind::Delete && job.phase == JobPhase::Finished {
        let is_local =
            state.find_backup(backup.id).is_some_and(|it| it.proof == Some(Proof::Local));
        found
            .extend(is_local.then(|| "is unproven: there is no other agent to read it".to_owned()));
    }
    let found = found.iter().map(|it| format!("backup {} {it}", backup.id));
    found.chain(consequences(state, job)).collect()
}

/// Returns the reasons that a backup may lack the data that the instance needs.
fn doubts(state: &State, job: &Job, backup: &Backup) -> Vec<String> {
    let error = backup.verify_error.as_ref();
    let mut found = Vec::from_iter(error.map(|it| format!("failed its verification: {it}")));
    if let Some(Proof::Unreadable(error)) = &backup.proof {
        found.push(format!("is unproven: {error}"));
    }
    found.extend(backup.abandoned_by.map(|id| format!("holds data that job {id} gave up")));
    if backup.health() == Health::Unhealthy {
        let catalog = state.catalog(&backup.role, &backup.service, backup.index);
        let healthy = catalog.into_iter().flat_map(|it| it.backups());
        let last =
            healthy.filter(|it| it.health() == Health::Healthy).max_by_key(|it| it.recency());
        let last =
            last.map(|it| format!("; the last healthy one is {}", it.id)).unwrap_or_default();
        found.push(format!("was taken while {} was unhealthy{last}", backup.instance()));
    }
    let service = state.service(&job.service);
    if service.is_some_and(|it| backup.differs_from(&it.definition_of_data(job.index))) {
        found.push("was taken under another definition of the service".to_owned());
    }
    if job.kind != JobKind::Clone {
        let owners = service.zip(backup.framework_id.as_ref());
        if backup.instance() != job.instance() {
            found.push(format!("is of another instance, {}", backup.instance()));
        } else if owners.is_some_and(|(service, id)| service.framework_id != *id) {
            found.push("is of an earlier service with this name".to_owned());
        }
    }
    let lacking = job.volumes.keys().filter(|name| !backup.volumes.contains(*name));
    found.extend(lacking.map(|name| format!("lacks volume '{name}', which will be empty")));
    found
}

fn consequences(state: &State, job: &Job) -> Vec<String> {
    let (name, instance, mut found) = (&job.service, job.instance(), Vec::new());
    let Some(service) = state.service(name).filter(|_| job.kind.switches()) else { return found };
    let is_single = matches!(job.kind, JobKind::Restore | JobKind::Recover) && job.group.is_none();
    if is_single && job.is_running() && state.has_healthy_peer(service, job.index) {
        found.push(format!(
            "{instance} rejoins healthy instances with old data; if they replicate its data, use \
             `holdfast service replace {instance}` instead"
        ));
    }
    if job.kind == JobKind::Clone {
        found.extend(service.clone_warning());
    }
    if state.pauses_backups(job) && service.definition.backup.is_some() {
        found.push(format!(
            "scheduled backups of {name} are off, because this may be a rehearsal; if the original \
             is gone, turn them on with `holdfast backup create {name}`"
        ));
    }
    if job.backup.is_some() && matches!(job.phase, JobPhase::Failed(JobError::Other(_))) {
        found.push("if this agent cannot reach the target, choose another with --to".to_owned());
    }
    found
}
