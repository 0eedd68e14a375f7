//! Adds to each order what its agent records about the volumes; see `agent_protocol::copy`. All of
//! it follows from the state, so it needs no log entry and a new leader derives it again.

use agent_protocol::copy::{Fill, Generation, PARENTS_MAX, Parent, Stamping, VolumeFacts};
use agent_protocol::message::{MasterMessage, Order};
use resources::operation::Operation;
use resources::resource::Resource;

use crate::hooks;
use crate::leader::core::order_batches::order_messages;
use crate::state::command::SyncStatus;
use crate::state::reservations::safeguards::volume_name;
use crate::state::reservations::volumes::CopyState;
use crate::state::{Agent, Presence, State};

/// Stamps an agent's orders and packs them into messages.
pub(super) fn stamped_messages(
    state: &State,
    agent: &Agent,
    mut orders: Vec<Order>,
) -> impl Iterator<Item = MasterMessage> + use<> {
    for order in &mut orders {
        order.stamping = stamping(state, agent, order).map(Box::new);
        order.facts = facts(agent, order);
    }
    order_messages(orders)
}

fn stamping(state: &State, agent: &Agent, order: &Order) -> Option<Stamping> {
    let record = || agent.pending.get(&order.seq);
    match &order.operation {
        Operation::Create { volumes } if volumes.iter().any(|it| agent.awaits_import(it)) => {
            Some(Stamping::Create(Some(Fill::Restore)))
        }
        Operation::Create { .. } => Some(Stamping::Create(hooks::fill_of(state, record()?))),
        Operation::Launch(launch) if launch.volumes().next().is_some() => {
            let index = record()?.index;
            let parents = launch.volumes().filter_map(|volume| {
                let ((role, id), parents) = (volume_name(volume)?, parents(state, agent, volume));
                (!parents.is_empty()).then_some((role, id, parents))
            });
            let generation = Generation { incarnation: state.incarnation(), index };
            Some(Stamping::Launch { generation, parents: parents.collect() })
        }
        Operation::Launch(_)
        | Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Destroy { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => None,
    }
}

fn facts(agent: &Agent, order: &Order) -> Vec<VolumeFacts> {
    let with_uid = |volume: &Resource| {
        let name = volume_name(volume)?;
        let uid = Some(agent.uid(&name)?);
        Some(VolumeFacts { role: name.0, volume_id: name.1, uid, keeps_files: false })
    };
    let kept = |volume: &Resource| {
        let (role, volume_id) =
            volume_name(volume).filter(|it| agent.keeps_files(it, order.seq))?;
        Some(VolumeFacts { role, volume_id, uid: None, keeps_files: true })
    };
    match &order.operation {
        Operation::Create { volumes } => volumes.iter().filter_map(with_uid).collect(),
        Operation::Launch(launch) => launch.volumes().filter_map(with_uid).collect(),
        // A job destroys only a copy that another one has replaced, or that it failed to fill.
        Operation::Destroy { volumes } if !order.is_from_job() => {
            volumes.iter().filter_map(kept).collect()
        }
        Operation::Destroy { .. }
        | Operation::Reserve { .. }
        | Operation::Unreserve { .. }
        | Operation::Grow { .. }
        | Operation::Shrink { .. } => Vec::new(),
    }
}

fn parents(state: &State, agent: &Agent, volume: &Resource) -> Vec<Parent> {
    // An order may be sent long after its acceptance, when its own copy has been replaced.
    let stored = agent.stored_volume(volume);
    if stored.is_none_or(|it| state.copy_state(agent, it) != CopyState::Current) {
        return Vec::new();
    }
    let parents =
        hooks::copies_of(state, agent, volume).into_iter().filter_map(|(holder, copy)| {
            let is_given_up = match state.copy_state(holder, copy) {
                CopyState::Trashed => true,
                // The old copy of a recovery may be newer than the backup.
                CopyState::Superseded | CopyState::InDoubt(_) | CopyState::Lost => false,
                CopyState::Current | CopyState::Filling => return None,
            };
            Some(Parent {
                checkpoint_id: holder.checkpoint_id.clone(),
                volume_id: copy.volume_id()?.clone(),
                given_up_at: (is_given_up && is_idle(holder, copy)).then_some(holder.confirmed_seq),
            })
        });
    parents.take(PARENTS_MAX).collect()
}

/// Returns whether the masters know that every confirmed launch on the copy has ended. While a
/// restore holds its agent's deletions, they may have given it up on old knowledge.
fn is_idle(holder: &Agent, copy: &Resource) -> bool {
    holder.presence == Presence::Present
        && holder.status.sync_status() == SyncStatus::InSync
        && !holder.is_awaited()
        && !holder.holds_deletions()
        && holder.check_unused(std::slice::from_ref(copy)).is_ok()
}
