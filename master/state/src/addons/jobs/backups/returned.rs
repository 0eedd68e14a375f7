//! Sets aside the copies of an adopted agent that were replaced while it was gone. Nothing uses or
//! destroys them until an operator chooses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resources::resource::Resource;

use super::{JobKind, JobPhase};
use crate::addons::services::holdings::{Holdings, owner};
use crate::addons::services::{Service, TRASH_GRACE};
use crate::reservations::ownership::locks::{Lock, LockKind, Part};
use crate::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::{Agent, GoneAgent, Moment, State};

impl State {
    /// `agent` is not stored yet. `outdated` has the names that other agents have taken meanwhile.
    pub(crate) fn set_aside_returned(
        &mut self,
        now: Moment,
        gone: &GoneAgent,
        agent: &mut Agent,
        outdated: &BTreeSet<VolumeName>,
    ) {
        self.addons.jobs.drains.remove_mut(&agent.checkpoint_id);
        // Its jobs failed when it was marked gone, and could not change these locks then.
        for (id, lock) in agent.ownership.locks.clone().iter() {
            match lock.kind {
                LockKind::Original | LockKind::Stopped => _ = agent.ownership.locks.remove_mut(id),
                LockKind::Incoming => agent.set_lock_kind(*id, LockKind::Discarded),
                LockKind::Discarded | LockKind::LeftBehind(_) | LockKind::Superseded => {}
            }
        }
        let mut instances: BTreeMap<(&str, u32), Vec<Resource>> = BTreeMap::new();
        let total = agent.total.clone();
        for (volume, name) in total.volumes().filter_map(|it| Some((it, volume_name(it)?))) {
            if let Some(Safeguard::Trashed { until, .. }) =
                agent.ownership.safeguards.get_mut(&name)
            {
                *until = (*until).max(now.clock + TRASH_GRACE);
            }
            if agent.is_copy_out_of_use(volume) {
                continue;
            }
            // Its DESTROY was cancelled with the other pending orders.
            let was_destroyed = gone.resources.find_volume(&name.0, &name.1).is_none();
            let instance = owner(volume).filter(|it| {
                self.service(it.service).is_some_and(|service| service.definition.role == name.0)
            });
            if let Some(it) = instance.filter(|_| !was_destroyed) {
                instances.entry((it.service, it.index)).or_default().push(volume.clone());
            } else if was_destroyed {
                let was_protected = agent.safeguard(volume) == Some(&Safeguard::Protected);
                let until = now.clock + TRASH_GRACE;
                let trashed = Safeguard::Trashed { until, principal: None, was_protected };
                agent.ownership.safeguards.insert_mut(name, trashed);
            } else if outdated.contains(&name) {
                agent.set_aside(volume, now.clock);
            }
        }
        for (instance, volumes) in instances {
            self.supersede_returned(gone, agent, instance, volumes);
        }
    }

    /// Locks the volumes of an instance that has continued elsewhere, as a recovery would have.
    fn supersede_returned(
        &mut self,
        gone: &GoneAgent,
        agent: &mut Agent,
        (name, index): (&str, u32),
        volumes: Vec<Resource>,
    ) -> Option<()> {
        let (mut service, holdings) =
            (Service::clone(self.service(name)?), Holdings::of(self, name));
        let home = self.site_of(&service, index).ok().flatten();
        if home.is_some_and(|it| it.agent_id == agent.id) {
            return None;
        }
        let site = holdings.sites(index).iter().find(|it| it.agent_id == agent.id)?;
        service.abandon(site, false);
        self.addons.services.insert_mut(name.to_owned(), Arc::new(service));
        // With the recovery's id, going back to this copy also gives up the backups since then.
        let recoveries = self.jobs().filter(|it| {
            (it.kind == JobKind::Recover && it.phase == JobPhase::Finished)
                && (it.service == name && it.index == index && it.ended_at >= Some(gone.at))
                && !agent.ownership.locks.contains_key(&it.id)
        });
        let id = recoveries.map(|it| it.id).min().unwrap_or_else(|| self.addons.jobs.next_id());
        self.addons.jobs.backups.last_id = self.addons.jobs.backups.last_id.max(Some(id));
        let parts = volumes.into_iter().map(|resource| Part { resource, depth: 0 }).collect();
        agent.ownership.locks.insert_mut(id, Lock { kind: LockKind::Superseded, parts });
        Some(())
    }
}
