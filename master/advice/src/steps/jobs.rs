//! The steps for late or damaged backups, for the choice after a recovery, and for jobs that wait.

use agent_protocol::transfer::JobId;
use master_leader::state::command::CommandKind;
use master_leader::state::command::backup::{BackupCommand, JobAction, JobError};
use master_leader::state::command::moves::{DrainAction, MoveCommand};
use master_leader::state::jobs::backups::Purpose;
use master_leader::state::services::Service;
use resources::types::id::AgentId;
use schema::{Action, Remedy, RemedyTopic, Step};

use super::copies::superseded;
use super::{Adviser, REMEDIES_MAX};
use crate::faults;
use crate::faults::obstacles::WaitCause;
use crate::faults::waits::{JobRef, JobWait, waits};
use crate::manual::{follow_restore, start_agent};

pub(crate) fn all(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let (view, viewer) = (adviser.view, &adviser.viewer);
    let waiting = waits(view, viewer).into_iter().take(REMEDIES_MAX);
    let mut all: Vec<_> = waiting.filter_map(|it| of_wait(adviser, it)).collect();
    let health = faults::backups(view, Some(viewer));
    let health = health.iter().filter_map(|it| {
        let service = view.state.service(&it.service)?;
        Some((it, service, service.index_of(&it.instance)?))
    });
    // Only a new backup tries again to remove the expired ones.
    let late = health.clone().filter(|(it, ..)| {
        it.error.is_some() || it.overdue || it.prune_error.is_some() || it.lacks_backup()
    });
    for (it, service, index) in late.take(REMEDIES_MAX) {
        let rejection = adviser.rejection(adviser.job(service, JobAction::Backup(index)));
        let create = Action::CreateBackup { instance: it.instance.clone() }.step("back it up");
        let see = Action::ListBackupJobs.step("find the cause, and remove it");
        let has_failed = it.error.is_some() || it.overdue || it.prune_error.is_some();
        // The state accepts a backup that could only wait.
        let home = view.state.locate_instance(&it.instance);
        let would_wait = home.is_some_and(|(_, id)| !view.is_connected(&id))
            || view.state.running_jobs().any(|job| job.service == it.service && job.index == index);
        let see = (has_failed || would_wait).then_some(see);
        let create = (!would_wait).then(|| adviser.explained(rejection, create));
        let steps = Vec::from_iter(see.into_iter().chain(create));
        all.push(Remedy::new(RemedyTopic::Backup, &it.instance, steps));
    }
    let damaged = health.clone().filter(|(it, ..)| !it.unverifiable.is_empty());
    for (it, service, index) in damaged.take(REMEDIES_MAX) {
        let see = Action::ListBackups { instance: it.instance.clone() };
        let mut steps = vec![see.step("see the error, and remove its cause")];
        // After damage, the next backup starts a new repository.
        let catalog = view.state.catalog(&service.definition.role, service.name(), index);
        let newest = catalog.and_then(|it| it.choose(Purpose::Latest));
        if newest.is_some_and(|it| matches!(it.verify_error, Some(JobError::Damaged(_)))) {
            let create = Action::CreateBackup { instance: it.instance.clone() };
            let create = create.step("back it up to a new repository");
            steps.extend(adviser.checked(adviser.job(service, JobAction::Backup(index)), create));
        }
        // An earlier backup may be beyond repair. Verifying the newest clears the finding for all.
        steps.extend(newest.map(|it| verify(adviser, service, index, it.id)));
        all.push(Remedy::new(RemedyTopic::DamagedBackup, &it.instance, steps));
    }
    for (it, service, index) in
        health.clone().filter(|it| it.0.unproven.is_some()).take(REMEDIES_MAX)
    {
        let steps = prove(adviser, service, index, it.unreadable);
        all.push(Remedy::new(RemedyTopic::UnprovenBackup, &it.instance, steps));
    }
    let returned = health.filter(|(it, ..)| !it.returned_agents.is_empty());
    for (it, service, index) in returned.take(REMEDIES_MAX) {
        let steps = superseded(adviser, service, index);
        all.push(Remedy::new(RemedyTopic::Superseded, &it.instance, steps));
    }
    all
}

/// Returns the steps to a proven backup of an instance's current data.
fn prove(adviser: &Adviser<'_>, service: &Service, index: u32, is_unreadable: bool) -> Vec<Step> {
    let view = adviser.view;
    let catalog = view.state.catalog(&service.definition.role, service.name(), index);
    // Reading back an abandoned backup proves nothing about that data.
    let Some(current) = catalog.and_then(|it| it.choose(Purpose::Current)) else {
        return vec![back_up(adviser, service, index)];
    };
    if view.state.agents().filter(|it| view.is_connected(&it.id)).nth(1).is_none() {
        let text = "add an agent that reaches the target, or rehearse a restore elsewhere";
        return vec![Action::Manual.step(text)];
    }
    let share = Action::Manual.step("let every agent reach the same storage at `backup.to`");
    let read = verify(adviser, service, index, current.id);
    if is_unreadable { vec![share, read] } else { vec![read] }
}

fn back_up(adviser: &Adviser<'_>, service: &Service, index: u32) -> Step {
    let (view, instance) = (adviser.view, format!("{}-{index}", service.name()));
    if let Some(step) = prerequisite(adviser, service, index) {
        return step;
    }
    if view.state.locate_instance(&instance).is_some_and(|(_, id)| !view.is_connected(&id)) {
        return Action::Wait.step("wait for its agent, then back up its current data");
    }
    let rejection = adviser.rejection(adviser.job(service, JobAction::Backup(index)));
    adviser.explained(rejection, Action::CreateBackup { instance }.step("back up its current data"))
}

fn verify(adviser: &Adviser<'_>, service: &Service, index: u32, id: JobId) -> Step {
    prerequisite(adviser, service, index).unwrap_or_else(|| {
        let rejection = adviser.rejection(adviser.job(service, JobAction::Verify(id)));
        let step = Action::VerifyBackup { id: id.0 }.step("read back the newest backup");
        adviser.explained(rejection, step)
    })
}

/// Returns the step that must come before a new job for an instance, if there is one.
fn prerequisite(adviser: &Adviser<'_>, service: &Service, index: u32) -> Option<Step> {
    let state = &adviser.view.state;
    // Restored masters may list a backup that was removed long ago.
    if state.is_restore_open() {
        return Some(follow_restore());
    }
    let is_busy = state.running_jobs().any(|it| it.service == service.name() && it.index == index);
    is_busy.then(|| Action::Wait.step("wait for the instance's running job"))
}

fn of_wait(adviser: &Adviser<'_>, wait: JobWait) -> Option<Remedy> {
    let (topic, subject, action, kind) = match wait.job {
        JobRef::Move { move_id: id } => {
            let kind = CommandKind::Move(MoveCommand::Cancel(JobId(id)));
            (RemedyTopic::Job, id.to_string(), Action::CancelMove { id }, kind)
        }
        JobRef::Backup { job_id: id } => {
            let kind = CommandKind::Backup(BackupCommand::Cancel(JobId(id)));
            (RemedyTopic::Job, id.to_string(), Action::CancelJob { id }, kind)
        }
        JobRef::Drain { agent_id: agent } => {
            let command = MoveCommand::Drain(AgentId::parse(&agent).ok()?, DrainAction::Cancel);
            let kind = CommandKind::Move(command);
            (RemedyTopic::Drain, agent.clone(), Action::CancelDrain { agent }, kind)
        }
        JobRef::Scan { service } => {
            let scan = Action::ScanBackups { service: service.clone() };
            let scan = scan.step("remove the cause, and read the repository again");
            return Some(Remedy::new(RemedyTopic::Scan, service, scan).because(wait.reason));
        }
    };
    let mut cancel = "cancel it".to_owned();
    let unblock = match wait.cause {
        WaitCause::VolumesReturned { agent_id } => {
            cancel = format!("cancel it, so that the instance starts on its volumes on {agent_id}");
            None
        }
        WaitCause::AgentAway { agent_id } => {
            Some(start_agent(&adviser.view.state, &AgentId::parse(&agent_id).ok()?))
        }
        WaitCause::AgentUnreconciled { agent_id: agent } => {
            Some(Action::InspectAgent { agent }.step("see how to reconcile the agent"))
        }
        WaitCause::Budget { service } => {
            Some(Action::InspectService { service }.step("bring back the instances that are down"))
        }
        WaitCause::Unhealthy { instance: task } => {
            Some(Action::TaskLogs { task }.step("see why the instance is not healthy"))
        }
        WaitCause::FrameworkDown => Some(Action::Manual.step("start the framework's scheduler")),
        WaitCause::NoTarget => Some(Action::Manual.step("add an agent, or make room on one")),
        WaitCause::Retrying | WaitCause::ScanFailed => {
            Some(Action::Manual.step("remove the cause, after which it continues"))
        }
    };
    let steps: Vec<Step> =
        unblock.into_iter().chain(adviser.checked(kind, action.step(cancel))).collect();
    Some(Remedy::new(topic, subject, steps))
}
