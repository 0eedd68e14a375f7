//! Gives the volumes of an earlier release their records, when the upgrade is finished. Their uids
//! follow from their places alone, so a gone agent's volumes get the same ones when it is adopted.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::resource::Resource;
use resources::types::id::{CheckpointId, VolumeUid};
use resources::types::time::Timestamp;

use super::tags::Tag;
use super::{Loss, LossCause};
use crate::command::level;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::{Agent, State};

fn first_uid(place: &CheckpointId, (role, id): &VolumeName) -> VolumeUid {
    VolumeUid::derive(place, role.as_str(), id, [0, 0])
}

impl Agent {
    /// Returns the tag of a volume that no CREATE of this cluster has tagged.
    pub(super) fn first_tag(&self, name: &VolumeName) -> Tag {
        Tag::new(first_uid(&self.checkpoint_id, name))
    }

    /// Tags all volumes that have no tag.
    pub(crate) fn tag_volumes(&mut self) {
        for name in self.total.clone().volumes().filter_map(volume_name) {
            if self.ownership.tags.get(&name).is_none() {
                let tag = self.first_tag(&name);
                self.ownership.tags.insert(name, tag);
            }
        }
    }
}

impl State {
    /// Starts the records if the level has just risen to theirs. Visits every volume.
    pub(crate) fn start_volume_records(&mut self, old_level: u32) {
        if old_level >= level::VOLUME_RECORDS || !self.has_volume_records() {
            return;
        }
        let before = self.snapshot();
        let holders = || before.agents().filter(|it| it.total.volumes().next().is_some());
        for old in holders() {
            self.agent_mut(&old.id).expect("listed above").tag_volumes();
        }
        for old in holders() {
            for copy in old.total.volumes() {
                self.link_old_copy(&before, old, copy);
            }
        }
        self.record_earlier_losses(&before);
    }

    /// Gives a copy that a move or a recovery has left the uid of its successor.
    fn link_old_copy(&mut self, before: &Self, agent: &Agent, copy: &Resource) -> Option<()> {
        let mut locks = agent.ownership.locks.iter();
        let (job, lock) = locks.find(|it| it.1.keeps_volumes() && it.1.covers(copy))?;
        let name = volume_name(copy)?;
        let mut successors = before.successors(agent, copy).into_iter();
        // An instance may have started empty on another agent than the one that it moved to.
        match successors.find(|it| lock.moved_to().is_none_or(|to| *to == it.0.checkpoint_id)) {
            Some((holder, volume)) => {
                self.share_uid((&holder.id, &volume_name(volume)?), (&agent.id, &name))?;
            }
            None => {
                let to = lock.moved_to().filter(|it| before.agent_by_checkpoint(it).is_none())?;
                self.tag_copy((&agent.id, &name), Tag::of_copy(first_uid(to, &name), None))?;
            }
        }
        // Jobs that are no longer listed are the oldest, and their ids keep them in order.
        let at = before.end_of_job(*job).unwrap_or(Timestamp::from_nanos(job.0));
        self.agent_mut(&agent.id)?.note_replaced(&name, at);
        Some(())
    }

    /// Records the volumes of gone agents whose names nobody has used again. An instance waits for
    /// such an agent anyway.
    fn record_earlier_losses(&mut self, before: &Self) {
        let mut used = BTreeSet::new();
        for agent in before.agents().take_while(|_| !before.agents.gone.is_empty()) {
            let volumes = agent.total.volumes().filter(|it| !agent.is_trashed(it));
            used.extend(volumes.filter(|it| agent.has_all_data(it)).filter_map(volume_name));
        }
        for gone in before.gone_agents() {
            for volume in gone.kept_volumes().filter(|it| !Self::is_instance_volume(it)) {
                let Some(name) = volume_name(volume).filter(|it| !used.contains(it)) else {
                    continue;
                };
                self.insert_loss(Arc::new(Loss {
                    uid: first_uid(&gone.checkpoint_id, &name),
                    creator: gone.creator(&name).cloned(),
                    name,
                    volume: volume.clone(),
                    agent_id: gone.agent_id.clone(),
                    checkpoint_id: gone.checkpoint_id.clone(),
                    at: gone.at,
                    cause: LossCause::AgentGone,
                    saved_at: None,
                }));
            }
        }
        self.record_losses(Vec::new());
    }
}
