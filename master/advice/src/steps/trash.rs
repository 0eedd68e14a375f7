//! The steps for old copies that the trash keeps because the current copy cannot be used.

use master_leader::leader::types::absence::AbsenceKind;
use master_leader::state::command::level;
use master_leader::state::reservations::volumes::{SuccessorFault, VolumeCopy, VolumeRecord};
use master_leader::state::services::holdings::Holdings;
use master_leader::state::{Agent, State};
use resources::resource::Resource;
use schema::{Action, Loss, Remedy, RemedyTopic, Step};

use super::copies::names;
use super::losses::{if_unreadable, ways_back};
use super::second_copies::{diverged, returned_copy};
use super::{Adviser, REMEDIES_MAX};

/// Returns the remedies for the last copies of volumes, and for the other copies that are kept.
pub(crate) fn all(adviser: &Adviser<'_>) -> (Vec<Remedy>, Vec<Remedy>) {
    let (view, state) = (adviser.view, &*adviser.view.state);
    let (mut last, mut kept) = (Vec::new(), Vec::new());
    // During a restore the trash destroys nothing, and the current copy is not known yet.
    for agent in state.agents().filter(|_| !state.is_restore_open()) {
        for copy in agent.trashed().filter(|it| adviser.viewer.can_view(it)) {
            let Some(fault) = state.successor_fault(agent, copy, |id| view.is_connected(id)) else {
                let is_listed =
                    kept.len() < REMEDIES_MAX && state.copy_of(agent, copy).is_set_aside;
                kept.extend(is_listed.then(|| returned_copy(state, &state.copy_of(agent, copy))));
                continue;
            };
            // An instance has findings of its own, and its peers or backups may have newer data.
            let has_service =
                state.user_of(copy).is_some_and(|it| state.service(it.service).is_some());
            let is_last = matches!(fault, SuccessorFault::Gone) && !has_service;
            let listed = if is_last { last.len() } else { kept.len() };
            if listed >= REMEDIES_MAX {
                continue;
            }
            let (record, own) = (state.record_of(agent, copy), state.copy_of(agent, copy));
            let is_given_up = record.copies.iter().all(|it| it.state.is_given_up());
            if own.replaced_at.is_some() && record.loss.is_none() && (is_last || is_given_up) {
                kept.extend((kept.len() < REMEDIES_MAX).then(|| spared_copy(&own)));
            } else if is_last {
                last.push(last_copy(adviser, &record, &own));
            } else {
                kept.push(kept_copy(adviser, agent, copy, fault));
            }
        }
    }
    kept.extend(diverged(adviser));
    (last, kept)
}

fn last_copy(adviser: &Adviser<'_>, record: &VolumeRecord<'_>, copy: &VolumeCopy<'_>) -> Remedy {
    let subject = names((copy.agent, copy.volume)).join("/");
    let mut steps = ways_back(adviser, record, Some(copy));
    steps.extend(record.loss.is_none().then(|| destroy(&subject)));
    Remedy::new(RemedyTopic::Other, subject, steps)
        .because("the trash keeps it until you restore or destroy it".to_owned())
}

pub(super) fn destroy(subject: &str) -> Step {
    Action::Manual.step(format!("run `holdfast volume destroy {subject}`")).giving_up_data(true)
}

pub(super) fn spared_copy(copy: &VolumeCopy<'_>) -> Remedy {
    let subject = names((copy.agent, copy.volume)).join("/");
    if let Some(step) = if_unreadable(copy) {
        let detail = "it is an unavailable copy of a volume that was given up";
        return Remedy::new(RemedyTopic::Other, subject, step).because(detail.to_owned());
    }
    let restore = format!("if you need its data, run `holdfast volume restore {subject}`");
    let steps = vec![Action::Manual.step(restore), destroy(&subject)];
    let detail = "it is the last usable copy of a volume that was given up";
    Remedy::new(RemedyTopic::Other, subject, steps).because(detail.to_owned())
}

/// Returns whether the instance of a copy still has a volume on another agent.
fn has_volumes_elsewhere(state: &State, agent: &Agent, copy: &Resource) -> bool {
    let Some(user) = state.user_of(copy) else { return false };
    let Some(service) = state.service(user.service) else { return false };
    let holdings = Holdings::of(state, user.service);
    service.sites(&holdings, user.index).into_iter().any(|site| {
        let is_other = site.agent_id != agent.id && state.agent(&site.agent_id).is_some();
        is_other && !service.volumes(state, site).is_empty()
    })
}

fn kept_copy(
    adviser: &Adviser<'_>,
    agent: &Agent,
    copy: &Resource,
    fault: SuccessorFault<'_>,
) -> Remedy {
    let (view, subject) = (adviser.view, names((agent, copy)).join("/"));
    let name = |it: &Agent| format!("agent {} ({})", it.id, it.info.hostname);
    // The condition under which the old copy can be restored, if that is worth considering.
    let (detail, repair, condition) = match fault {
        SuccessorFault::Absent(holder) => {
            let is_lost = view.absence(holder).is_some_and(|it| it.kind == AbsenceKind::Lost);
            let repair = if is_lost {
                Action::Manual.step(format!("bring back {} or its disk", name(holder)))
            } else {
                Action::Wait.step(format!("wait for {}", name(holder)))
            };
            let condition = "if that disk is lost for good, and once its agent is marked gone";
            (format!("is on the absent {}", name(holder)), repair, is_lost.then_some(condition))
        }
        SuccessorFault::Unavailable(holder) => {
            let repair = Action::Manual.step(format!("repair the copy on {}", name(holder)));
            let condition = if view.state.level() >= level::VOLUME_RECORDS {
                "if that copy is lost for good, and once it is destroyed"
            } else if view.state.level() >= level::LAST_COPIES {
                "if that copy is lost for good, and within a day of destroying it"
            } else {
                "if that copy is lost for good, first give the old one more time with `holdfast \
                 volume destroy --grace 24h`; once the lost one is destroyed"
            };
            let is_overdue = view.absence(holder).is_none() && !view.awaits(holder);
            let condition = is_overdue.then_some(condition);
            (format!("is unavailable on {}", name(holder)), repair, condition)
        }
        SuccessorFault::Gone => (
            "is lost".to_owned(),
            Action::Manual.step("check whether a backup or another member has newer data"),
            Some("if none has"),
        ),
    };
    let mut steps = vec![repair];
    // The way back from a replacement or a recovery is among the steps of the instance.
    let would_split =
        matches!(fault, SuccessorFault::Gone) && has_volumes_elsewhere(&view.state, agent, copy);
    if let Some(step) = condition.and_then(|_| if_unreadable(&view.state.copy_of(agent, copy))) {
        steps.push(step);
    } else if let Some(condition) = condition
        && agent.job_of(copy).is_some()
        && !would_split
    {
        let text = format!(
            "{condition}, `holdfast volume restore {subject}` goes back to the data from before \
             the move"
        );
        steps.push(Action::Manual.step(text).giving_up_data(true).losing(Loss::Writes));
    }
    Remedy::new(RemedyTopic::Other, subject, steps).because(format!("the current copy {detail}"))
}
