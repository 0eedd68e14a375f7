//! The steps for copies of volumes that are lost, superseded, duplicate or in doubt.

use std::collections::BTreeMap;
use std::time::Duration;

use edge::auth::Action::ManageServers;
use master_leader::leader::types::view::View;
use master_leader::state::command::CommandKind;
use master_leader::state::command::backup::JobAction;
use master_leader::state::reservations::safeguards::{Safeguard, SafeguardAction, volume_name};
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::Service;
use master_leader::state::services::borrowed::is_borrowed;
use master_leader::state::services::holdings::{Part, owner};
use master_leader::state::{Agent, State};
use master_services::reason::Reason;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::OperationId;
use resources::types::time::Timestamp;
use schema::{Action, Remedy, RemedyTopic, Step};

use super::{Adviser, REMEDIES_MAX};
use crate::faults::lost_volumes;
use crate::manual::{await_agent, follow_restore, mount_disk};
use crate::visibility::is_visible;

/// The grace period of `Action::TrashVolume`.
const GRACE: Duration = Duration::from_secs(24 * 3_600);

/// A volume with its agent.
type Located<'a> = (&'a Agent, &'a Resource);

pub(super) fn lost(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let (state, viewer) = (&*adviser.view.state, adviser.viewer);
    let lost = state
        .agents()
        .flat_map(|agent| lost_volumes(state, agent).map(move |volume| (agent, volume)));
    let lost = lost.filter(|(_, volume)| viewer.can_view(volume)).take(REMEDIES_MAX);
    lost.map(|copy| lost_volume(adviser, copy)).collect()
}

pub(crate) fn all(adviser: &Adviser<'_>, ambiguous: &[String]) -> Vec<Remedy> {
    let (state, viewer, mut all) = (&*adviser.view.state, adviser.viewer, lost(adviser));
    if !state.is_restore_open() {
        all.extend(ambiguous.iter().take(REMEDIES_MAX).filter_map(|it| duplicate(adviser, it)));
    } else if viewer.may(ManageServers, None) {
        let report = crate::restore::report(adviser.view);
        let doubts = report.volumes.into_iter().filter_map(|volume| {
            let (doubt, first) = (volume.doubt?, volume.copies.first()?);
            let detail = volume.copies.iter().fold(doubt.reason().to_owned(), |text, it| {
                format!("{text}; {}: {}", it.name(), it.describe(|at| ago(adviser.view, at)))
            });
            let subject = format!("{}/{}", first.copy.role, first.copy.volume_id);
            let steps: Vec<_> =
                [follow_restore()].into_iter().chain(volume.steps.to_vec()).collect();
            Some(Remedy::new(RemedyTopic::Doubt, subject, steps).because(detail))
        });
        all.extend(doubts.take(REMEDIES_MAX));
        all.push(Remedy::new(RemedyTopic::Restore, "", report.steps));
    }
    all
}

fn ago(view: &View, unix_seconds: u64) -> String {
    let time = Timestamp::default() + Duration::from_secs(unix_seconds);
    format!("{} s ago", view.wall.since(time).as_secs())
}

/// Returns the agent, role and id.
pub(super) fn names((agent, volume): Located<'_>) -> [String; 3] {
    let name = volume_name(volume).map(|(role, id)| (role.to_string(), id.to_string()));
    let (role, id) = name.unwrap_or_default();
    [agent.id.to_string(), role, id]
}

/// Returns the copies that an instance has not given up, by the names of its volumes.
fn copies_of<'a>(
    state: &'a State,
    service: &Service,
    index: u32,
) -> BTreeMap<String, Vec<Located<'a>>> {
    let mut all: BTreeMap<String, Vec<Located<'a>>> = BTreeMap::new();
    for (agent, volume) in state.volumes_of_instance(service.name(), index) {
        if let Some(Part::Volume(name)) = owner(volume).map(|it| it.part)
            && volume.reservation_role() == Some(&service.definition.role)
            && !state.recorded_state(agent, volume).is_given_up()
        {
            all.entry(name).or_default().push((agent, volume));
        }
    }
    all
}

fn lost_volume(adviser: &Adviser<'_>, copy: Located<'_>) -> Remedy {
    let (state, (agent, volume)) = (&*adviser.view.state, copy);
    // Destroying the only copy of an instance would start it empty, although it may have a backup.
    let user = state.user_of(volume).and_then(|it| {
        let (service, Part::Volume(name)) = (state.service(it.service)?, it.part) else {
            return None;
        };
        // A volume of another role may have the same labels.
        let is_only = match copies_of(state, service, it.index).remove(&name).as_deref() {
            Some([(own, only)]) => own.id == agent.id && *only == volume,
            Some(_) => false,
            None => is_borrowed(volume),
        };
        let is_wanted = it.index < service.desired() && service.definition.volume(&name).is_some();
        (is_only && is_wanted).then_some((service, it.index))
    });
    let mut steps = vec![mount_disk(&agent.id)];
    if state.is_restore_open() {
        steps.push(follow_restore());
    } else if adviser.view.awaits(agent) {
        steps.push(await_agent(state, agent));
    } else if let Some((service, index)) = user {
        if is_visible(&adviser.viewer, service) {
            steps.extend(adviser.on(service, |it| it.rescue(index)));
        }
    } else if matches!(agent.safeguard(volume), Some(Safeguard::Protected)) {
        let [agent, role, volume] = names(copy);
        let text = format!("allow the removal of volume {volume}, if its disk is lost");
        steps.push(Action::UnprotectVolume { agent, role, volume }.step(text));
    } else {
        let rejection = adviser.rejection(CommandKind::Operate {
            agent_id: agent.id.clone(),
            operation_id: OperationId::parse("trial").expect("the id is valid"),
            operation: Operation::Destroy { volumes: vec![volume.clone()] },
        });
        let record = state.record_of(agent, volume);
        let has_way_back = record.saved_at.is_some() || record.old_copies().next().is_some();
        let [agent, role, volume] = names(copy);
        let mut text = format!("remove volume {volume}, if its disk is lost");
        if has_way_back {
            text += "; `holdfast doctor` then lists its old copy or backup";
        }
        let step = Action::ForgetVolume { agent, role, volume }.step(text);
        steps.push(adviser.explained(rejection, step));
    }
    Remedy::new(RemedyTopic::LostVolume, names(copy).join("/"), steps)
}

fn duplicate(adviser: &Adviser<'_>, instance: &str) -> Option<Remedy> {
    let state = &*adviser.view.state;
    let service = state.service(instance.rsplit_once('-')?.0);
    let service = service.filter(|it| adviser.viewer.can_view_role(it.definition.role.as_str()))?;
    let mut volumes = copies_of(state, service, service.index_of(instance)?).into_values();
    let mut copies = volumes.find(|copies| copies.len() > 1)?;
    let list = |copies: &[Located<'_>]| {
        copies.iter().map(|it| names(*it).join("/")).collect::<Vec<_>>().join(" and ")
    };
    let mut steps = Vec::new();
    let used = copies.iter().position(|(agent, it)| agent.used.contains_one(it));
    let is_doubtful = |(agent, it): Located<'_>| {
        state.is_fallback_copy(it) || !adviser.view.is_connected(&agent.id)
    };
    if let Some(at) = used.filter(|at| is_doubtful(copies[*at])) {
        let used = list(&[copies.remove(at)]);
        let detail = format!("{instance} is not known to work on {used}");
        let text = format!("keep {}, which may have the only good data", list(&copies));
        steps.push(Action::Manual.step(text));
        return Some(Remedy::new(RemedyTopic::Duplicate, instance, steps).because(detail));
    }
    let detail = if let Some(at) = used {
        let used = list(&[copies.remove(at)]);
        format!("{instance} runs on {used}, so {} is outdated", list(&copies))
    } else {
        steps.push(Action::Manual.step("compare the copies, which `holdfast volume export` reads"));
        format!("{instance} runs on neither of {}", list(&copies))
    };
    // An unavailable or untried copy must not become the only one.
    let is_good = |(agent, it): &Located<'_>| {
        state.copy_state(agent, it) == CopyState::Current && !state.is_fallback_copy(it)
    };
    if copies.iter().all(is_good) {
        steps.extend(copies.into_iter().map(|copy| trash(adviser, copy)));
    }
    Some(Remedy::new(RemedyTopic::Duplicate, instance, steps).because(detail))
}

fn trash(adviser: &Adviser<'_>, copy: Located<'_>) -> Step {
    let (agent_id, volumes) = (copy.0.id.clone(), vec![copy.1.clone()]);
    let action = SafeguardAction::Trash { grace: GRACE };
    let rejection = adviser.rejection(CommandKind::Safeguard { agent_id, volumes, action });
    let [agent, role, volume] = names(copy);
    let text = format!("put {volume} of agent {agent} in the trash");
    adviser.explained(rejection, Action::TrashVolume { agent, role, volume }.step(text))
}

/// A reason to keep the volumes from before a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeepRisk {
    #[error("the agent of its new volumes is disconnected")]
    Disconnected,
    #[error("its new volumes are missing, damaged or in doubt")]
    Damaged,
    #[error("it has not been ready on its new volumes")]
    Untried,
    #[error("a job is replacing its volumes")]
    Busy,
}

/// Returns why `--keep recovered` is not advised.
pub fn keep_risk(view: &View, service: &Service, index: u32) -> Option<KeepRisk> {
    let state = &*view.state;
    let recovered: Vec<_> = copies_of(state, service, index).into_values().flatten().collect();
    let is_current = |(agent, it): &Located<'_>| state.copy_state(agent, it) == CopyState::Current;
    let is_intact = !recovered.is_empty() && recovered.iter().all(is_current);
    if recovered.iter().any(|(agent, _)| !view.is_connected(&agent.id)) {
        Some(KeepRisk::Disconnected)
    } else if !is_intact && index < service.desired() {
        Some(KeepRisk::Damaged)
    } else if service.has_untried_copy(index) {
        Some(KeepRisk::Untried)
    } else {
        state.restore_of(service, index).map(|_| KeepRisk::Busy)
    }
}

/// Returns the choices between an instance's recovered volumes and those from before.
pub(crate) fn superseded(adviser: &Adviser<'_>, service: &Service, index: u32) -> Vec<Step> {
    let (view, instance) = (adviser.view, service.definition.instance_name(index));
    if view.state.is_restore_open() {
        return vec![follow_restore()];
    }
    let risk = keep_risk(view, service, index);
    // The earlier volumes may be all that is left, and no switch can stop a task that is cut off.
    if risk == Some(KeepRisk::Disconnected) {
        return vec![Action::Wait.step(format!("keep them until {instance} runs again"))];
    }
    let old = view.state.superseded_volumes(&service.definition.role, service.name(), index);
    let Some((_, last, _)) = old.last() else { return Vec::new() };
    // Either choice gives up a copy, and nobody can compare them while one is out of reach.
    let mut holders = view.state.agents_of_instance(service.name(), index);
    if let Some(agent) = holders.find(|it| view.awaits(it)) {
        let mount = view.is_connected(&agent.id).then(|| mount_disk(&agent.id));
        return mount.into_iter().chain([await_agent(&view.state, agent)]).collect();
    }
    let unmounted = old.iter().find_map(|(_, agent, volume)| {
        (!agent.is_available(&volume_name(volume)?)).then_some(*agent)
    });
    let export = || Action::Manual.step("save what you need with `holdfast volume export`");
    let mut steps = vec![unmounted.map_or_else(export, |agent| mount_disk(&agent.id))];
    if service.has_untried_copy(index) {
        // Waiting is the best step only while the new copy may still work.
        let mut own = adviser.affected.iter().filter(|it| it.name() == instance);
        let fails =
            own.any(|it| matches!(it.reason, Reason::Backoff)) || risk == Some(KeepRisk::Damaged);
        let action = if fails { Action::Manual } else { Action::Wait };
        steps.push(action.step(format!("keep them until {instance} has been ready")));
    } else if risk.is_none() {
        let rejection = adviser.rejection(adviser.job(service, JobAction::KeepRecovered(index)));
        let action = Action::KeepRecovered { instance: instance.clone() };
        let step = action.step("put them in the trash").guarded(Some(last.id.as_str()), None);
        steps.push(adviser.explained(rejection, step));
    }
    // After a later replacement, that command would go back to another copy.
    if let Some((id, agent)) = view.state.copy_to_return_to(service, index)
        && old.iter().any(|it| it.0 == id)
        && view.state.restore_of(service, index).is_none()
    {
        let job = adviser.job(service, JobAction::KeepReturned { index, overrides_budget: false });
        let text = "go back to them, without the writes since the recovery";
        let step = Action::KeepReturned { instance }.step(text);
        steps.extend(adviser.checked(job, step.guarded(Some(agent.id.as_str()), None)));
    }
    steps
}
