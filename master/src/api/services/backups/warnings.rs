//! The reasons to doubt that a job does what its caller expects.

use agent_protocol::backup::Health;

use crate::leader::View;
use crate::state::State;
use crate::state::command::backup::JobError;
use crate::state::jobs::backups::{Backup, Job, JobKind, JobPhase, Needs, Proof, Purpose};

pub(super) fn warnings(view: &View, state: &State, job: &Job) -> Vec<String> {
    let mut found = of_data(state, job);
    let is_filling = job.kind.switches() && job.is_running();
    if let Some(agent) = state.agent_by_checkpoint(&job.agent).filter(|_| is_filling) {
        let volumes = job.volumes.values().filter_map(|id| agent.total.find_volume(&job.role, id));
        found.extend(view.disk_warning(agent, volumes));
    }
    found
}

fn of_data(state: &State, job: &Job) -> Vec<String> {
    let Some(backup) = &job.backup else { return consequences(state, job) };
    let mut found = Vec::new();
    if job.kind.switches() {
        found = doubts(state, job, backup);
    } else if let Some(error) = job.read_error.as_ref().filter(|_| !job.is_running()) {
        found.push(format!("is unproven, and may be lost with its machine: {error}"));
    } else if job.kind != JobKind::Delete && job.phase == JobPhase::Finished {
        found.extend(state.find_backup(backup.id).and_then(|it| missing_proof(it)));
    }
    let found = found.iter().map(|it| format!("backup {} {it}", backup.id));
    found.chain(consequences(state, job)).collect()
}

/// Returns why a finished job has not proven its backup, although no agent has failed to read it.
fn missing_proof(backup: &Backup) -> Option<String> {
    match backup.proof {
        Some(Proof::Local) => Some("is unproven: there is no other agent to read it".to_owned()),
        // A job that is cancelled during its check counts as finished, because its backup stays.
        None if backup.stored_by.is_some() && backup.verify_error.is_none() => {
            Some(format!("is stored, but unproven; run `holdfast backup verify {}`", backup.id))
        }
        Some(Proof::Read(_) | Proof::Unreadable(_)) | None => None,
    }
}

/// Returns the reasons that a backup may lack the data that the instance needs.
fn doubts(state: &State, job: &Job, backup: &Backup) -> Vec<String> {
    let error = backup.verify_error.as_ref();
    let mut found = Vec::from_iter(error.map(|it| format!("failed its verification: {it}")));
    if let Some(Proof::Unreadable(error)) = &backup.proof {
        found.push(format!("is unproven: {error}"));
    }
    found.extend(backup.abandoned_by.map(|id| format!("holds data that job {id} gave up")));
    let catalog = state.catalog(&backup.role, &backup.service, backup.index);
    let choose = |purpose| catalog?.choose(purpose);
    if choose(Purpose::Restore).is_some_and(|it| it.id == backup.id) {
        let newest = choose(Purpose::Current).filter(|it| it.id != backup.id);
        found.extend(newest.map(|it| format!("is older than {}, which could not be read", it.id)));
    }
    if backup.health() == Health::Unhealthy {
        let last = choose(Purpose::Retain(Needs { proof: false, health: true }));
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

/// Returns the doubts about the backups of a whole service, which its first job shows.
fn of_group(state: &State, job: &Job) -> Option<impl Iterator<Item = String>> {
    let ((_, size), backup) = job.group.filter(|it| it.0 == job.id).zip(job.backup.as_ref())?;
    let (name, catalog) = (&job.service, state.catalog(&job.role, &job.service, job.index)?);
    let mut all = state.jobs().filter(|it| it.group == job.group).flat_map(|it| &it.backup);
    let mixed = all.any(|it| it.round() != backup.round()).then(|| {
        let whole = state.last_whole_round(catalog, Purpose::Restore);
        let hint = whole.map(|it| format!("; --backup {} selects the last whole one", it.id));
        format!("the backups are of different rounds{}", hint.unwrap_or_default())
    });
    let resized = catalog.instances_at(backup).filter(|it| *it != size).map(|then| {
        format!(
            "the size of {name} is {size}, but was {then} at backup {}; if its data lists the \
             members, run `holdfast service scale {name} {then}` before the restore",
            backup.id
        )
    });
    Some(mixed.into_iter().chain(resized))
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
    found.extend(of_group(state, job).into_iter().flatten());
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
