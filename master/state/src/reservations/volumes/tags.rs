//! The stored part of a copy's record: the uid of its volume, and its history if it has one.

use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, FrameworkId, Seq, VolumeId, VolumeUid};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::CopyState;
use crate::command::level;
use crate::operations::OperationRecord;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::{Agent, Moment, State};

/// The stored record of a copy. Most have no history, and so need no allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tag {
    pub(super) uid: VolumeUid,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<Arc<History>>,
    /// Whether it is as its CREATE left it: no task has had it, and no job or import has filled it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unused: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// Whether the volume may have other copies. Only then are the other agents searched.
    pub(super) is_copied: bool,
    /// The wall time at which another copy took its place, which is the age of its data.
    pub(super) replaced_at: Option<Timestamp>,
    /// The wall time of the volume's last noted backup.
    pub(super) saved_at: Option<Timestamp>,
}

impl Tag {
    pub(super) const fn new(uid: VolumeUid) -> Self {
        Self { uid, history: None, is_unused: false }
    }

    /// Returns the tag of a further copy of a volume.
    pub(super) fn of_copy(uid: VolumeUid, saved_at: Option<Timestamp>) -> Self {
        let history = History { is_copied: true, replaced_at: None, saved_at };
        Self { uid, history: Some(Arc::new(history)), is_unused: false }
    }

    pub(super) fn history(&self) -> History {
        self.history.as_deref().copied().unwrap_or_default()
    }
}

/// The effect of a DESTROY on the volume as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ending {
    /// Its newest data was intact, so somebody wants the volume gone.
    Deleted,
    /// Its current copy could not be used, or restored masters had not found it. Names the
    /// framework that had created it.
    Lost(Option<FrameworkId>),
    /// The copy was old, incomplete, never used, or both given up and unavailable.
    Spare,
}

/// A copy whose DESTROY is unconfirmed. It comes back if that order fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Destroyed {
    pub(super) tag: Tag,
    pub(super) ending: Ending,
    /// Whether it was unavailable when the DESTROY was accepted.
    pub(super) was_unavailable: bool,
}

/// The tags of one agent. Empty below `level::VOLUME_RECORDS`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tags {
    /// One for each volume of the agent's total.
    live: Trie<Role, Trie<VolumeId, Tag>>,
    pub(crate) destroyed: PersistentMap<(VolumeName, Seq), Destroyed>,
}

impl Tags {
    pub(super) fn get(&self, (role, id): &VolumeName) -> Option<&Tag> {
        self.live.get(role)?.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (VolumeName, &Tag)> {
        let roles = self.live.iter();
        roles.flat_map(|(role, all)| all.iter().map(|(id, it)| ((role.clone(), id.clone()), it)))
    }

    pub(crate) fn insert(&mut self, (role, id): VolumeName, tag: Tag) {
        if let Some(all) = self.live.get_mut(&role) {
            all.insert(id, tag);
        } else {
            let mut all = Trie::default();
            all.insert(id, tag);
            self.live.insert(role, all);
        }
    }

    pub(super) fn remove(&mut self, name: &VolumeName) -> Option<Tag> {
        let tag = self.get(name)?.clone();
        let all = self.live.get_mut(&name.0)?;
        all.remove(&name.1);
        if all.is_empty() {
            self.live.remove(&name.0);
        }
        Some(tag)
    }

    /// Returns the tag of the first volume of this name whose DESTROY is unconfirmed.
    fn first_destroyed(&self, name: &VolumeName) -> Option<&Tag> {
        let (key, found) = self.destroyed.range((name.clone(), Seq(0))..).next()?;
        (key.0 == *name).then_some(&found.tag)
    }

    /// Returns the tag of a volume that the agent has confirmed.
    pub(crate) fn confirmed(&self, name: &VolumeName) -> Option<&Tag> {
        self.first_destroyed(name).or_else(|| self.get(name))
    }
}

impl Agent {
    /// Returns the uid of a volume, also while its DESTROY is pending.
    #[must_use]
    pub fn uid(&self, name: &VolumeName) -> Option<VolumeUid> {
        let tags = &self.ownership.tags;
        tags.get(name).or_else(|| tags.first_destroyed(name)).map(|it| it.uid)
    }

    /// Like [`Self::uid`], for a resource.
    #[must_use]
    pub fn uid_of(&self, volume: &Resource) -> Option<VolumeUid> {
        self.uid(&volume_name(volume)?)
    }

    pub(super) fn tag(&self, volume: &Resource) -> Option<&Tag> {
        self.ownership.tags.live.get(volume.reservation_role()?)?.get(volume.volume_id()?)
    }

    pub(super) fn history(&self, volume: &Resource) -> History {
        self.tag(volume).map(Tag::history).unwrap_or_default()
    }

    pub(super) fn edit_history(&mut self, name: &VolumeName, edit: impl FnOnce(&mut History)) {
        let Some(tag) = self.ownership.tags.get(name) else { return };
        let mut history = tag.history();
        edit(&mut history);
        if history != tag.history() {
            let history = (history != History::default()).then(|| Arc::new(history));
            let tag = Tag { uid: tag.uid, history, is_unused: false };
            self.ownership.tags.insert(name.clone(), tag);
        }
    }

    /// Takes the uid that the stamp of a copy has. Restored masters may know only an earlier volume
    /// of that name.
    pub(crate) fn adopt_uid(&mut self, name: &VolumeName, uid: VolumeUid) {
        if self.ownership.tags.get(name).is_some_and(|it| it.uid != uid) {
            self.ownership.tags.insert(name.clone(), Tag::of_copy(uid, None));
        }
    }

    /// Returns whether the pending DESTROY with this number must leave a volume's files. It was
    /// accepted for an unavailable volume, whose disk may have returned since.
    #[must_use]
    pub fn keeps_files(&self, name: &VolumeName, seq: Seq) -> bool {
        let destroyed = self.ownership.tags.destroyed.get(&(name.clone(), seq));
        !self.is_available(name) || destroyed.is_some_and(|it| it.was_unavailable)
    }

    /// Returns whether a volume has never had data, as far as the masters can tell.
    #[must_use]
    pub fn is_unused_volume(&self, name: &VolumeName) -> bool {
        self.ownership.tags.get(name).is_some_and(|it| it.is_unused)
    }

    /// Notes that a volume may have data from now on.
    pub(crate) fn note_used(&mut self, name: &VolumeName) {
        if let Some(tag) = self.ownership.tags.get(name).filter(|it| it.is_unused) {
            let tag = Tag { is_unused: false, ..tag.clone() };
            self.ownership.tags.insert(name.clone(), tag);
        }
    }

    /// Notes that another copy has taken the place of this one at a wall time.
    pub(crate) fn note_replaced(&mut self, name: &VolumeName, at: Timestamp) {
        self.edit_history(name, |it| {
            it.is_copied = true;
            it.replaced_at.get_or_insert(at);
        });
    }

    /// Tags the volumes of a new order. It runs while their safeguards and locks still stand.
    pub(crate) fn update_tags(&mut self, record: &OperationRecord) {
        if let Operation::Create { volumes } = &record.operation {
            for name in volumes.iter().filter_map(volume_name) {
                // A reconciliation recreates a volume with its files, and so with its tag.
                if self.ownership.tags.get(&name).is_none() {
                    // Restored masters may issue a number again, but not at the same time.
                    let origin = [record.seq.0, record.submitted_at.as_nanos()];
                    let uid =
                        VolumeUid::derive(&self.checkpoint_id, name.0.as_str(), &name.1, origin);
                    self.ownership.tags.insert(name, Tag { is_unused: true, ..Tag::new(uid) });
                }
            }
        } else if let Operation::Destroy { volumes } = &record.operation {
            for (volume, name) in volumes.iter().filter_map(|it| Some((it, volume_name(it)?))) {
                let ending = self.ending(volume, &name);
                let was_unavailable = !self.is_available(&name);
                let Some(tag) = self.ownership.tags.remove(&name) else { continue };
                let destroyed = &mut self.ownership.tags.destroyed;
                destroyed
                    .insert_mut((name, record.seq), Destroyed { tag, ending, was_unavailable });
            }
        } else if let Operation::Launch(launch) = &record.operation {
            launch.volumes().filter_map(volume_name).for_each(|name| self.note_used(&name));
        }
    }

    fn ending(&self, volume: &Resource, name: &VolumeName) -> Ending {
        if !self.has_all_data(volume) || self.is_unused_volume(name) {
            Ending::Spare
        } else if self.recorded_state(volume) == CopyState::Lost || self.awaits_successor(volume) {
            Ending::Lost(self.owner(volume).cloned())
        } else if self.is_available(name) && self.history(volume).replaced_at.is_none() {
            Ending::Deleted
        } else {
            Ending::Spare
        }
    }

    /// Returns whether restored masters know only from its stamp that a copy has moved away.
    fn awaits_successor(&self, volume: &Resource) -> bool {
        let report = volume_name(volume).and_then(|name| self.ownership.reports.get(&name));
        report.is_some_and(|it| it.stamp.is_moved_away)
            && self.doubt(volume).is_some()
            && self.recorded_state(volume) == CopyState::Current
            && !State::is_instance_volume(volume)
    }
}

impl State {
    pub(crate) const fn has_volume_records(&self) -> bool {
        self.level >= level::VOLUME_RECORDS
    }

    /// Makes `copy` a copy of the same volume as `original`. Returns `None` if that has no uid.
    pub(crate) fn share_uid(
        &mut self,
        original: (&AgentId, &VolumeName),
        copy: (&AgentId, &VolumeName),
    ) -> Option<()> {
        let tag = self.agent(original.0)?.ownership.tags.get(original.1)?.clone();
        self.agent_mut(original.0)?.edit_history(original.1, |it| it.is_copied = true);
        self.tag_copy(copy, Tag::of_copy(tag.uid, tag.history().saved_at))
    }

    /// Notes that `new` has taken the place of `old`. A new copy gets the uid again, because its
    /// job may have started before the upgrade. An earlier volume that returns keeps its own.
    pub(crate) fn note_switch(
        &mut self,
        now: Moment,
        old: (&AgentId, &VolumeName),
        new: (&AgentId, &VolumeName),
    ) -> Option<()> {
        let target = self.agent(new.0)?;
        if !target.has_all_data(target.total.find_volume(&new.1.0, &new.1.1)?) {
            self.share_uid(old, new)?;
        }
        if self.agent(old.0)?.uid(old.1)? == self.agent(new.0)?.uid(new.1)? {
            self.agent_mut(old.0)?.note_replaced(old.1, now.wall);
        }
        Some(())
    }

    pub(super) fn tag_copy(&mut self, copy: (&AgentId, &VolumeName), tag: Tag) -> Option<()> {
        self.agent(copy.0)?.ownership.tags.get(copy.1)?;
        self.agent_mut(copy.0)?.ownership.tags.insert(copy.1.clone(), tag);
        Some(())
    }
}
