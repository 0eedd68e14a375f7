//! The steps for two copies that may both have writes which the other lacks. Only an operator can
//! choose between them.

use master_leader::state::State;
use master_leader::state::reservations::volumes::{CopyState, VolumeCopy};
use master_leader::state::services::borrowed::is_borrowed;
use schema::{Action, Remedy, RemedyTopic, Step};

use super::copies::names;
use super::losses::if_unreadable;
use super::trash::{destroy, spared_copy};
use super::{Adviser, REMEDIES_MAX, moves};

fn path(copy: &VolumeCopy<'_>) -> String {
    names((copy.agent, copy.volume)).join("/")
}

/// Returns the volume that has taken the id of a copy on another agent. Visits every agent.
fn replacement<'a>(state: &'a State, copy: &VolumeCopy<'_>) -> Option<VolumeCopy<'a>> {
    let (role, id) = (copy.volume.reservation_role()?, copy.volume.volume_id()?);
    let others = state.agents().filter(|it| it.id != copy.agent.id);
    let named = others.filter_map(|it| Some(state.copy_of(it, it.total.find_volume(role, id)?)));
    let kept = named.filter(|it| !it.state.is_given_up());
    kept.max_by_key(|it| it.volume.reservations == copy.volume.reservations)
}

/// Describes a copy that was set aside, as when its agent returns after a restore elsewhere.
pub(super) fn returned_copy(state: &State, copy: &VolumeCopy<'_>) -> Remedy {
    let Some(other) = replacement(state, copy) else { return spared_copy(copy) };
    let steps = if [copy, &other].iter().any(|it| !it.agent.presence.is_present()) {
        vec![Action::Manual.step("bring back both agents, and then compare the two")]
    } else if !copy.is_available {
        vec![keep(state, &other, copy)]
    } else if !other.is_available {
        vec![keep(state, copy, &other)]
    } else {
        let text = "compare both with `holdfast volume export`, and then either destroy this one, \
                    or destroy the other and restore this one";
        vec![Action::Manual.step(text), keep(state, &other, copy), keep(state, copy, &other)]
    };
    let detail = format!("volume {} has its id, and may lack its data", path(&other));
    Remedy::new(RemedyTopic::Other, path(copy), steps).because(detail)
}

/// Returns the next step towards keeping one of two copies. The other volumes of their reservation
/// must join it first, because nothing shows afterwards that the two parts are one reservation.
fn keep(state: &State, kept: &VolumeCopy<'_>, other: &VolumeCopy<'_>) -> Step {
    let is_wanted = |it: &VolumeCopy<'_>| it.state == CopyState::Current || it.is_set_aside;
    let parts = [kept, other].map(|copy| {
        let all = copy.agent.total.volumes();
        let all = all.filter(|it| it.reservations == kept.volume.reservations);
        Vec::from_iter(all.map(|it| state.copy_of(copy.agent, it)).filter(is_wanted))
    });
    // A copy that has a replacement of its own needs a choice first, and has a remedy for that.
    let is_apart = |it: &&VolumeCopy<'_>| {
        it.is_available
            && parts[0].iter().all(|own| own.volume.volume_id() != it.volume.volume_id())
            && !(it.is_set_aside && replacement(state, it).is_some())
    };
    let next = |command: String, reason: String| {
        let text = format!("to keep {}, run `holdfast volume {command}` next{reason}", path(kept));
        Action::Manual.step(text).giving_up_data(true)
    };
    let remove = |copy: &VolumeCopy<'_>, reason| {
        if_unreadable(copy).unwrap_or_else(|| next(format!("destroy {}", path(copy)), reason))
    };
    let Some(rest) = parts[1].iter().find(is_apart) else { return remove(other, String::new()) };
    if rest.is_set_aside {
        next(format!("restore {}", path(rest)), String::new())
    } else if let Some(old) = moves::obstacle(state, rest, kept.agent) {
        remove(&old, format!("; it is in the trash, and keeps {} from moving there", path(rest)))
    } else {
        next(format!("move {} --to {}", path(rest), kept.agent.id), String::new())
    }
}

/// Describes the volumes with several current copies. An instance starts on neither of its own, and
/// has findings for that.
pub(super) fn diverged(adviser: &Adviser<'_>) -> Vec<Remedy> {
    let is_listed =
        |it: &VolumeCopy<'_>| adviser.viewer.can_view(it.volume) && is_borrowed(it.volume);
    let volumes = adviser.view.state.diverged_copies().filter(|it| it.iter().all(is_listed));
    let remedies = volumes.take(REMEDIES_MAX).map(|copies| {
        let all = Vec::from_iter(copies.iter().map(path));
        let compare = Action::Manual.step("compare them with `holdfast volume export`");
        let steps = Vec::from_iter([compare].into_iter().chain(all.iter().map(|it| destroy(it))));
        let detail = format!("{} are copies of one volume; keep one", all.join(" and "));
        Remedy::new(RemedyTopic::Other, &all[0], steps).because(detail)
    });
    remedies.collect()
}
