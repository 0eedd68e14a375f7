//! Finds the uids of the volumes in an event. They are stored with it, because a name may belong to
//! another volume by the time that a subscriber reads the event.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeUid};

use super::{Event, Outcome};
use crate::state::State;
use crate::state::command::{Change, Effect};
use crate::state::reservations::safeguards::volume_name;
use crate::state::values::VolumeName;

/// Volumes with their uids.
pub type Uids = Box<[(VolumeName, VolumeUid)]>;

/// The result of one command.
pub(super) struct Lookup<'a> {
    state: &'a State,
    effects: &'a [Effect],
    /// The copies that the command has removed, which only its effects still know.
    removed: OnceCell<BTreeMap<(&'a AgentId, VolumeName), VolumeUid>>,
}

impl<'a> Lookup<'a> {
    pub(super) const fn new(state: &'a State, effects: &'a [Effect]) -> Self {
        Self { state, effects, removed: OnceCell::new() }
    }

    pub(super) fn of(&self, event: &Event) -> Uids {
        match event {
            Event::ResourcesConverted(id, outcome) => {
                let Some(record) = self.state.operation(id) else { return Uids::default() };
                let agent = &record.agent_id;
                match (&record.operation, outcome) {
                    (Operation::Create { volumes }, Outcome::RolledBack) => {
                        collect(volumes, |name| self.removed(agent, name))
                    }
                    // The same transaction may have given the name to a new volume.
                    (Operation::Destroy { volumes }, Outcome::Applied) => {
                        collect(volumes, |name| self.destroyed(agent, name))
                    }
                    (Operation::Create { volumes } | Operation::Destroy { volumes }, _) => {
                        collect(volumes, |name| self.present(agent, name))
                    }
                    (Operation::Grow { volume, .. } | Operation::Shrink { volume, .. }, _) => {
                        collect([&**volume], |name| self.present(agent, name))
                    }
                    (
                        Operation::Reserve { .. }
                        | Operation::Unreserve { .. }
                        | Operation::Launch(_),
                        _,
                    ) => Uids::default(),
                }
            }
            Event::ResourceLost(agent, it) => collect([&**it], |name| self.removed(agent, name)),
            Event::ResourceAdopted(agent, it) => collect([&**it], |name| self.present(agent, name)),
            Event::SafeguardChanged(it) => {
                collect(&it.volumes, |name| self.present(&it.agent_id, name))
            }
            Event::CopyChanged(it) => collect([&it.volume], |_| it.uid),
            Event::LossRecorded(it) | Event::LossCleared(it) => {
                collect([&it.volume], |_| Some(it.uid))
            }
            Event::TaskAdded(..)
            | Event::TaskUpdated(..)
            | Event::AgentAdded(_)
            | Event::AgentUpdated(_)
            | Event::AgentRemoved(..)
            | Event::FrameworkAdded(_)
            | Event::FrameworkUpdated(_)
            | Event::FrameworkRemoved(_)
            | Event::OperationUpdated(..)
            | Event::QuotaUpdated(..)
            | Event::LeaseExpiring(_) => Uids::default(),
        }
    }

    fn present(&self, agent_id: &AgentId, name: &VolumeName) -> Option<VolumeUid> {
        self.state.agent(agent_id)?.uid(name)
    }

    fn destroyed(&self, agent_id: &AgentId, name: &VolumeName) -> Option<VolumeUid> {
        let agent = self.state.agent(agent_id)?;
        agent.uid(name).filter(|_| agent.total.find_volume(&name.0, &name.1).is_none())
    }

    fn removed(&self, agent_id: &AgentId, name: &VolumeName) -> Option<VolumeUid> {
        let removal = |effect: &'a Effect| {
            let (agent_id, volume, uid) = match effect {
                Effect::Change(Change::CopyChanged(it)) if it.state.is_none() => {
                    (&it.agent_id, &it.volume, it.uid?)
                }
                Effect::Change(Change::LossRecorded(it)) => (&it.agent_id, &it.volume, it.uid),
                _ => return None,
            };
            Some(((agent_id, volume_name(volume)?), uid))
        };
        let all = self.removed.get_or_init(|| self.effects.iter().filter_map(removal).collect());
        all.get(&(agent_id, name.clone())).copied()
    }
}

fn collect<'r>(
    volumes: impl IntoIterator<Item = &'r Resource>,
    uid: impl Fn(&VolumeName) -> Option<VolumeUid>,
) -> Uids {
    let names = volumes.into_iter().filter_map(volume_name);
    names.filter_map(|name| uid(&name).map(|uid| (name, uid))).collect()
}
