//! Makes a job's new copy the current one, and takes the old copy out of use.

use std::time::Duration;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::id::{AgentId, CheckpointId, Principal};

use crate::addons::services::TRASH_GRACE;
use crate::command::{Effect, level};
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::{Moment, State};

/// What becomes of the old copy.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    /// It equals the new copy. It stays in the trash for this long, and can be restored only if
    /// the new copy is lost.
    LeftBehind(Duration),
    /// An operator has asked for other data.
    Trashed,
    /// It may be newer than the new copy, so nothing uses or destroys it until an operator chooses.
    Superseded,
}

/// A switch whose conditions have been checked.
pub(super) struct Switch<'a> {
    /// The id of the lock on the new copy.
    pub(super) lock: JobId,
    pub(super) target: &'a CheckpointId,
    /// The old volumes, by agent.
    pub(super) old: Vec<(AgentId, Vec<Resource>)>,
    /// Returns the new volume that takes the place of an old one.
    pub(super) successor: &'a dyn Fn(&Resource) -> Option<VolumeName>,
    pub(super) fate: Fate,
    pub(super) principal: Option<&'a Principal>,
}

impl State {
    /// Unlocks the new copy and retires the old one. Protection passes to the new volumes.
    pub(super) fn switch(&mut self, now: Moment, switch: Switch<'_>) -> Vec<Effect> {
        let Switch { lock, target, old, successor, fate, principal } = switch;
        let mut protected = Vec::new();
        for (agent, volumes) in old.iter().filter_map(|(id, it)| Some((self.agent(id)?, it))) {
            let is_protected = |it: &&Resource| agent.safeguard(it) == Some(&Safeguard::Protected);
            protected.extend(volumes.iter().filter(is_protected).filter_map(successor));
        }
        let target_id = self.agents.by_checkpoint.get(target).cloned();
        for (agent_id, volumes) in &old {
            for (volume, name) in volumes.iter().filter_map(|it| Some((it, volume_name(it)?))) {
                let Some((target_id, new)) = target_id.as_ref().zip(successor(volume)) else {
                    continue;
                };
                self.note_switch(now, (agent_id, &name), (target_id, &new));
            }
        }
        let agent = self.agent_by_checkpoint_mut(target).expect("a job fails without its target");
        agent.ownership.locks.remove_mut(&lock);
        for name in protected {
            agent.ownership.safeguards.insert_mut(name, Safeguard::Protected);
        }
        agent.bump_version(now.index);
        let mut effects = vec![Effect::CapacityChanged(agent.id.clone())];

        let keeps_protection = self.level >= level::TRASHED_PROTECTION;
        for (agent_id, volumes) in old {
            let Some(agent) = self.agent_mut(&agent_id) else { continue };
            agent.bump_version(now.index);
            match fate {
                Fate::LeftBehind(grace) => {
                    let names = Vec::from_iter(volumes.iter().filter_map(volume_name));
                    let (safeguards, until) = (&mut agent.ownership.safeguards, now.clock + grace);
                    for name in &names {
                        let was_protected =
                            keeps_protection && safeguards.get(name) == Some(&Safeguard::Protected);
                        let principal = principal.cloned();
                        let trashed = Safeguard::Trashed { until, principal, was_protected };
                        safeguards.insert_mut(name.clone(), trashed);
                    }
                    agent.set_lock_kind(lock, LockKind::LeftBehind(target.clone()));
                    let source = agent.checkpoint_id.clone();
                    self.redirect_left_behind(&names, &source, target);
                    effects.extend(self.release_leftovers(now, &agent_id));
                }
                Fate::Trashed => {
                    agent.put_in_trash(&volumes, now.clock + TRASH_GRACE, principal);
                    agent.unclaim(&volumes);
                }
                Fate::Superseded => {
                    agent.unclaim(&volumes);
                    let parts = volumes.into_iter().map(|resource| Part { resource, depth: 0 });
                    let kept = Lock { kind: LockKind::Superseded, parts: parts.collect() };
                    agent.ownership.locks.insert_mut(lock, kept);
                }
            }
            effects.push(Effect::CapacityChanged(agent_id));
        }
        effects
    }
}
