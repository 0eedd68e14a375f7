//! Destroys and unreserves what ended jobs have left: the target's copy of a job that did not
//! finish, and the source's reservations of one that did. A volume that was left behind is the
//! trash's to destroy, and its disk is unreserved afterwards.

use agent_protocol::transfer::JobId;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::AgentId;

use crate::agents::Agent;
use crate::command::moves::MoveRequest;
use crate::command::{Effect, Rejection};
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::safeguards::volume_name;
use crate::{Moment, State};

impl Agent {
    /// Returns whether `MoveCommand::Release` would release something now.
    #[must_use]
    pub fn has_leftovers(&self) -> bool {
        self.ownership.locks.values().any(|lock| self.can_release(lock))
    }

    fn can_release(&self, lock: &Lock) -> bool {
        lock.is_leftover()
            && !self.is_awaited()
            && !(self.holds_deletions() && lock.kind == LockKind::Discarded)
            && lock.parts.iter().any(|part| !self.is_retained(lock, part))
            && self.accepts_operations().is_ok()
            && self.check_pending_limit().is_ok()
            && !self.has_unknown_processes()
    }

    fn is_retained(&self, lock: &Lock, part: &Part) -> bool {
        lock.keeps_volumes() && self.volume_named_like(&part.resource).is_some()
    }

    pub(super) fn volume_named_like(&self, volume: &Resource) -> Option<&Resource> {
        let (role, id) = volume_name(volume)?;
        self.total.find_volume(&role, &id)
    }
}

impl State {
    /// Releases what is due on an agent.
    pub(super) fn release_leftovers(&mut self, now: Moment, agent_id: &AgentId) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(agent) = self.agent(agent_id) else { return effects };
        let due = agent.ownership.locks.iter().filter(|(_, lock)| agent.can_release(lock));
        let due: Vec<(JobId, Lock)> = due.map(|(id, lock)| (*id, lock.clone())).collect();
        for (id, lock) in due {
            // The lock would reject the operations below.
            self.agent_mut(agent_id).expect("found above").ownership.locks.remove_mut(&id);
            let mut parts = Vec::new();
            for part in &lock.parts {
                if self.agent(agent_id).is_some_and(|agent| agent.is_retained(&lock, part)) {
                    parts.push(part.clone());
                } else {
                    let rest = self.release_part(now, id, agent_id, part, &mut effects);
                    parts.extend(rest.map(|resource| Part { resource, depth: part.depth }));
                }
            }
            if !parts.is_empty() {
                let agent = self.agent_mut(agent_id).expect("found above");
                agent.ownership.locks.insert_mut(id, Lock { kind: lock.kind, parts });
            }
            effects.push(Effect::CapacityChanged(agent_id.clone()));
        }
        effects
    }

    /// Destroys and unreserves one part. Returns what has to wait for a later command.
    fn release_part(
        &mut self,
        now: Moment,
        id: JobId,
        agent_id: &AgentId,
        part: &Part,
        effects: &mut Vec<Effect>,
    ) -> Option<Resource> {
        if let Some(volume) = self.agent(agent_id)?.volume_named_like(&part.resource).cloned() {
            let destroy = Operation::Destroy { volumes: vec![volume] };
            if self
                .order_for_job(now, (super::JOB_PREFIX, id), agent_id, &destroy, effects)
                .is_err()
            {
                return Some(part.resource.clone());
            }
        }
        let mut reserved = part.resource.to_plain_disk();
        while reserved.reservations.len() > part.depth && reserved.is_dynamically_reserved() {
            let unreserve = Operation::Unreserve { resources: vec![reserved.clone()] };
            match self.order_for_job(now, (super::JOB_PREFIX, id), agent_id, &unreserve, effects) {
                Ok(_) => reserved = reserved.pop_reservation(),
                Err(Rejection::Overloaded { .. }) => return Some(reserved),
                // The RESERVE failed on the agent, or an operator has taken the amount since.
                Err(_) => break,
            }
        }
        None
    }

    /// Destroys the copies of these volumes that earlier moves left on an agent, so that the
    /// volumes can move back to it.
    pub(super) fn release_older_copies(
        &mut self,
        now: Moment,
        source: &Agent,
        request: &MoveRequest,
        volumes: &[Resource],
    ) -> Vec<Effect> {
        let target_id = &request.target;
        let Some(target) = self.agent(target_id) else { return Vec::new() };
        if self.has_volume_records() {
            let copies = self.copies_lost_by_move(request).into_iter();
            let copies = copies.filter_map(|it| Some((target.job_of(it)?, it.clone())));
            let mut effects = Vec::new();
            for (id, copy) in Vec::from_iter(copies) {
                let destroy = Operation::Destroy { volumes: vec![copy] };
                // If the copy has to stay, the move is refused because its id is taken.
                _ = self.order_for_job(
                    now,
                    (super::JOB_PREFIX, id),
                    target_id,
                    &destroy,
                    &mut effects,
                );
            }
            effects.extend(self.release_leftovers(now, target_id));
            return effects;
        }
        let older = target.ownership.locks.iter().filter(|(_, lock)| {
            lock.moved_to() == Some(&source.checkpoint_id)
                && volumes.iter().any(|volume| lock.covers(volume))
        });
        let older: Vec<JobId> = older.map(|(id, _)| *id).collect();
        for id in older {
            self.agent_mut(target_id).expect("found above").set_lock_kind(id, LockKind::Discarded);
        }
        self.release_leftovers(now, target_id)
    }
}
