//! The steps for instances that cannot start, and for agents that are absent or out of sync.

use std::sync::Arc;
use std::time::Duration;

use agent_protocol::transfer::MoveId;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use schema::{Action, FailedDisk, Remedy, RemedyTopic, Step};

use super::adviser::{Adviser, Affected, REMEDIES_MAX, is_new_leader, start_agent};
use crate::api::extension::reconcile;
use crate::api::moves::obstacle;
use crate::api::services::write::check_stopped;
use crate::diagnostics::wall_time;
use crate::leader::types::confirmation::Lapse;
use crate::restore_report::mount_disk;
use crate::services::reason::{AgentFault, Reason, StepProgress};
use crate::state::command::backup::{DataSource, JobAction, JobError, RestoreRequest};
use crate::state::command::moves::MoveCommand;
use crate::state::command::restore::RestoreCommand;
use crate::state::command::service::{ServiceAction, ServiceCommand, ServiceRefusal};
use crate::state::command::{CommandKind, Rejection};
use crate::state::jobs::Phase;
use crate::state::jobs::backups::Backup;
use crate::state::reservations::copies::CopyState;
use crate::state::reservations::ownership::holds::Stage;
use crate::state::reservations::safeguards::VolumeName;
use crate::state::restore::StartHold;
use crate::state::services::Service;
use crate::state::services::holdings::{Holdings, owner};
use crate::state::{Agent, AgentStatus};

/// An agent dates its backups and logs. A delayed heartbeat must not count as a skew.
const CLOCK_SKEW_MS_MAX: u64 = 30_000;

pub(super) fn all(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let view = adviser.view;
    let instances = adviser
        .visible()
        .map(|it| Remedy::new(RemedyTopic::Instance, it.name(), steps(adviser, it)));
    let mut all: Vec<_> = instances.filter(|it| !it.steps.is_empty()).take(REMEDIES_MAX).collect();
    for agent in view.state.agents().filter(|it| !view.is_connected(&it.id)).take(REMEDIES_MAX) {
        all.push(Remedy::new(RemedyTopic::AbsentAgent, &agent.id, absent(adviser, agent)));
    }
    for (id, path) in view.hung_disks().take(REMEDIES_MAX) {
        all.push(
            Remedy::new(RemedyTopic::HungDisk, id, repair_disk(id, path)).because(path.to_owned()),
        );
    }
    let skewed = view.clock_leads(wall_time()).filter(|it| it.1.unsigned_abs() > CLOCK_SKEW_MS_MAX);
    for (id, lead) in skewed.take(REMEDIES_MAX) {
        let step = Action::Manual.step("synchronize all clocks with chrony or ntpd");
        let detail =
            format!("{} s {}", lead.abs() / 1_000, if lead > 0 { "ahead" } else { "behind" });
        all.push(Remedy::new(RemedyTopic::AgentClock, id, step).because(detail));
    }
    let differing = view.state.agents().filter(|it| it.status != AgentStatus::Registered);
    for agent in differing.take(REMEDIES_MAX) {
        let steps = if view.state.is_restore_open() {
            vec![follow_restore()]
        } else {
            reconcile::steps(&view.state, agent)
        };
        all.push(Remedy::new(RemedyTopic::DifferingAgent, &agent.id, steps));
    }
    all
}

pub(super) fn failed_disks(adviser: &Adviser<'_>) -> Vec<FailedDisk> {
    let disks = adviser.view.failed_disks().take(REMEDIES_MAX).map(|(id, disk)| {
        let mut found = FailedDisk::default();
        (found.agent_id, found.steps) = (id.to_string(), vec![remount_disk(id, &disk.path)]);
        (found.path, found.error) = (disk.path.clone(), disk.error.clone());
        found
    });
    disks.collect()
}

pub(super) fn follow_restore() -> Step {
    Action::RestoreStatus.step("finish the restore of the masters")
}

fn steps(adviser: &Adviser<'_>, instance: &Affected<'_>) -> Vec<Step> {
    use AgentFault::{Deactivated, Disconnected, Drained};

    let Affected { service, index, reason } = instance;
    let or_rescue = |first: Option<Step>| -> Vec<Step> {
        first.into_iter().chain(rescue(adviser, service, *index)).collect()
    };
    let move_away = || {
        if adviser.view.state.is_restore_open() {
            return follow_restore();
        }
        Action::Move { instance: instance.name() }.step("move it to another agent, if one has room")
    };
    match reason {
        // Skipping the command is left to an operator, who must then change the members by hand.
        Reason::Member(step, StepProgress::Failing(..)) => vec![Action::Manual.step(format!(
            "remove the cause, or apply a file with a corrected {step}; the command is repeated"
        ))],
        _ if *index >= service.desired() => Vec::new(),
        Reason::Agent(id, Disconnected) | Reason::MayStillRun(id) => {
            or_rescue(Some(start_agent(id)))
        }
        Reason::InUse(id) if !adviser.view.is_connected(id) => {
            [start_agent(id)].into_iter().chain(confirm_stop(adviser, instance, id)).collect()
        }
        Reason::Displaced(id, _) => or_rescue(Some(mount_work_dir(id))),
        Reason::Copy(id, _, CopyState::Lost) => or_rescue(Some(mount_disk(id))),
        Reason::AgentGone(_) | Reason::Held(StartHold::Unfilled(_)) => or_rescue(None),
        Reason::Agent(id, Drained | Deactivated)
        | Reason::WouldStayDown(_, id, Drained | Deactivated)
        | Reason::CannotRestart(id) => {
            let action = Action::ReactivateAgent { agent: id.to_string() };
            let kind = CommandKind::Reactivate { agent_id: id.clone() };
            let reactivate = adviser.checked(kind, action.step("put the agent back in service"));
            reactivate.into_iter().chain([move_away()]).collect()
        }
        Reason::Unconfirmed(id, Lapse::HungDisk(path)) => vec![repair_disk(id, path)],
        Reason::Unconfirmed(id, Lapse::FailedDisk(path)) => or_rescue(Some(remount_disk(id, path))),
        Reason::Unconfirmed(id, Lapse::Silent | Lapse::Stalled) => {
            vec![Action::Manual.step(format!("check the host of agent {id}, and its network"))]
        }
        Reason::Spread(_) => vec![move_away()],
        Reason::Job(job) => final_pass(adviser, job.id),
        Reason::Held(_) if adviser.view.state.is_restore_open() => vec![follow_restore()],
        Reason::Held(StartHold::LeftCopy(_, id, volume)) => {
            left_copy(adviser, instance, id, volume)
        }
        // The others end by themselves, have a remedy of another topic, or concern no data.
        _ => Vec::new(),
    }
}

/// Returns the steps for an instance that a move has stopped. A pass that hangs reports nothing, so
/// the leader cannot tell it from a long one. A known obstacle has a remedy of its own.
fn final_pass(adviser: &Adviser<'_>, id: MoveId) -> Vec<Step> {
    let view = adviser.view;
    let job = view.state.find_move(id).filter(|job| job.phase == Phase::Syncing);
    if job.is_none_or(|job| obstacle(view, job).is_some()) {
        return Vec::new();
    }
    let wait = Action::Wait.step(format!("wait while `holdfast move inspect {id}` shows progress"));
    let text = "otherwise check the disks of both agents, and start it on its source again";
    let cancel = Action::CancelMove { id: id.0 }.step(text);
    let cancel = adviser.checked(CommandKind::Move(MoveCommand::Cancel(id)), cancel);
    [wait].into_iter().chain(cancel).collect()
}

/// No command helps while the host runs, because its tasks can be neither stopped nor copied.
fn repair_disk(id: &AgentId, path: &str) -> Step {
    Action::Manual.step(format!(
        "on the host of {id}, repair or thaw the file system of {path}; if that fails, switch the \
         host off, and run `holdfast doctor` again"
    ))
}

/// A task keeps the failed file system open, so that it can be neither checked nor mounted anew.
fn remount_disk(id: &AgentId, path: &str) -> Step {
    Action::MountDisk { agent: id.to_string() }.step(format!(
        "stop the tasks that use {path} on agent {id}, and the agent too if that disk has image \
         volumes; then unmount, repair and mount it, and start them again"
    ))
}

fn mount_work_dir(id: &AgentId) -> Step {
    let text =
        format!("on the host of {id}, stop the agent, mount its --work-dir and start it again");
    Action::MountDisk { agent: id.to_string() }.step(text)
}

/// Returns the ways to start an instance without its volumes, the smallest loss first.
pub(super) fn rescue(adviser: &Adviser<'_>, service: &Service, index: u32) -> Vec<Step> {
    // Restored masters may not know the instance's current copy yet.
    if adviser.view.state.is_restore_open() {
        return vec![follow_restore()];
    }
    if service.definition.replicated && service.desired() > 1 && !service.unfilled.contains(&index)
    {
        return rescue_member(adviser, service, index);
    }
    let backup = from_backup(adviser, service, index);
    let empty = (!is_delayed(backup.as_ref())).then(|| replace(adviser, service, index));
    [trashed_copy(adviser, service, index), backup, empty].into_iter().flatten().collect()
}

/// Returns the steps for a lost member. The others have newer data than any backup.
fn rescue_member(adviser: &Adviser<'_>, service: &Service, index: u32) -> Vec<Step> {
    let (state, name) = (&adviser.view.state, service.name().to_owned());
    if state.has_healthy_peer(service, index) {
        let mut step = replace(adviser, service, index);
        step.text +=
            if step.command.is_some() { "; it copies the other members' data" } else { "" };
        return vec![step];
    }
    let repair = "repair the database from its remaining members, by its own procedure";
    let text = format!("take all of {name} back to its newest backups, without the writes since");
    let all = JobAction::RestoreService { backup: None, recovers: true };
    let rejection = adviser.rejection(adviser.job(service, all));
    let all = adviser.explained(rejection, Action::Recover { instance: name }.step(text));
    vec![Action::Manual.step(repair), all]
}

/// While a backup only cannot be used yet, nothing that may lose more is advised.
fn is_delayed(backup: Option<&Step>) -> bool {
    backup.is_some_and(|step| step.command.is_none())
}

/// Returns the step that starts an instance on its newest backup, unless it has none.
fn from_backup(adviser: &Adviser<'_>, service: &Service, index: u32) -> Option<Step> {
    fn error(rejection: Option<&Rejection>) -> Option<&JobError> {
        match rejection? {
            Rejection::Service { refusal: ServiceRefusal::Job(error), .. } => Some(error),
            _ => None,
        }
    }

    let instance = service.definition.instance_name(index);
    let mut text = format!("start {instance} on its newest backup, without the writes since");
    if adviser.view.state.has_healthy_peer(service, index) {
        text += ", unless the other instances replicate its data: then replace it";
    }
    let request = || RestoreRequest {
        index,
        source: DataSource::Newest,
        target: None,
        overrides_budget: false,
    };
    let attempt = |action| adviser.rejection(adviser.job(service, action));
    let rejection = attempt(JobAction::Recover { restore: request(), is_confirmed: true });
    let (rejection, action) = match error(rejection.as_ref()) {
        Some(JobError::NoBackup(_) | JobError::OnlyAbandoned(_)) => return None,
        Some(JobError::NotLost(_)) => {
            (attempt(JobAction::Restore(request())), Action::Restore { instance })
        }
        _ => (rejection, Action::Recover { instance }),
    };
    Some(adviser.explained(rejection, action.step(text)))
}

/// Returns the choices of an instance whose only known copy is one that it had moved away from.
fn left_copy(
    adviser: &Adviser<'_>,
    it: &Affected<'_>,
    id: &AgentId,
    name: &VolumeName,
) -> Vec<Step> {
    let backup = from_backup(adviser, it.service, it.index);
    let (agent, role, volume) = (id.to_string(), name.0.to_string(), name.1.to_string());
    let text =
        format!("start {} on the copy that it had left, without the writes since", it.name());
    let command = RestoreCommand::Keep { agent_id: id.clone(), volume: name.clone() };
    let keep = Action::KeepCopy { agent, role, volume }.step(text);
    let keep = adviser.checked(CommandKind::Restore(command), keep);
    let mut steps = [keep.filter(|_| !is_delayed(backup.as_ref())), backup];
    let state = &adviser.view.state;
    let is_newer = |backup: &Arc<Backup>| match state.agent(id).and_then(|it| it.last_use(name)) {
        Some(at) => {
            Timestamp::default() + Duration::from_millis(backup.snapshot.captured_at_ms) > at
        }
        // Only a backup that the restored masters have found by a scan can be newer.
        None => backup.framework_id.is_none(),
    };
    let catalog = state.catalog(&name.0, it.service.name(), it.index);
    if catalog.and_then(|it| it.newest_current()).is_some_and(is_newer) {
        steps.reverse();
    }
    steps.into_iter().flatten().collect()
}

/// Names a copy that a move or restore has left. Only an operator can tell what it is worth.
fn trashed_copy(adviser: &Adviser<'_>, service: &Service, index: u32) -> Option<Step> {
    let (view, name) = (adviser.view, service.name());
    let mut agents = view.state.agents_of_instance(name, index);
    let agent = agents.find(|agent| {
        let mut volumes = agent.total.volumes().filter(|_| view.is_connected(&agent.id));
        volumes.any(|volume| {
            owner(volume).is_some_and(|it| it.service == name && it.index == index)
                && view.state.copy_state(agent, volume) == CopyState::Trashed
        })
    })?;
    let text = format!(
        "save the earlier copy in the trash of agent {}, if it is newer than the last backup",
        agent.id
    );
    Some(Action::Manual.step(text))
}

fn replace(adviser: &Adviser<'_>, service: &Service, index: u32) -> Step {
    let instance = service.definition.instance_name(index);
    let command = |is_forced| ServiceCommand {
        name: service.name().to_owned(),
        authorized_role: Some(service.definition.role.clone()),
        action: ServiceAction::Replace { instance: instance.clone(), is_forced },
        overrides_budget: false,
    };
    let force = check_stopped(adviser.view, &command(false)).is_err();
    let rejection = adviser.rejection(CommandKind::Service(Box::new(command(force))));
    let has_volumes = !service.target(index).1.volumes.is_empty();
    let place = if has_volumes { "on empty volumes" } else { "elsewhere" };
    let condition = if force { ", once you are sure that it no longer runs" } else { "" };
    let text = format!("start {instance} {place}{condition}");
    let step = Action::Replace { instance, force }.step(text).giving_up_data(has_volumes);
    adviser.explained(rejection, step)
}

/// Returns the step that ends the wait for a task on a site that the instance has left. Only then
/// does a forced replacement spare its new volumes.
fn confirm_stop(adviser: &Adviser<'_>, it: &Affected<'_>, id: &AgentId) -> Option<Step> {
    let (state, service) = (&adviser.view.state, it.service);
    let holdings = Holdings::of(state, service.name());
    let site = service.sites(&holdings, it.index).into_iter().find(|site| site.agent_id == *id)?;
    service.abandonment(site).filter(|left| !left.is_forced && !state.is_restore_open())?;
    let mut step = replace(adviser, service, it.index);
    step.text = format!("confirm that {} no longer runs on {id}", it.name());
    step.command.is_some().then_some(step)
}

fn absent(adviser: &Adviser<'_>, agent: &Agent) -> Vec<Step> {
    let (view, id) = (adviser.view, &agent.id);
    let is_displaced =
        view.state.agents().any(|it| it.displaces(agent) && view.is_connected(&it.id));
    let mut steps = vec![if is_displaced { mount_work_dir(id) } else { start_agent(id) }];
    // Removal is the only step that cannot be undone if the machine returns, so it is the last.
    let is_needed = |it: &Affected<'_>| match &it.reason {
        Reason::Agent(own, _) | Reason::MayStillRun(own) | Reason::Displaced(own, _) => {
            own == id && it.index < it.service.desired()
        }
        Reason::InUse(own) => own == id && confirm_stop(adviser, it, id).is_some(),
        // The instance may have moved to any agent that the restored masters have not heard from.
        Reason::Held(StartHold::LeftCopy(..) | StartHold::Unfilled(_)) => {
            agent.restore_stage() == Stage::Awaited
        }
        Reason::Job(_) => {
            view.state.agents_of_instance(it.service.name(), it.index).any(|own| own.id == *id)
        }
        _ => false,
    };
    let is_reconnecting =
        !view.has_registered(id) && agent.presence.is_present() && is_new_leader(view);
    if !(is_reconnecting || view.state.is_restore_open() || adviser.affected.iter().any(is_needed))
    {
        let text = "if its machine is lost, remove it permanently, with all its volumes";
        let step = Action::MarkGone { agent: id.to_string() }.step(text);
        steps.extend(adviser.checked(CommandKind::MarkGone { agent_id: id.clone() }, step));
    }
    steps
}
