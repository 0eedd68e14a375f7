//! Finds the labelled reservations whose volumes are on one agent and the rest on another, as after
//! a restore of the masters to a time before their move.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::types::truncate;
use schema::{Action, FrameworkFault, FrameworkFaultKind};

use crate::auth::Viewer;
use crate::state::command::moves::MoveSubject;
use crate::state::values::SafeguardKind;
use crate::state::{Agent, State};

const SPLITS_MAX: usize = 20;

/// Returns the splits that the viewer may see, of `only` that framework or else of all.
pub(super) fn all(state: &State, viewer: &Viewer<'_>, only: Option<&str>) -> Vec<FrameworkFault> {
    let mut holders = BTreeMap::<&Stack, Vec<&Agent>>::new();
    // During a restore, the current copy is not known yet.
    for agent in state.agents().filter(|_| !state.is_restore_open()) {
        for stack in agent.movable_reservations() {
            holders.entry(stack).or_default().push(agent);
        }
    }
    // The move of a single volume has its own warning.
    for job in state.moves().filter(|job| job.request.subject.stack().is_none()) {
        for volume in &job.volumes {
            holders.remove(&volume.reservations);
        }
    }
    let splits = holders.into_iter().filter_map(|(stack, agents)| {
        let [first, second] = agents[..] else { return None };
        describe(state, viewer, stack, [first, second])
            .or_else(|| describe(state, viewer, stack, [second, first]))
    });
    splits.filter(|it| only.is_none_or(|id| it.framework_id == id)).take(SPLITS_MAX).collect()
}

/// Describes a reservation if `home` has only its disk, and `other` has the rest but no data.
fn describe(
    state: &State,
    viewer: &Viewer<'_>,
    stack: &Stack,
    [home, other]: [&Agent; 2],
) -> Option<FrameworkFault> {
    let (top, subject) = (stack.last()?, MoveSubject::reservation(&other.id, stack));
    let [data, rest] = [home, other].map(|it| it.resources_to_move(&subject));
    let is_current = |agent: &Agent, part: &Resource| {
        part.is_persistent_volume()
            && agent.safeguard(part).is_none_or(|it| it.kind() != SafeguardKind::Trashed)
    };
    let volume = data.iter().find(|it| is_current(home, it) && viewer.can_view(it))?;
    if data.iter().any(|it| it.name != "disk")
        || rest.iter().all(|it| it.name == "disk")
        || rest.iter().any(|it| is_current(other, it))
    {
        return None;
    }
    // An adopted volume has no recorded owner.
    let framework = home.owner(volume).and_then(|id| state.framework(id)).or_else(|| {
        let mut all = state.frameworks().filter(|it| state.service_of(&it.id).is_none());
        all.find(|it| it.info.principal == top.principal && it.info.roles.contains(&top.role))
    });
    let framework = framework.filter(|it| viewer.can_view_framework(&it.info))?;
    let (id, to, from, role) = (subject.name(), &home.id, &other.id, &top.role);
    let mut text = format!("bring them together: holdfast reservation move {id} --to {to}");
    let outdated = Vec::from_iter(rest.iter().filter_map(Resource::volume_id));
    for copy in &outdated {
        text = format!("run `holdfast volume destroy {from}/{role}/{copy}`, then {text}");
    }
    let step = Action::Manual.step(text).giving_up_data(!outdated.is_empty());
    let detail = format!(
        "volume {} is on agent {to}, but the rest of its reservation is on agent {from}",
        volume.volume_id()?
    );
    let mut fault = FrameworkFault::new(FrameworkFaultKind::ReservationSplit, detail, vec![step]);
    fault.framework_id = framework.id.to_string();
    fault.name = truncate::text(&framework.info.name).to_string();
    Some(fault)
}
