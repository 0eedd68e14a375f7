//! What the locks of jobs forbid: using the copy that is not current, and changing either copy
//! while the job runs.

use agent_protocol::transfer::JobId;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, CheckpointId};

use crate::State;
use crate::agents::Agent;
use crate::command::Rejection;
use crate::reservations::ownership::locks::{Lock, LockKind};
use crate::reservations::safeguards::{SafeguardKind, VolumeName, volume_name};

impl Agent {
    /// Returns this agent's copies of the volumes of a job, in the same order on both agents.
    #[must_use]
    pub fn volumes_of_job(&self, id: JobId) -> Vec<Resource> {
        self.ownership.locks.get(&id).into_iter().flat_map(Lock::volumes).cloned().collect()
    }

    /// Returns the resources that jobs withhold from offers.
    #[must_use]
    pub fn withheld_by_jobs(&self) -> Resources {
        let locks = self.ownership.locks.values().filter(|lock| lock.kind != LockKind::Original);
        locks.flat_map(Lock::resources).collect()
    }

    /// Returns the disk of the volumes that a job's target has failed to create. The lock still
    /// names the volumes, so the leader must also keep this disk out of offers until its release.
    #[must_use]
    pub fn disk_of_uncreated_copies(&self) -> Resources {
        let locks = self.ownership.locks.values();
        let targets = locks.filter(|lock| lock.is_inactive() && !lock.keeps_volumes());
        let volumes = targets.flat_map(Lock::volumes);
        let missing = volumes.filter(|volume| self.volume_named_like(volume).is_none());
        missing.map(Resource::to_plain_disk).filter(|disk| self.total.contains_one(disk)).collect()
    }

    /// Checks that no job is copying from or to these volumes.
    ///
    /// # Errors
    /// Names the locked volumes.
    pub fn check_not_locked(&self, volumes: &[Resource]) -> Result<(), Rejection> {
        let locks = || self.ownership.locks.values().filter(|lock| !lock.keeps_volumes());
        let locked = volumes.iter().filter(|volume| locks().any(|lock| lock.covers(volume)));
        self.reject_guarded(SafeguardKind::Moving, locked.cloned().collect())
    }

    /// Replaces a left-over volume by its disk when an order ends it, so that the lock never passes
    /// to a later volume with the same id.
    pub(crate) fn update_locks(&mut self, order: &Operation) {
        let (Operation::Create { volumes } | Operation::Destroy { volumes }) = order else {
            return;
        };
        for volume in volumes {
            let mut locks = self.ownership.locks.iter();
            let found = locks.find(|(_, lock)| lock.is_leftover() && lock.covers(volume));
            let Some(id) = found.map(|(id, _)| *id) else { continue };
            drop(locks);
            let Some(lock) = self.ownership.locks.get_mut(&id) else { continue };
            let name = volume_name(volume);
            for part in lock.parts.iter_mut().filter(|part| volume_name(&part.resource) == name) {
                part.resource = part.resource.to_plain_disk();
            }
        }
    }
}

impl State {
    /// Makes restored volumes that moves left behind the current copies.
    pub(crate) fn unlock_restored(&mut self, agent_id: &AgentId, volumes: &[Resource]) {
        for name in volumes.iter().filter_map(volume_name) {
            let Some(agent) = self.agent(agent_id) else { return };
            let found = agent.ownership.locks.iter().find_map(|(id, lock)| {
                lock.moved_to().filter(|_| lock.has_volume(&name)).map(|to| (*id, to.clone()))
            });
            let Some((id, lost)) = found else { continue };
            let current = agent.checkpoint_id.clone();
            let agent = self.agent_mut(agent_id).expect("found above");
            let lock = agent.ownership.locks.get_mut(&id).expect("found above");
            lock.parts.retain(|part| volume_name(&part.resource).as_ref() != Some(&name));
            if lock.parts.is_empty() {
                agent.ownership.locks.remove_mut(&id);
            }
            self.redirect_left_behind(&[name], &lost, &current);
        }
    }

    /// Records in all older copies of these volumes that the current copy has changed its agent.
    /// Visits every agent.
    pub(super) fn redirect_left_behind(
        &mut self,
        names: &[VolumeName],
        from: &CheckpointId,
        to: &CheckpointId,
    ) {
        let mut older = Vec::new();
        for agent in self.agents() {
            for (id, lock) in agent.ownership.locks.iter() {
                if lock.moved_to() == Some(from) && names.iter().any(|name| lock.has_volume(name)) {
                    older.push((agent.id.clone(), *id));
                }
            }
        }
        for (agent_id, id) in older {
            let agent = self.agent_mut(&agent_id).expect("found above");
            agent.set_lock_kind(id, LockKind::LeftBehind(to.clone()));
        }
    }
}

impl Agent {
    pub(super) fn set_lock_kind(&mut self, id: JobId, kind: LockKind) {
        if let Some(lock) = self.ownership.locks.get_mut(&id) {
            lock.kind = kind;
        }
    }
}
