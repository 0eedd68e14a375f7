//! A subscriber that follows the copies and losses of volumes through the changes of each command.

use std::collections::{BTreeMap, BTreeSet};

use master_leader::state::command::{Change, Effect, level};
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::{OperationState, State};
use resources::operation::Operation;
use resources::types::id::VolumeUid;

use crate::agents::{directory, id_of, number};
use crate::cluster::Cluster;
use crate::data::Directory;
use crate::invariants::Invariant;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cache {
    /// Each copy's uid, its state, and whether it waits for an import.
    copies: BTreeMap<Directory, (Option<VolumeUid>, CopyState, bool)>,
    losses: BTreeSet<VolumeUid>,
}

impl Cache {
    fn of(state: &State) -> Self {
        let copies = state.agents().flat_map(|agent| {
            agent.total.volumes().map(move |it| {
                let entry =
                    (agent.uid_of(it), state.copy_state(agent, it), agent.awaits_import(it));
                (directory(agent, it), entry)
            })
        });
        Self { copies: copies.collect(), losses: state.losses().map(|it| it.uid).collect() }
    }

    /// `state` gives only what the event of an operation has: the operation, and the uids.
    pub(crate) fn update(&mut self, state: &State, effects: &[Effect]) {
        for effect in effects {
            let Effect::Change(change) = effect else { continue };
            match change {
                Change::OperationSettled(id, OperationState::Finished) => {
                    let record = state.operation(id).unwrap();
                    let Operation::Create { volumes } = &record.operation else { continue };
                    let agent = state.agent(&record.agent_id).unwrap();
                    for volume in volumes {
                        let created = (agent.uid_of(volume), CopyState::Current, false);
                        self.copies.entry(directory(agent, volume)).or_insert(created);
                    }
                }
                Change::CopyChanged(it) => {
                    let directory = (number(&it.agent_id), id_of(&it.volume));
                    match it.state {
                        Some(state) => {
                            self.copies.insert(directory, (it.uid, state, it.awaits_import))
                        }
                        None => self.copies.remove(&directory),
                    };
                }
                Change::VolumeGone { agent_id, resource } => {
                    self.copies.remove(&(number(agent_id), id_of(resource)));
                }
                Change::LossRecorded(loss) => _ = self.losses.insert(loss.uid),
                Change::LossCleared(loss) => _ = self.losses.remove(&loss.uid),
                _ => {}
            }
        }
    }
}

impl Cluster {
    pub(crate) fn check_cache(&mut self) {
        let state = self.state();
        if state.level() < level::VOLUME_RECORDS {
            return;
        }
        let (mut real, mut cached) = (Cache::of(state), self.cache.clone());
        // The events of an order follow its confirmation, which a lost agent has yet to send.
        let pending = state.agents().flat_map(|it| it.pending.values());
        for record in pending {
            if let Operation::Create { volumes } | Operation::Destroy { volumes } =
                &record.operation
            {
                for key in volumes.iter().map(|it| (number(&record.agent_id), id_of(it))) {
                    real.copies.remove(&key);
                    cached.copies.remove(&key);
                }
            }
        }
        let mut keys = real.copies.keys().chain(cached.copies.keys());
        let detail = match keys.find(|it| real.copies.get(it) != cached.copies.get(it)) {
            Some(key @ (number, id)) => {
                let [cached, real] = [&cached, &real].map(|it| it.copies.get(key));
                format!("{id} on S{number} is {cached:?} by the events, and {real:?} in the state")
            }
            None if real.losses == cached.losses => return,
            None => format!("{:?} are lost by the events, and {:?}", cached.losses, real.losses),
        };
        self.violate(Invariant::EventsSuffice, detail);
    }
}
