//! Finds the labelled reservations that have a part on another agent than their volume, after the
//! move of a single volume, or a restore of the masters to a time before the end of a move.

use std::collections::{BTreeMap, BTreeSet};

use edge::auth::Viewer;
use master_leader::state::command::moves::MoveSubject;
use master_leader::state::jobs::Phase;
use master_leader::state::services::holdings::owner;
use master_leader::state::values::SafeguardKind;
use master_leader::state::{Agent, State};
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::truncate;
use schema::{Action, FrameworkFault, FrameworkFaultKind, Step};

const SPLITS_MAX: usize = 20;

/// Returns the splits that the viewer may see, of `only` that framework or else of all.
pub(crate) fn all(state: &State, viewer: &Viewer<'_>, only: Option<&str>) -> Vec<FrameworkFault> {
    // During a restore, the current copy is not known yet.
    if state.is_restore_open() {
        return Vec::new();
    }
    let mut holders = BTreeMap::<&Stack, Vec<&Agent>>::new();
    for (agent, shared) in candidates(state) {
        for stack in agent.movable_reservations().intersection(&shared) {
            holders.entry(stack).or_default().push(agent);
        }
    }
    // Labels that many agents share name no single reservation, so only a move relates two of them.
    let mut pairs = BTreeMap::new();
    for (stack, agents) in &holders {
        if let [first, second] = agents[..] {
            pairs.insert((*stack, &first.checkpoint_id, &second.checkpoint_id), false);
            pairs.insert((*stack, &second.checkpoint_id, &first.checkpoint_id), false);
        }
    }
    let finished = state.moves().filter(|job| job.phase == Phase::Finished);
    for job in finished.filter(|job| job.request.subject.stack().is_none()) {
        for volume in job.volumes.iter().filter(|it| holders.contains_key(&it.reservations)) {
            pairs.insert((&volume.reservations, &job.target, &job.source), true);
        }
    }
    let splits = pairs.into_iter().filter_map(|((stack, home, other), was_moved)| {
        let agents = [state.agent_by_checkpoint(home)?, state.agent_by_checkpoint(other)?];
        describe(state, viewer, stack, agents, was_moved)
    });
    splits.filter(|it| only.is_none_or(|id| it.framework_id == id)).take(SPLITS_MAX).collect()
}

/// Returns each agent's reservations that another agent has too, and in which a framework may have
/// a volume. Only these can be split, and examining all would take half a second per 100,000.
fn candidates(state: &State) -> Vec<(&Agent, BTreeSet<&Stack>)> {
    let frameworks = state.frameworks().filter(|it| state.service_of(&it.id).is_none());
    let roles: BTreeSet<_> = frameworks.flat_map(|it| &it.info.roles).collect();
    let mut holders = BTreeMap::<&Stack, Vec<&Agent>>::new();
    for agent in state.agents() {
        let may_be_owned = |volume: &&Resource| {
            owner(volume).is_none()
                && (agent.owner(volume).is_some()
                    || volume.reservation_role().is_some_and(|role| roles.contains(role)))
        };
        let volumes = agent.total.volumes().filter(may_be_owned);
        holders.extend(volumes.map(|it| (&it.reservations, Vec::new())));
    }
    if holders.is_empty() {
        return Vec::new();
    }
    for agent in state.agents() {
        for resource in agent.total.iter() {
            if let Some(agents) = holders.get_mut(&resource.reservations)
                && agents.last().is_none_or(|last| last.id != agent.id)
            {
                agents.push(agent);
            }
        }
    }
    let mut found = BTreeMap::new();
    for (stack, agents) in holders.into_iter().filter(|(_, agents)| agents.len() > 1) {
        for agent in agents {
            found.entry(&agent.id).or_insert((agent, BTreeSet::new())).1.insert(stack);
        }
    }
    found.into_values().collect()
}

fn is_trashed(agent: &Agent, part: &Resource) -> bool {
    agent.safeguard(part).is_some_and(|it| it.kind() == SafeguardKind::Trashed)
}

/// Describes a reservation if `home` has a volume of it, and `other` has the parts that `home`
/// lacks or a spare set. `was_moved` says that a single volume has gone from `other` to `home`.
fn describe(
    state: &State,
    viewer: &Viewer<'_>,
    stack: &Stack,
    [home, other]: [&Agent; 2],
    was_moved: bool,
) -> Option<FrameworkFault> {
    let (top, subject) = (stack.last()?, MoveSubject::reservation(&other.id, stack));
    let [data, rest] = [home, other].map(|it| it.resources_to_move(&subject));
    let (outdated, rest): (Vec<_>, Vec<_>) = rest.into_iter().partition(|it| is_trashed(other, it));
    let mut volumes = data.iter().filter(|it| it.is_persistent_volume() && !is_trashed(home, it));
    let volume = volumes.find(|it| viewer.can_view(it)).filter(|_| !rest.is_empty())?;
    let is_only_disk = |parts: &[Resource]| parts.iter().all(|it| it.name == "disk");
    let has_data = rest.iter().any(Resource::is_persistent_volume);
    let (part, step) = if is_only_disk(&data) {
        (was_moved || !has_data && !is_only_disk(&rest)).then_some(())?;
        ("the rest", reunite(&subject, [home, other], &outdated)?)
    } else {
        (!has_data && is_spare(other, &rest, &data)).then_some(())?;
        // No script may run this, because a framework may use the same labels twice on purpose.
        let text = "release it, unless the framework needs both: holdfast reservation delete";
        ("an unused duplicate", Action::Manual.step(format!("{text} {}", subject.name())))
    };
    // An adopted volume has no recorded owner.
    let framework = home.owner(volume).and_then(|id| state.framework(id)).or_else(|| {
        let mut all = state.frameworks().filter(|it| state.service_of(&it.id).is_none());
        all.find(|it| it.info.principal == top.principal && it.info.roles.contains(&top.role))
    });
    let framework = framework.filter(|it| viewer.can_view_framework(&it.info))?;
    let (id, to, from) = (volume.volume_id()?, &home.id, &other.id);
    let detail =
        format!("volume {id} is on agent {to}, but {part} of its reservation is on agent {from}");
    let mut fault = FrameworkFault::new(FrameworkFaultKind::ReservationSplit, detail, vec![step]);
    fault.framework_id = framework.id.to_string();
    fault.name = truncate::text(&framework.info.name).to_string();
    Some(fault)
}

/// Returns whether an agent's `parts` are unused, and only repeat those of a whole reservation.
fn is_spare(agent: &Agent, parts: &[Resource], whole: &[Resource]) -> bool {
    // The disk of an outdated copy stays reserved when the trash destroys it.
    let disks = whole.iter().filter(|it| it.name == "disk");
    let disks: Resources = disks.map(Resource::to_plain_disk).collect();
    let is_repeated = |part: &Resource| whole.contains(part) || disks.contains_one(part);
    parts.iter().all(|it| is_repeated(it) && agent.used.counterpart(it).is_none())
}

/// Returns the step that moves the rest of a reservation. Its `outdated` copies would prevent that.
fn reunite(rest: &MoveSubject, [home, other]: [&Agent; 2], outdated: &[Resource]) -> Option<Step> {
    let (id, to, from) = (rest.name(), &home.id, &other.id);
    let mut text = format!("bring them together: holdfast reservation move {id} --to {to}");
    for copy in outdated {
        let (role, copy) = (copy.reservation_role()?, copy.volume_id()?);
        text = format!("run `holdfast volume destroy {from}/{role}/{copy}`, then {text}");
    }
    Some(Action::Manual.step(text).giving_up_data(!outdated.is_empty()))
}
