//! Finds what a file has declared once, but two agents have: a reservation after the move or the
//! restore of its volumes, and a borrowed volume after the recovery of its instance.

use std::collections::BTreeMap;

use master_leader::state::desired::ItemKind;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::borrowed::is_borrowed;
use master_leader::state::{Agent, State};
use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use schema::{Action, Remedy, RemedyTopic, Step};

use super::losses::if_unreadable;
use super::trash::destroy;
use super::{REMEDIES_MAX, moves};
use crate::facts::Facts;

pub(crate) fn all(facts: &Facts<'_>) -> Vec<Remedy> {
    // During a restore, the current copy is not known yet.
    if facts.view.state.is_restore_open() {
        return Vec::new();
    }
    let mut all = replaced_volumes(facts);
    all.extend(split_reservations(facts));
    all
}

fn replaced_volumes(facts: &Facts<'_>) -> Vec<Remedy> {
    let (state, mut found) = (&*facts.view.state, Vec::new());
    for service in state.services().filter(|it| !it.borrowed.is_empty()) {
        let Ok(prefix) = VolumeId::parse(format!("{}-", service.name())) else { continue };
        for agent in state.agents() {
            let named = agent.total.volumes_starting_with(&service.definition.role, &prefix);
            let visible = named.filter(|it| is_borrowed(it) && facts.viewer.can_view(it));
            found.extend(visible.filter_map(|it| {
                replaced_volume(state, agent, it).or_else(|| blocking_copy(state, agent, it))
            }));
        }
    }
    found.truncate(REMEDIES_MAX);
    found
}

fn replaced_volume(state: &State, agent: &Agent, volume: &Resource) -> Option<Remedy> {
    let own = state.copy_of(agent, volume);
    own.replaced_at.filter(|_| own.state == CopyState::Current)?;
    let record = state.record_of(agent, volume);
    let new = record.copies.first().filter(|it| it.agent.id != agent.id)?;
    let user = state.user_of(new.volume)?;
    let name = |agent: &Agent, it: &Resource| {
        Some(format!("{}/{}/{}", agent.id, it.reservation_role()?, it.volume_id()?))
    };
    let (old, new) = (name(agent, volume)?, name(new.agent, new.volume)?);
    let instance = format!("{}-{}", user.service, user.index);
    let steps = vec![
        Action::Manual.step(format!(
            "save it with `holdfast volume export {old}`; `holdfast service restore {instance}` \
             can give that archive to the instance"
        )),
        Action::Manual
            .step(format!("take it out of its file, and run `holdfast volume destroy {old}`"))
            .giving_up_data(true)
            .losing(schema::Loss::Writes),
    ];
    let steps = if_unreadable(&own).map_or(steps, |it| vec![it]);
    let detail =
        format!("{instance} has left volume {old} for {new}, which may lack its last writes");
    Some(Remedy::new(RemedyTopic::Other, old, steps).because(detail))
}

/// Describes the old copy of a declared volume whose instance has gone on with a volume of its own.
/// A file that still lists the volume needs an agent without such a copy, and may find none.
fn blocking_copy(state: &State, agent: &Agent, volume: &Resource) -> Option<Remedy> {
    let own = state.copy_of(agent, volume);
    own.is_left_by_move().then_some(())?;
    let copies = state.record_of(agent, volume).copies;
    let mut kept = copies.iter().filter(|it| !it.state.is_given_up()).peekable();
    (kept.peek().is_some() && kept.all(|it| !is_borrowed(it.volume))).then_some(())?;
    state.successor_fault(agent, volume, |_| true).is_none().then_some(())?;
    let old = format!("{}/{}/{}", agent.id, volume.reservation_role()?, volume.volume_id()?);
    let steps = vec![
        Action::Wait.step("take the volume out of its file, and wait until the trash is emptied"),
        if_unreadable(&own).unwrap_or_else(|| destroy(&old).losing(schema::Loss::Writes)),
    ];
    let detail = format!(
        "its instance has left volume {old}, and this old copy keeps a file from creating it there"
    );
    Some(Remedy::new(RemedyTopic::Other, old, steps).because(detail))
}

/// The part of a named reservation on one agent.
#[derive(Default)]
struct Site<'a> {
    /// Its resources other than volumes.
    plain: Vec<&'a Resource>,
    volumes: Vec<&'a Resource>,
    has_trash: bool,
}

impl Site<'_> {
    fn has_amounts(&self) -> bool {
        self.plain.iter().any(|it| it.name != "disk")
    }
}

type Sites<'a> = BTreeMap<&'a AgentId, Site<'a>>;

/// Returns the role and name under which a file has declared the reservation of a resource.
pub(super) fn declared_as(resource: &Resource) -> Option<(&Role, &str)> {
    let bottom = resource.reservations.first()?;
    let mut labels = bottom.labels.as_slice().iter();
    let label = labels.find(|it| it.key.as_str() == ItemKind::Reservation.label())?;
    Some((&bottom.role, label.value.as_deref()?))
}

fn split_reservations(facts: &Facts<'_>) -> Vec<Remedy> {
    let state = &*facts.view.state;
    let mut named = BTreeMap::<_, Sites<'_>>::new();
    for agent in state.agents() {
        for (part, name) in agent.total.iter().filter_map(|it| Some((it, declared_as(it)?))) {
            if agent.is_inactive_copy(part) || !facts.viewer.can_view(part) {
                continue;
            }
            let site = named.entry(name).or_default().entry(&agent.id).or_default();
            if !part.is_persistent_volume() {
                site.plain.push(part);
            } else if state.recorded_state(agent, part).is_given_up() {
                site.has_trash = true;
            } else {
                site.volumes.push(part);
            }
        }
    }
    // The steps for a lost volume come first, and may need the room that it has left.
    for name in state.losses().filter_map(|it| declared_as(&it.volume)) {
        named.remove(&name);
    }
    let splits = named.into_iter().filter_map(|((role, name), mut sites)| {
        // The planner passes over the rest of a reservation while its old volumes are in the trash.
        sites.retain(|_, it| !it.volumes.is_empty() || !it.has_trash);
        let (home, other, steps) = repair(state, &sites)?;
        let detail = format!(
            "reservation {role}/{name} has parts on agents {home} and {other}, so a file that \
             lists it once is refused"
        );
        Some(Remedy::new(RemedyTopic::Other, format!("{role}/{name}"), steps).because(detail))
    });
    splits.take(REMEDIES_MAX).collect()
}

/// Returns two agents of a split reservation, and the way to join its parts. A file may list one
/// name for several agents, but such replicas all have amounts, or all have the same volumes.
fn repair<'a>(state: &State, sites: &Sites<'a>) -> Option<(&'a AgentId, &'a AgentId, Vec<Step>)> {
    let holders = || sites.iter().filter(|(_, it)| !it.volumes.is_empty());
    let (&home, best) = sites
        .iter()
        .max_by_key(|(_, it)| (!it.volumes.is_empty(), it.has_amounts(), it.volumes.len()))?;
    let is_rest =
        |it: &Site<'_>| it.volumes.is_empty() && (!best.volumes.is_empty() || !it.has_amounts());
    if let Some((&id, rest)) = sites.iter().find(|(id, it)| **id != home && is_rest(it)) {
        let rest = reservation_id(id, &rest.plain.first()?.reservations);
        let text = format!("release the rest with `holdfast reservation delete {rest}`");
        return Some((home, id, vec![Action::Manual.step(text)]));
    }
    let is_missing =
        |it: &Resource| best.volumes.iter().all(|own| own.volume_id() != it.volume_id());
    let is_replica = |it: &Site<'_>| {
        it.has_amounts()
            || !best.has_amounts()
                && it.volumes.len() == best.volumes.len()
                && !it.volumes.iter().any(|it| is_missing(it))
    };
    let others = holders().filter(|(id, it)| **id != home && !is_replica(it));
    let volumes = others.flat_map(|(id, site)| site.volumes.iter().map(move |it| (*id, *it)));
    let (id, volume) = volumes.min_by_key(|(_, it)| !is_missing(it))?;
    let copy = state.copy_of(state.agent(id)?, volume);
    if let Some(old) = moves::obstacle(state, &copy, state.agent(home)?) {
        return Some((home, id, moves::removal(&old)));
    }
    let name = format!("{id}/{}/{}", volume.reservation_role()?, volume.volume_id()?);
    let step = if is_missing(volume) {
        Action::Manual.step(format!("join them with `holdfast volume move {name} --to {home}`"))
    } else {
        let text = format!(
            "both have a volume of that id; compare them and destroy one, as with `holdfast \
             volume destroy {name}`"
        );
        Action::Manual.step(text).giving_up_data(true)
    };
    Some((home, id, vec![step]))
}
