//! Joins the copies of a volume, its loss and its user into one record.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::types::id::{FrameworkId, VolumeUid};
use resources::types::time::Timestamp;

use super::{CopyState, Loss};
use crate::reservations::safeguards::volume_name;
use crate::{Agent, State};

/// All that the masters know about one volume.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct VolumeRecord<'a> {
    /// `None` until the upgrade to `level::VOLUME_RECORDS` is finished.
    pub uid: Option<VolumeUid>,
    /// The copy that was asked for, or the lost one.
    pub volume: &'a Resource,
    /// The copies on current agents, those with the newest data first.
    pub copies: Vec<VolumeCopy<'a>>,
    /// Its unconfirmed loss.
    pub loss: Option<&'a Loss>,
    /// The wall time of its last noted backup. A service's backups are in its catalog instead.
    pub saved_at: Option<Timestamp>,
    pub user: Option<User>,
}

/// Who uses a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum User {
    /// The instance of this name, which has made or borrowed it.
    Instance(String),
    /// The framework that has created it.
    Framework(FrameworkId),
}

/// One copy of a volume.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct VolumeCopy<'a> {
    pub agent: &'a Agent,
    pub volume: &'a Resource,
    pub state: CopyState,
    pub awaits_import: bool,
    /// Whether its agent can use its directory, as far as it has reported.
    pub is_available: bool,
    /// The wall time at which another copy took its place. It has no later write.
    pub replaced_at: Option<Timestamp>,
    /// Whether it is in the trash without a deadline, until an operator chooses.
    pub is_set_aside: bool,
}

impl VolumeCopy<'_> {
    /// Returns `false` if a job or an import has yet to fill it, or has failed to.
    #[must_use]
    pub fn has_all_data(&self) -> bool {
        self.agent.has_all_data(self.volume)
    }

    /// Returns whether a move has left it in the trash, from where `volume restore` takes it.
    #[must_use]
    pub fn is_left_by_move(&self) -> bool {
        let mut locks = self.agent.ownership.locks.values();
        locks.any(|it| it.moved_to().is_some() && it.covers(self.volume))
    }

    /// Orders copies by the age of their data.
    pub(super) fn freshness(&self) -> impl Ord + use<> {
        let is_kept = !self.state.is_given_up();
        (self.has_all_data(), self.replaced_at.is_none(), is_kept, self.replaced_at)
    }
}

impl<'a> VolumeRecord<'a> {
    /// Returns the complete copies in the trash that are available, the newest first.
    pub fn old_copies(&self) -> impl Iterator<Item = &VolumeCopy<'a>> {
        let old = self.copies.iter().filter(|it| it.agent.is_trashed(it.volume));
        old.filter(|it| it.is_available && it.has_all_data())
    }
}

impl State {
    /// Returns the record of the volume that one of an agent's copies belongs to.
    #[must_use]
    pub fn record_of<'a>(&'a self, agent: &'a Agent, volume: &'a Resource) -> VolumeRecord<'a> {
        let copies = match agent.tag(volume) {
            Some(tag) if tag.history().is_copied => self.copies_with(tag.uid, volume),
            Some(_) => vec![(agent, volume)],
            None => self.related_copies(agent, volume),
        };
        self.join(agent.uid_of(volume), volume, copies, agent.owner(volume))
    }

    /// Returns the record of a lost volume.
    #[must_use]
    pub fn record_of_loss<'a>(&'a self, loss: &'a Loss) -> VolumeRecord<'a> {
        let copies = self.copies_with(loss.uid, &loss.volume);
        self.join(Some(loss.uid), &loss.volume, copies, loss.creator.as_ref())
    }

    /// Finds a volume by its uid, also if it is lost. Visits every volume.
    #[must_use]
    pub fn record(&self, uid: VolumeUid) -> Option<VolumeRecord<'_>> {
        if let Some(loss) = self.losses().find(|it| it.uid == uid) {
            return Some(self.record_of_loss(loss));
        }
        let found = self.agents().find_map(|agent| {
            let ((role, id), _) = agent.ownership.tags.iter().find(|it| it.1.uid == uid)?;
            Some(self.record_of(agent, agent.total.find_volume(&role, &id)?))
        })?;
        Some(VolumeRecord { volume: found.copies.first()?.volume, ..found })
    }

    /// Returns the copies of each volume that has several current ones, as after an operator has
    /// taken a returned copy out of the trash. Visits every volume.
    pub fn diverged_copies(&self) -> impl Iterator<Item = Vec<VolumeCopy<'_>>> {
        let mut by_uid = BTreeMap::<_, Vec<_>>::new();
        for agent in self.agents() {
            for ((role, id), tag) in agent.ownership.tags.iter() {
                let volume = tag.history().is_copied.then(|| agent.total.find_volume(&role, &id));
                let copy = volume.flatten().map(|it| self.copy_of(agent, it)).filter(|it| {
                    it.state == CopyState::Current && it.replaced_at.is_none() && it.has_all_data()
                });
                copy.into_iter().for_each(|it| by_uid.entry(tag.uid).or_default().push(it));
            }
        }
        by_uid.into_values().filter(|it| it.len() > 1)
    }

    /// Describes one of an agent's copies.
    #[must_use]
    pub fn copy_of<'a>(&self, agent: &'a Agent, volume: &'a Resource) -> VolumeCopy<'a> {
        VolumeCopy {
            agent,
            volume,
            state: self.copy_state(agent, volume),
            awaits_import: agent.awaits_import(volume),
            is_available: volume_name(volume).is_some_and(|name| agent.is_available(&name)),
            replaced_at: agent.history(volume).replaced_at,
            is_set_aside: self.is_set_aside(agent, volume),
        }
    }

    /// Returns the copies that have a uid. `like` is any of them, because all share a name apart
    /// from serial numbers. Visits every agent.
    pub(super) fn copies_with(&self, uid: VolumeUid, like: &Resource) -> Vec<(&Agent, &Resource)> {
        let mut copies = self.namesakes(like);
        copies.retain(|(agent, it)| agent.tag(it).is_some_and(|tag| tag.uid == uid));
        copies
    }

    /// Returns the volumes whose name is that of `like`, apart from serial numbers. Visits every
    /// agent.
    pub(super) fn namesakes(&self, like: &Resource) -> Vec<(&Agent, &Resource)> {
        let Some(name) = Self::stable_name(like) else { return Vec::new() };
        let named = self.agents().flat_map(|agent| {
            agent.total.volumes_starting_with(&name.0, &name.1).map(move |it| (agent, it))
        });
        named.filter(|(_, it)| Self::stable_name(it).as_ref() == Some(&name)).collect()
    }

    fn join<'a>(
        &'a self,
        uid: Option<VolumeUid>,
        volume: &'a Resource,
        copies: Vec<(&'a Agent, &'a Resource)>,
        creator: Option<&FrameworkId>,
    ) -> VolumeRecord<'a> {
        let loss = uid.and_then(|uid| self.loss_of(volume, uid));
        let backups = copies.iter().map(|(agent, it)| agent.history(it).saved_at);
        let saved_at = backups.chain(loss.map(|it| it.saved_at)).max().flatten();
        let mut copies = Vec::from_iter(copies.into_iter().map(|it| self.copy_of(it.0, it.1)));
        copies.sort_by_cached_key(|it| Reverse(it.freshness()));
        let instance = self.instance_using(volume).map(User::Instance);
        let user = instance.or_else(|| creator.cloned().map(User::Framework));
        VolumeRecord { uid, volume, copies, loss, saved_at, user }
    }
}
