//! The volumes whose current copy went while it could not be used. Until somebody confirms such a
//! loss, no file and no service gets an empty volume under that name.
//!
//! No loss is recorded for a volume that an operator had already put in the trash, or for
//! destroying one that no task, import or backup has ever used. The masters know the time of a
//! backup only from `holdfast volume note-backup`. If a restored backup may be older than an old
//! copy, that copy stays in the trash until an operator destroys it.

use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::resource::Resource;
use resources::types::id::{AgentId, FrameworkId, VolumeUid};

use super::tags::Tag;
use super::{Loss, LossCause};
use crate::command::{Change, Code, Effect, Rejection, Response, VolumeCommand, limits};
use crate::reservations::safeguards::VolumeName;
use crate::{Agent, Moment, State};

/// The unconfirmed losses. A framework may give all its volumes one name.
pub(crate) type Losses = PersistentMap<(VolumeName, VolumeUid), Arc<Loss>>;

impl Agent {
    pub(super) fn loss(
        &self,
        now: Moment,
        (volume, tag): (&Resource, &Tag),
        creator: Option<&FrameworkId>,
        cause: LossCause,
    ) -> Option<Loss> {
        Some(Loss {
            uid: tag.uid,
            name: State::stable_name(volume)?,
            volume: volume.clone(),
            agent_id: self.id.clone(),
            checkpoint_id: self.checkpoint_id.clone(),
            creator: creator.cloned(),
            at: now.wall,
            cause,
            saved_at: tag.history().saved_at,
        })
    }
}

impl LossCause {
    /// Returns whether a current copy of the same name ends the loss. Restored masters do not know
    /// which volumes have replaced those of their backup, so any may be the successor.
    pub(super) fn is_ended_by(self, lost: VolumeUid, found: VolumeUid) -> bool {
        lost == found || self == Self::Unreported
    }
}

impl State {
    /// Returns the unconfirmed losses, by name.
    pub fn losses(&self) -> impl Iterator<Item = &Loss> {
        self.reservations.losses.values().map(|it| &**it)
    }

    /// Returns the unconfirmed losses of the volumes with one name.
    pub fn losses_of<'a>(&'a self, name: &VolumeName) -> impl Iterator<Item = &'a Loss> + use<'a> {
        let [first, last] = [0, u64::MAX].map(|uid| (name.clone(), VolumeUid(uid)));
        let found = self.reservations.losses.range(first..=last).map(|it| &**it.1);
        Vec::from_iter(found).into_iter()
    }

    pub(super) fn loss_of(&self, volume: &Resource, uid: VolumeUid) -> Option<&Loss> {
        self.reservations.losses.get(&(Self::stable_name(volume)?, uid)).map(|it| &**it)
    }

    /// Returns the loss that a new volume makes up for: the latest, preferably of its reservation.
    pub(super) fn loss_replaced_by(&self, volume: &Resource) -> Option<&Loss> {
        let all = self.losses_of(&Self::stable_name(volume)?);
        all.max_by_key(|it| (it.volume.reservations == volume.reservations, it.at))
    }

    pub(crate) fn insert_loss(&mut self, loss: Arc<Loss>) {
        self.reservations.losses.insert_mut((loss.name.clone(), loss.uid), loss);
    }

    /// Records losses, and drops the oldest beyond the limit.
    pub(super) fn record_losses(&mut self, losses: Vec<Loss>) -> Vec<Effect> {
        let mut effects = Vec::new();
        for loss in losses.into_iter().map(Arc::new) {
            self.insert_loss(Arc::clone(&loss));
            effects.push(Effect::Change(Change::LossRecorded(loss)));
        }
        let excess = self.reservations.losses.size().saturating_sub(limits::LOSSES_MAX);
        if excess > 0 {
            let mut all = Vec::from_iter(self.reservations.losses.values().cloned());
            // Frameworks replace their volumes under other ids, and never confirm a loss.
            all.sort_by_key(|it| (it.creator.is_none(), it.at));
            effects.extend(all[..excess].iter().filter_map(|it| self.clear_loss(&it.name, it.uid)));
        }
        effects
    }

    pub(super) fn clear_loss(&mut self, name: &VolumeName, uid: VolumeUid) -> Option<Effect> {
        let key = (name.clone(), uid);
        let loss = Arc::clone(self.reservations.losses.get(&key)?);
        self.reservations.losses.remove_mut(&key);
        Some(Effect::Change(Change::LossCleared(loss)))
    }

    /// Confirms the selected losses.
    pub(crate) fn confirm_losses(&mut self, is_selected: impl Fn(&Loss) -> bool) -> Vec<Effect> {
        let all = self.reservations.losses.clone();
        let selected = all.values().filter(|it| is_selected(it));
        selected.filter_map(|it| self.clear_loss(&it.name, it.uid)).collect()
    }

    /// Makes a new copy that a backup will fill a copy of the lost volume of its name. The loss
    /// stands until that copy is complete.
    pub(crate) fn continue_lost(&mut self, agent_id: &AgentId, name: &VolumeName) -> Option<()> {
        let volume = self.agent(agent_id)?.total.find_volume(&name.0, &name.1)?;
        let loss = self.loss_replaced_by(volume)?;
        self.tag_copy((agent_id, name), Tag::of_copy(loss.uid, loss.saved_at))
    }

    pub(crate) fn change_volume(
        &mut self,
        now: Moment,
        command: &VolumeCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        match command {
            VolumeCommand::ConfirmLoss { volume, uid } => {
                let is_meant = |it: &Loss| it.uid == *uid && it.name.0 == volume.0;
                Ok((Response::Done, self.confirm_losses(is_meant)))
            }
            VolumeCommand::NoteImport { agent_id, volume } => {
                self.agent_mut(agent_id).into_iter().for_each(|agent| agent.note_used(volume));
                Ok((Response::Done, Vec::new()))
            }
            VolumeCommand::NoteBackup { agent_id, volume, uid } => {
                let tag = self.known_agent(agent_id)?.ownership.tags.get(volume);
                if tag.is_none_or(|it| it.uid != *uid) {
                    let reason = Code::OtherVolume(volume.0.clone(), volume.1.clone()).into();
                    let (agent_id, operation) = (agent_id.clone(), "NOTE_BACKUP".to_owned());
                    return Err(Rejection::Invalid { agent_id, operation, reason });
                }
                let agent = self.agent_mut(agent_id).expect("found above");
                // The backup of an old copy has no later write than that copy.
                agent.edit_history(volume, |it| it.saved_at = it.replaced_at.or(Some(now.wall)));
                Ok((Response::Done, Vec::new()))
            }
        }
    }

    /// Returns whether a returning agent's copy is older than one that was lost elsewhere.
    pub(crate) fn is_outdated_by_loss(&self, agent: &Agent, copy: &Resource) -> bool {
        let loss = agent.uid_of(copy).and_then(|uid| self.loss_of(copy, uid));
        loss.is_some_and(|it| it.checkpoint_id != agent.checkpoint_id)
    }

    /// Returns whether the volume of a returning agent's copy has gone on without it.
    pub(crate) fn has_continued_elsewhere(&self, agent: &Agent, copy: &Resource) -> bool {
        let others = agent.uid_of(copy).map(|uid| self.copies_with(uid, copy));
        self.is_outdated_by_loss(agent, copy)
            || others.into_iter().flatten().any(|(holder, it)| !holder.is_trashed(it))
    }
}
