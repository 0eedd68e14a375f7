//! The moves that join volumes which belong on one agent, and the old copies that prevent them.

use std::time::Duration;

use agent_protocol::transfer::{Scheme, Secret};
use master_leader::state::command::moves::{MoveRequest, MoveSubject};
use master_leader::state::placement::disks::Disks;
use master_leader::state::reservations::safeguards::volume_name;
use master_leader::state::reservations::volumes::VolumeCopy;
use master_leader::state::{Agent, State};
use resources::types::id::AgentId;
use schema::{Action, Step};

use super::copies::names;
use super::losses::if_unreadable;
use super::trash::destroy;

/// Returns the request of `holdfast volume move`, for a trial.
pub(super) fn request(copy: &VolumeCopy<'_>, target: &AgentId) -> Option<MoveRequest> {
    let (role, id) = volume_name(copy.volume)?;
    Some(MoveRequest {
        subject: MoveSubject::Volume(role, id),
        source: copy.agent.id.clone(),
        target: target.clone(),
        bytes_per_second: None,
        grace: Duration::ZERO,
        scheme: Scheme::Http,
        secret: Secret::default(),
        overrides_budget: false,
        target_disks: Disks::default(),
    })
}

/// Returns the copy in the target's trash that has the id of a volume, and so prevents its move.
/// A move replaces only what an earlier move has left, and not a copy that an operator gave up.
pub(super) fn obstacle<'a>(
    state: &State,
    copy: &VolumeCopy<'_>,
    target: &'a Agent,
) -> Option<VolumeCopy<'a>> {
    let (role, id) = volume_name(copy.volume)?;
    let old = target.total.find_volume(&role, &id).filter(|it| target.is_trashed(it))?;
    let is_replaced = state.copies_lost_by_move(&request(copy, &target.id)?).contains(&old);
    (!is_replaced).then(|| state.copy_of(target, old))
}

/// Returns the steps that remove such a copy.
pub(super) fn removal(old: &VolumeCopy<'_>) -> Vec<Step> {
    if let Some(step) = if_unreadable(old) {
        return vec![step];
    }
    let name = names((old.agent, old.volume)).join("/");
    let save = format!(
        "the trash has a copy that prevents the move; if you may need its data, save it with \
         `holdfast volume export {name}`"
    );
    vec![Action::Manual.step(save), destroy(&name)]
}
