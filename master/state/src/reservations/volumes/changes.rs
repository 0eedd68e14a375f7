//! Updates the records of volumes after each command, and derives their events. It compares the
//! agents before and after the command, so no job can forget to announce a change or a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::containers::trie::Trie;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, VolumeUid};

use super::tags::{Destroyed, Ending, Tag};
use super::{CopyChange, CopyState, Loss, LossCause};
use crate::command::{Change, CommandKind, Effect};
use crate::operations::{OperationRecord, OperationState};
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::{
    Safeguard, SafeguardAction, SafeguardChange, VolumeName, volume_name,
};
use crate::{Agent, Moment, State};

/// The state before a command, for `review_volumes`.
pub(crate) struct Before {
    agents: Trie<AgentId, Arc<Agent>>,
    /// The volumes that wait for the trash, of the services that the command may change.
    discarded: BTreeSet<(AgentId, VolumeName)>,
}

/// Returns the entries that only one of two versions of a map has.
fn differing<'a, K: Ord, V: PartialEq>(
    old: &'a PersistentMap<K, V>,
    new: &'a PersistentMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let sides = [(old, new), (new, old)].into_iter().filter(|_| !old.ptr_eq(new));
    sides.flat_map(|(own, other)| own.iter().filter(|(key, it)| other.get(*key) != Some(*it)))
}

/// Returns the names of the volumes whose state may differ between two versions of an agent.
fn touched(kind: &CommandKind, old: Option<&Agent>, new: &Agent) -> BTreeSet<VolumeName> {
    let Some(old) = old else { return new.total.volumes().filter_map(volume_name).collect() };
    let (before, after) = (&old.ownership, &new.ownership);
    // Comparing all safeguards for each of many such commands would take quadratic time.
    if let CommandKind::Safeguard { agent_id, volumes, .. } = kind
        && *agent_id == new.id
    {
        return volumes.iter().filter_map(volume_name).collect();
    }
    let locked = differing(&before.locks, &after.locks).flat_map(|it| Lock::volumes(it.1));
    let lists = [&old.unavailable, &new.unavailable];
    let unavailable = lists.into_iter().filter(|_| lists[0] != lists[1]).flatten();
    let changed = new.total.changes_since(&old.total).into_iter().flatten();
    let guarded = differing(&before.safeguards, &after.safeguards).map(|it| it.0);
    let names = guarded.chain(differing(&before.imports, &after.imports).map(|it| it.0));
    locked.chain(unavailable).chain(changed).filter_map(volume_name).chain(names.cloned()).collect()
}

impl State {
    /// Keeps the agents for `review_volumes`. That makes the next write copy an agent, so the
    /// frequent commands that change volumes only by orders go without.
    pub(crate) fn before_review(&self, kind: &CommandKind) -> Option<Before> {
        let only_orders = matches!(
            kind,
            CommandKind::Operate { .. }
                | CommandKind::Transact { .. }
                | CommandKind::Declare { .. }
                | CommandKind::Accept { .. }
                | CommandKind::EmptyTrash { .. }
                | CommandKind::Reclaim { .. }
                | CommandKind::Confirm { .. }
                | CommandKind::Kill { .. }
                | CommandKind::UpdateTasks { .. }
                | CommandKind::AcknowledgeTask { .. }
                | CommandKind::AcknowledgeOperation { .. }
        );
        (self.has_volume_records() && (!only_orders || self.may_be_outdated())).then(|| Before {
            agents: self.agents.by_id.clone(),
            discarded: self.discarded_in_reach(kind),
        })
    }

    /// Brings the records up to date after a command, and appends their events to its effects.
    pub(crate) fn review_volumes(
        &mut self,
        now: Moment,
        kind: &CommandKind,
        before: Option<Before>,
        effects: &mut Vec<Effect>,
    ) {
        if !self.has_volume_records() {
            return;
        }
        let (mut events, mut announced) = (Vec::new(), BTreeSet::new());
        for effect in effects.iter() {
            if let Effect::Order(record) = effect {
                self.review_order(now, record, &mut events);
            } else if let Effect::Change(Change::SafeguardChanged(it)) = effect {
                let names = it.volumes.iter().filter_map(volume_name);
                announced.extend(names.map(|name| (it.agent_id.clone(), name)));
            }
        }
        if let Some(before) = before {
            self.review_agents(now, kind, (&before, &announced), &mut events);
        }
        effects.append(&mut events);
    }

    /// `announced` has the volumes whose safeguard has an event already.
    fn review_agents(
        &mut self,
        now: Moment,
        kind: &CommandKind,
        (before, announced): (&Before, &BTreeSet<(AgentId, VolumeName)>),
        events: &mut Vec<Effect>,
    ) {
        let (after, discarded) = (self.agents.by_id.clone(), self.discarded_in_reach(kind));
        let flipped = BTreeSet::from_iter(discarded.symmetric_difference(&before.discarded));
        let unwritten = flipped
            .iter()
            .map(|(id, _)| (before.agents.get(id).map(|it| &**it), after.get(id).map(|it| &**it)));
        // An agent that continues under a new id keeps its work directory.
        let mut versions = BTreeMap::<_, (Option<&Agent>, Option<&Agent>)>::new();
        for (old, new) in after.writes_since(&before.agents).chain(unwritten) {
            old.inspect(|it| versions.entry(&it.checkpoint_id).or_default().0 = Some(it));
            new.inspect(|it| versions.entry(&it.checkpoint_id).or_default().1 = Some(it));
        }
        for (old, new) in versions.into_values() {
            if let Some(new) = new {
                let mut names = touched(kind, old, new);
                names.extend(flipped.iter().filter(|it| it.0 == new.id).map(|it| it.1.clone()));
                for key in names.into_iter().map(|name| (new.id.clone(), name)) {
                    if !announced.contains(&key) {
                        events.extend(self.safeguard_event(old, new, &key.1));
                    }
                    let mut earlier = old.and_then(|it| self.copy_change(it, &key.1));
                    if let Some((old, it)) =
                        old.zip(earlier.as_mut()).filter(|_| flipped.contains(&key))
                    {
                        let was_discarded = before.discarded.contains(&key);
                        let own = old.recorded_state(&it.volume);
                        it.state = Some(if was_discarded { CopyState::Trashed } else { own });
                    }
                    self.review_copy(now, (old, new), (&key.1, earlier), events);
                }
            } else if let Some(old) = old {
                let lost = old.total.volumes();
                let lost = lost.filter_map(|it| self.loss_by(now, old, it, LossCause::AgentGone));
                events.extend(self.record_losses(lost.collect()));
            }
        }
    }

    fn copy_change(&self, agent: &Agent, (role, id): &VolumeName) -> Option<CopyChange> {
        let volume = agent.total.find_volume(role, id)?;
        Some(CopyChange {
            agent_id: agent.id.clone(),
            volume: volume.clone(),
            uid: agent.uid_of(volume),
            state: Some(self.recorded_state(agent, volume)),
            awaits_import: agent.awaits_import(volume),
        })
    }

    /// Returns the loss of a copy that has left the state without a DESTROY, if it was needed.
    fn loss_by(&self, now: Moment, old: &Agent, copy: &Resource, cause: LossCause) -> Option<Loss> {
        let is_needed = old.has_all_data(copy)
            && !self.recorded_state(old, copy).is_given_up()
            && !self.has_instance_left(old, copy);
        let goes_on = |tag| self.goes_on_elsewhere(old, (copy, tag), cause);
        let tag = old.tag(copy).filter(|tag| is_needed && !goes_on(tag))?;
        old.loss(now, (copy, tag), old.owner(copy), cause)
    }

    /// Returns whether a volume has a complete copy in use on another agent, and so is not lost.
    fn goes_on_elsewhere(
        &self,
        agent: &Agent,
        (copy, tag): (&Resource, &Tag),
        cause: LossCause,
    ) -> bool {
        // Restored masters do not know of the moves after their backup.
        let may_have_others = tag.history().is_copied || agent.has_holds();
        may_have_others
            && self.namesakes(copy).into_iter().any(|(holder, it)| {
                holder.checkpoint_id != agent.checkpoint_id
                    && holder.uid_of(it).is_some_and(|uid| cause.is_ended_by(tag.uid, uid))
                    && holder.has_all_data(it)
                    // A declared volume stays current after its instance has left it.
                    && holder.history(it).replaced_at.is_none()
                    && !self.recorded_state(holder, it).is_given_up()
            })
    }

    fn review_order(&mut self, now: Moment, record: &OperationRecord, events: &mut Vec<Effect>) {
        if let Operation::Destroy { volumes } = &record.operation {
            for volume in volumes {
                events.extend(self.review_destroy(now, record, volume).into_iter().flatten());
            }
        } else if let Operation::Create { volumes } = &record.operation
            && !self.reservations.losses.is_empty()
        {
            // Files and services create an empty volume only after a confirmation, and any other
            // CREATE is one.
            for volume in volumes {
                let agent = self.agent(&record.agent_id).filter(|it| it.has_all_data(volume));
                let loss = agent.and_then(|_| self.loss_replaced_by(volume));
                let Some((name, uid)) = loss.map(|it| (it.name.clone(), it.uid)) else { continue };
                events.extend(self.clear_loss(&name, uid));
            }
        }
    }

    fn review_destroy(
        &mut self,
        now: Moment,
        record: &OperationRecord,
        volume: &Resource,
    ) -> Option<Vec<Effect>> {
        let (agent, key) = (self.agent(&record.agent_id)?, (volume_name(volume)?, record.seq));
        let Destroyed { tag, ending, was_unavailable } =
            agent.ownership.tags.destroyed.get(&key)?;
        let cause = if *was_unavailable { LossCause::Destroyed } else { LossCause::Unreported };
        // An instance that has gone on with a later volume, even on this agent, misses nothing.
        let is_replaced = || {
            let mut later = self.copies_of_instance(volume).into_iter().flatten();
            later.any(|(holder, it)| self.copy_state(holder, it) == CopyState::Current)
        };
        match ending {
            Ending::Lost(creator)
                if !is_replaced()
                    && !self.goes_on_elsewhere(agent, (volume, tag), cause)
                    && !self.is_discarded_by_service(agent, volume)
                    && !self.has_instance_left(agent, volume) =>
            {
                let loss = agent.loss(now, (volume, tag), creator.as_ref(), cause)?;
                Some(self.record_losses(vec![loss]))
            }
            // The old copies of a deleted volume wait for no successor.
            Ending::Deleted if tag.history().is_copied => {
                self.edit_copies(tag.uid, volume, |agent, _, name| {
                    agent.edit_history(name, |it| it.replaced_at = None);
                });
                None
            }
            Ending::Lost(_) | Ending::Deleted | Ending::Spare => None,
        }
    }

    fn edit_copies(
        &mut self,
        uid: VolumeUid,
        like: &Resource,
        edit: impl Fn(&mut Agent, &Resource, &VolumeName),
    ) {
        let copies = self.copies_with(uid, like).into_iter();
        for (id, copy) in Vec::from_iter(copies.map(|(agent, it)| (agent.id.clone(), it.clone()))) {
            if let Some((agent, name)) = self.agent_mut(&id).zip(volume_name(&copy)) {
                edit(agent, &copy, &name);
            }
        }
    }

    /// Returns the event for a safeguard that a job or an adoption has changed.
    fn safeguard_event(
        &self,
        old: Option<&Agent>,
        new: &Agent,
        name: &VolumeName,
    ) -> Option<Effect> {
        let volume = new.total.find_volume(&name.0, &name.1)?;
        let (before, after) = (old.and_then(|it| it.safeguard(volume)), new.safeguard(volume));
        let is_same = old.and_then(|it| it.uid(name)) == new.uid(name);
        let action = match (before.filter(|_| is_same), after) {
            (None | Some(Safeguard::Protected), Some(Safeguard::Trashed { until, .. })) => {
                SafeguardAction::Trash { grace: until.since(self.clock) }
            }
            (Some(Safeguard::Trashed { .. }), None | Some(Safeguard::Protected)) => {
                SafeguardAction::Restore
            }
            (None, Some(Safeguard::Protected)) => SafeguardAction::Protect,
            (Some(Safeguard::Protected), None) => SafeguardAction::Unprotect,
            (None, None) | (Some(_), Some(_)) => return None,
        };
        let (agent_id, volumes) = (new.id.clone(), vec![volume.clone()]);
        let change = SafeguardChange { agent_id, volumes, action };
        Some(Effect::Change(Change::SafeguardChanged(Box::new(change))))
    }

    fn review_copy(
        &mut self,
        now: Moment,
        (old, new): (Option<&Agent>, &Agent),
        (name, earlier): (&VolumeName, Option<CopyChange>),
        events: &mut Vec<Effect>,
    ) -> Option<()> {
        // Only a registration or a reconciliation adds or removes a volume without an order.
        let Some(volume) = new.total.find_volume(&name.0, &name.1) else {
            new.ownership.tags.get(name)?;
            self.agent_mut(&new.id)?.ownership.tags.remove(name);
            let (old, copy) = old.zip(earlier)?;
            let loss = self.loss_by(now, old, &copy.volume, old.cause_of_absence(&copy.volume)?)?;
            events.extend(self.record_losses(vec![loss]));
            return None;
        };
        if new.tag(volume).is_none() {
            let stamped = new.ownership.reports.get(name).and_then(|it| it.stamp.uid);
            let tag = stamped.map_or_else(|| new.first_tag(name), |uid| Tag::of_copy(uid, None));
            self.agent_mut(&new.id)?.ownership.tags.insert(name.clone(), tag);
        }
        let change = self.copy_change(self.agent(&new.id)?, name)?;
        let facts = |it: &CopyChange| (it.uid, it.state, it.awaits_import);
        if earlier.as_ref().is_some_and(|it| facts(it) == facts(&change)) {
            return None;
        }
        let is_in_use = |it: &CopyChange| {
            !it.awaits_import && it.state.is_some_and(|state: CopyState| !state.is_given_up())
        };
        let is_reinstated = is_in_use(&change) && !earlier.as_ref().is_some_and(is_in_use);
        let uid = change.uid?;
        events.push(Effect::Change(Change::CopyChanged(Box::new(change))));
        if is_reinstated {
            let is_filled = old.is_some_and(|it| earlier.is_some() && !it.has_all_data(volume));
            events.extend(self.reinstate_copy(now, (&new.id, volume, uid), is_filled)?);
        }
        Some(())
    }

    /// Ends the loss of a volume that has a current copy again. `is_filled` says that this copy has
    /// just got its data.
    fn reinstate_copy(
        &mut self,
        now: Moment,
        (agent_id, volume, uid): (&AgentId, &Resource, VolumeUid),
        is_filled: bool,
    ) -> Option<Vec<Effect>> {
        self.agent_mut(agent_id)?.edit_history(&volume_name(volume)?, |it| it.replaced_at = None);
        if let Some(saved_at) =
            self.loss_of(volume, uid).filter(|_| is_filled).map(|it| it.saved_at)
            && !Self::is_instance_volume(volume)
        {
            // An old copy may have writes that the backup lacks, so only an operator may choose.
            self.edit_copies(uid, volume, |agent, copy, _| {
                if agent.is_trashed(copy) && agent.history(copy).replaced_at > saved_at {
                    agent.set_aside(copy, now.clock);
                }
            });
        }
        let name = Self::stable_name(volume)?;
        // An instance has one volume of each name, whereas a framework may have many.
        let ended = self
            .losses_of(&name)
            .filter(|it| it.cause.is_ended_by(it.uid, uid) || Self::is_instance_volume(volume));
        let ended = Vec::from_iter(ended.map(|it| it.uid));
        Some(ended.into_iter().filter_map(|uid| self.clear_loss(&name, uid)).collect())
    }

    /// Drops or restores the tags of an order that has just settled.
    pub(crate) fn settle_tags(&mut self, record: &OperationRecord) -> Vec<Effect> {
        let is_finished = record.state == OperationState::Finished;
        let volumes = match &record.operation {
            Operation::Create { volumes } if !is_finished => volumes,
            Operation::Destroy { volumes } => volumes,
            Operation::Create { .. }
            | Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => return Vec::new(),
        };
        // The tags of a gone agent stay as they are for its adoption.
        let has_tags = self.has_volume_records() && record.state != OperationState::GoneByOperator;
        let mut events = Vec::new();
        for volume in volumes.iter().filter(|_| has_tags) {
            events.extend(self.settle_tag(record, volume, is_finished).into_iter().flatten());
        }
        events
    }

    fn settle_tag(
        &mut self,
        record: &OperationRecord,
        volume: &Resource,
        is_finished: bool,
    ) -> Option<Vec<Effect>> {
        let (agent, key) = (self.agent_mut(&record.agent_id)?, (volume_name(volume)?, record.seq));
        let exists = agent.total.find_volume(&key.0.0, &key.0.1).is_some();
        let Some(Destroyed { tag, .. }) = agent.ownership.tags.destroyed.get(&key).cloned() else {
            if !exists {
                agent.ownership.tags.remove(&key.0);
            }
            return None;
        };
        agent.ownership.tags.destroyed.remove_mut(&key);
        let uid = tag.uid;
        if is_finished {
            let (agent_id, volume, uid) = (agent.id.clone(), volume.clone(), Some(uid));
            let change = CopyChange { agent_id, volume, uid, state: None, awaits_import: false };
            return Some(vec![Effect::Change(Change::CopyChanged(Box::new(change)))]);
        }
        exists.then(|| agent.ownership.tags.insert(key.0.clone(), tag))?;
        let change = self.copy_change(self.agent(&record.agent_id)?, &key.0)?;
        let change = Effect::Change(Change::CopyChanged(Box::new(change)));
        let is_own = self.loss_of(volume, uid).is_some_and(|it| it.agent_id == record.agent_id);
        let cleared =
            Self::stable_name(volume).filter(|_| is_own).and_then(|it| self.clear_loss(&it, uid));
        Some([change].into_iter().chain(cleared).collect())
    }
}

impl Agent {
    /// Returns why a volume that a reconciliation forgets is lost, unless another agent has it.
    fn cause_of_absence(&self, volume: &Resource) -> Option<LossCause> {
        if !self.is_unreconciled() {
            return Some(LossCause::Forgotten);
        }
        // Restored masters cannot tell a deletion from a move to an agent that never reports.
        // Frameworks delete volumes all the time, and instances have holds of their own.
        let is_of_operator = self.owner(volume).is_none() && !State::is_instance_volume(volume);
        is_of_operator.then_some(LossCause::Unreported)
    }

    /// An agent forgets that a name was unavailable when it creates or destroys that volume.
    pub(crate) fn note_executed(&mut self, operation: &Operation) {
        if let Operation::Create { volumes } | Operation::Destroy { volumes } = operation
            && !self.unavailable.is_empty()
        {
            let names = BTreeSet::from_iter(volumes.iter().map(volume_name));
            let rest = self.unavailable.iter().filter(|it| !names.contains(&volume_name(it)));
            self.unavailable = rest.cloned().collect();
        }
    }
}
