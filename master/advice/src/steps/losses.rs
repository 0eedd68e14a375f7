//! The ways back for a volume that is lost: the newest data first, and an empty start last.

use master_leader::state::State;
use master_leader::state::reservations::volumes::{LossCause, User, VolumeCopy, VolumeRecord};
use resources::resource::Resource;
use resources::types::time::Timestamp;
use schema::{Action, Loss, Remedy, RemedyTopic, Step};

use super::copies::names;
use super::declared::declared_as;
use super::{Adviser, REMEDIES_MAX};
use crate::faults::returns;

/// Returns the remedies for the lost volumes that have no old copy.
pub(crate) fn all(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let state = &*adviser.view.state;
    let losses =
        state.losses().filter(|it| !state.is_restore_open() && adviser.viewer.can_view(&it.volume));
    // A framework replaces its volumes itself, unless somebody has a backup to offer.
    let losses = losses.filter(|it| {
        it.saved_at.is_some() || it.creator.as_ref().is_none_or(|id| state.framework(id).is_none())
    });
    // Each record visits every agent.
    let remedies = losses.take(10 * REMEDIES_MAX).filter_map(|loss| {
        let record = state.record_of_loss(loss);
        let is_listed = matches!(record.user, Some(User::Instance(_)))
            || record.copies.iter().any(|it| state.is_last_copy(it.agent, it.volume));
        let subject = format!("{}/{}", loss.name.0, loss.name.1);
        let detail = format!("volume {subject} is lost: it {loss}");
        let steps = || ways_back(adviser, &record, None);
        (!is_listed).then(|| Remedy::new(RemedyTopic::Other, subject, steps()).because(detail))
    });
    remedies.take(REMEDIES_MAX).collect()
}

/// Returns a step that loses the writes after a time, if that is known.
pub(super) fn losing_writes(step: Step, since: Option<Timestamp>) -> Step {
    let mut step = step.giving_up_data(true).losing(Loss::Writes);
    step.loses_since = since.map(|it| it.since(Timestamp::default()).as_secs());
    step
}

/// Returns the steps for a lost volume outside services. Only the newest data gets a command,
/// because a script may run any command.
pub(super) fn ways_back(
    adviser: &Adviser<'_>,
    record: &VolumeRecord<'_>,
    old: Option<&VolumeCopy<'_>>,
) -> Vec<Step> {
    let state = &*adviser.view.state;
    let gone = record.loss.and_then(|it| state.gone_agent_by_checkpoint(&it.checkpoint_id));
    let gone = gone.filter(|it| adviser.facts.returned.contains(&it.checkpoint_id));
    let mut steps = Vec::from_iter(gone.map(|it| returns::adopt(state, it)));
    if record.loss.is_some_and(|it| it.cause == LossCause::Unreported) {
        let text = "if it has moved, bring back its new agent; if it was deleted, accept the loss";
        steps.push(Action::Manual.step(text));
    }
    let waiting = record.copies.iter().find(|it| it.awaits_import);
    let is_backup_newer = record.saved_at > old.and_then(|it| it.replaced_at);
    let backup = backup(state, record, waiting);
    let old = old.map(|it| old_copy(it, gone.is_none() && waiting.is_none() && !is_backup_newer));
    if is_backup_newer || waiting.is_some() || record.saved_at.is_none() {
        steps.extend([backup].into_iter().chain(old));
    } else {
        steps.extend(old.into_iter().chain([backup]));
    }
    steps.extend(record.loss.map(|loss| {
        let text = format!(
            "accept the loss with `holdfast volume forget {}`; a file then creates it empty",
            loss.uid
        );
        Action::Manual.step(text).giving_up_data(true)
    }));
    steps
}

/// Returns a copy in the trash that has the id of a lost volume, and prevents its restore. It is
/// either of another volume, or on the only agent that the restore may use: the one with the rest
/// of a declared reservation. Visits every agent.
fn obstacle<'a>(state: &'a State, lost: &Resource) -> Option<VolumeCopy<'a>> {
    let (role, id) = (lost.reservation_role()?, lost.volume_id()?);
    state.agents().find_map(|agent| {
        let copy = agent.total.find_volume(role, id).filter(|it| agent.is_trashed(it))?;
        let is_other = !agent.is_inactive_copy(copy) && state.record_of(agent, copy).loss.is_none();
        let is_rest = |it: &Resource| {
            !agent.is_trashed(it) && (it.name != "disk" || it.volume_id().is_some())
        };
        let is_beside_rest = declared_as(lost).is_some()
            && copy.reservations == lost.reservations
            && agent.reserved_with(copy).iter().any(is_rest);
        (is_other || is_beside_rest).then(|| state.copy_of(agent, copy))
    })
}

fn backup(state: &State, record: &VolumeRecord<'_>, waiting: Option<&VolumeCopy<'_>>) -> Step {
    let text = if let Some(copy) = waiting {
        let name = names((copy.agent, copy.volume)).join("/");
        format!("finish the import into {name}, by repeating its restore")
    } else if let Some(loss) = record.loss {
        let (role, id) = &loss.name;
        let command =
            format!("holdfast-volume-backup restore {role} {} NEW_AGENT {id}", loss.agent_id);
        let before = obstacle(state, &loss.volume).map_or_else(String::new, |copy| {
            let name = names((copy.agent, copy.volume)).join("/");
            let save = "save the old copy with `holdfast volume export`, ";
            let save = if copy.has_all_data() { save } else { "" };
            format!("{save}run `holdfast volume destroy {name}`, then ")
        });
        match record.saved_at {
            Some(_) => format!("{before}restore its last backup with `{command}`"),
            None => format!("if it has a backup, {before}restore that, as with `{command}`"),
        }
    } else {
        "if it has a newer backup, restore that; see docs/recover/runbook.md".to_owned()
    };
    losing_writes(Action::Manual.step(text), record.saved_at)
}

/// Returns the step for a copy whose agent or directory is missing. No other step can use it.
pub(super) fn if_unreadable(copy: &VolumeCopy<'_>) -> Option<Step> {
    let (name, agent) = (names((copy.agent, copy.volume)).join("/"), &copy.agent.id);
    let (repair, command) = if copy.agent.presence.is_present() {
        (!copy.is_available).then_some(())?;
        (format!("mount the disk of {name}"), format!("volume destroy {name} --lost"))
    } else {
        (format!("bring back the agent of {name}"), format!("agent gone {agent}"))
    };
    let text = format!("{repair}; if that is lost for good, run `holdfast {command}`");
    Some(Action::Manual.step(text).giving_up_data(true))
}

fn old_copy(copy: &VolumeCopy<'_>, is_best: bool) -> Step {
    if let Some(step) = if_unreadable(copy) {
        return step;
    }
    let [agent, role, volume] = names((copy.agent, copy.volume));
    let text = "go back to the old copy, without the writes since";
    let mut step = Action::RestoreVolume { agent, role, volume }.step(text);
    if let Some(command) = step.command.as_ref().filter(|_| !is_best) {
        step = Action::Manual.step(format!("{text}, with `{command}`"));
    }
    losing_writes(step, copy.replaced_at)
}
