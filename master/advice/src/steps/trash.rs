//! The steps for old copies that the trash keeps because the current copy cannot be used.

use master_leader::leader::types::absence::AbsenceKind;
use master_leader::state::Agent;
use master_leader::state::command::level;
use master_leader::state::reservations::volumes::SuccessorFault;
use master_leader::state::services::holdings::owner;
use resources::resource::Resource;
use schema::{Action, Loss, Remedy, RemedyTopic};

use super::copies::names;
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
                kept.extend(is_listed.then(|| returned_copy(agent, copy)));
                continue;
            };
            // An instance has findings of its own, and its peers or backups may have newer data.
            let has_service = owner(copy).is_some_and(|it| state.service(it.service).is_some());
            if matches!(fault, SuccessorFault::Gone) && !has_service {
                last.extend((last.len() < REMEDIES_MAX).then(|| last_copy(agent, copy)));
            } else if kept.len() < REMEDIES_MAX {
                kept.push(kept_copy(adviser, agent, copy, fault));
            }
        }
    }
    (last, kept)
}

fn last_copy(agent: &Agent, copy: &Resource) -> Remedy {
    let [agent, role, volume] = names((agent, copy));
    let subject = format!("{agent}/{role}/{volume}");
    let restore = Action::RestoreVolume { agent, role, volume }.step("keep it");
    let destroy = Action::Manual.step(format!("run `holdfast volume destroy {subject}`"));
    Remedy::new(RemedyTopic::Other, subject, vec![restore, destroy.giving_up_data(true)])
        .because("the trash keeps it until you restore or destroy it".to_owned())
}

fn returned_copy(agent: &Agent, copy: &Resource) -> Remedy {
    let subject = names((agent, copy)).join("/");
    let step = Action::Manual.step(format!(
        "compare both; either destroy the newer volume and run `holdfast volume restore \
         {subject}`, or destroy this one"
    ));
    let detail = "a volume with its id was created while its agent was gone, and may lack its data";
    Remedy::new(RemedyTopic::Other, subject, step).because(detail.to_owned())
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
            let condition = if view.state.level() >= level::LAST_COPIES {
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
            "was on an agent that is gone".to_owned(),
            Action::Manual.step("check whether a backup or another member has newer data"),
            Some("if none has"),
        ),
    };
    let mut steps = vec![repair];
    // The way back from a replacement or a recovery is among the steps of the instance.
    if let Some(condition) = condition.filter(|_| agent.job_of(copy).is_some()) {
        let text = format!(
            "{condition}, `holdfast volume restore {subject}` goes back to the data from before \
             the move"
        );
        steps.push(Action::Manual.step(text).giving_up_data(true).losing(Loss::Writes));
    }
    Remedy::new(RemedyTopic::Other, subject, steps).because(format!("the current copy {detail}"))
}
