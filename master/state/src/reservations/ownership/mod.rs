//! Ownership of an agent's reservations and volumes: the framework that made each, its lease, and
//! the purges that claim it. Every order updates these entries, so that none outlives its object
//! and attaches to a later one with the same name.
//!
//! - `holds.rs`: what a restore of the masters holds back
//! - `imports.rs`: new volumes that wait for their data
//! - `leases.rs`: reservations with a time to live
//! - `locks.rs`: the resources that moves have locked
//! - `purges.rs`: bulk removal by role, framework or label
//! - `reclaim.rs`: issues the orders that leases and purges need

pub mod holds;
mod imports;
pub mod leases;
pub(crate) mod locks;
pub mod purges;
mod reclaim;

use std::collections::BTreeSet;

use agent_protocol::copy::CopyReport;
use agent_protocol::transfer::JobId;
use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::volume_index::VolumeIndex;
use resources::types::id::{FrameworkId, Seq};

use self::holds::Holds;
use self::leases::Lease;
use self::locks::Lock;
use self::purges::{Claim, PurgeId};
pub use self::reclaim::ReclaimOrder;
use super::safeguards::{Safeguard, VolumeName, volume_name};
use super::volumes::tags::Tags;
use crate::agents::Agent;
use crate::operations::OrderContext;

/// The ownership data of one agent. An operator's plain, permanent reservation has no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ownership {
    /// Reservations that one framework made and no other caller has added to.
    pub(crate) reservers: PersistentMap<Stack, FrameworkId>,
    /// Volumes that frameworks created.
    pub(crate) creators: PersistentMap<VolumeName, FrameworkId>,
    pub(crate) leases: PersistentMap<Stack, Lease>,
    pub(crate) claims: PersistentMap<PurgeId, Claim>,
    pub(crate) locks: PersistentMap<JobId, Lock>,
    pub(crate) holds: Holds,
    /// Volumes that wait for an import, each with the first order of its declaration.
    pub(crate) imports: PersistentMap<VolumeName, Seq>,
    /// The stamps of the volumes, while a restore of the masters needs them.
    pub(crate) reports: PersistentMap<VolumeName, CopyReport>,
    /// Protected and trashed volumes. Snapshots store them in the agent's own row.
    pub(crate) safeguards: PersistentMap<VolumeName, Safeguard>,
    /// The uids and histories of the volumes.
    pub(crate) tags: Tags,
    /// Derived from the agent's total, and neither stored nor digested.
    pub(crate) volume_index: VolumeIndex,
}

impl Agent {
    /// Returns the framework that created a volume, or that alone reserved any other resource.
    #[must_use]
    pub fn owner(&self, resource: &Resource) -> Option<&FrameworkId> {
        match volume_name(resource) {
            Some(name) => self.ownership.creators.get(&name),
            None => self.reserver(&resource.reservations),
        }
    }

    /// Returns the framework that alone made a reservation.
    #[must_use]
    pub fn reserver(&self, stack: &Stack) -> Option<&FrameworkId> {
        self.ownership.reservers.get(stack)
    }

    /// Returns the volumes of a reservation and its refinements. Their order differs between
    /// masters, so `apply` must not depend on it.
    pub fn volumes_under<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = &'a Resource> {
        self.ownership.volume_index.under(&self.total, stack)
    }

    /// Brings the index of volumes up to date, which affects only the cost of lookups.
    pub(crate) fn index_volumes(&mut self) {
        if let Some(index) = self.ownership.volume_index.refreshed(&self.total) {
            self.ownership.volume_index = index;
        }
    }

    /// Returns the resources of a reservation and its refinements, volumes last.
    pub(crate) fn resources_under<'a>(
        &'a self,
        stack: &'a Stack,
    ) -> impl Iterator<Item = &'a Resource> {
        let mut seen = BTreeSet::new();
        let kinds = self.base.iter().filter(move |declared| seen.insert(&declared.name));
        let volumes = std::iter::once(stack).flat_map(|stack| self.volumes_under(stack));
        kinds.flat_map(|entry| self.total.reserved_under(stack, entry)).chain(volumes)
    }

    fn has_reservation(&self, stack: &Stack) -> bool {
        self.resources_under(stack).next().is_some()
    }

    /// Returns the stacks that have no resources.
    fn empty_stacks<'a>(&self, stacks: impl Iterator<Item = &'a Stack>) -> BTreeSet<Stack> {
        let stacks: BTreeSet<&Stack> = stacks.collect();
        stacks.into_iter().filter(|it| !self.has_reservation(it)).cloned().collect()
    }

    /// Returns the reservations that a framework's operation would newly create.
    pub(crate) fn new_reservations(
        &self,
        context: &OrderContext<'_>,
        operation: &Operation,
    ) -> BTreeSet<Stack> {
        let (Some(_), Operation::Reserve { resources, .. }) = (context.framework, operation) else {
            return BTreeSet::new();
        };
        self.empty_stacks(resources.iter().map(|resource| &resource.reservations))
    }

    /// Updates owners, leases and claims for an order that was just applied to the total.
    pub(crate) fn update_ownership(
        &mut self,
        context: &OrderContext<'_>,
        order: &Operation,
        new_stacks: &BTreeSet<Stack>,
    ) {
        self.index_volumes();
        self.update_claims(order);
        self.on_order_issued(order);
        let owner = context.framework.map(|(id, _)| id);
        match order {
            Operation::Reserve { resources, source } => {
                self.remove_emptied(source);
                for stack in resources.iter().map(|resource| &resource.reservations) {
                    self.renew_lease(stack, context.now.clock);
                    // Also renew the reservations that this one refines, which a move may have just
                    // created.
                    for depth in 1..stack.len() {
                        self.renew_lease(&stack[..depth].to_vec().into(), context.now.clock);
                    }
                    if let Some(owner) = owner.filter(|_| new_stacks.contains(stack)) {
                        self.ownership.reservers.insert_mut(stack.clone(), owner.clone());
                    } else if self.reserver(stack) != owner {
                        self.ownership.reservers.remove_mut(stack);
                    }
                }
            }
            Operation::Unreserve { resources } => self.remove_emptied(resources),
            Operation::Create { volumes } => {
                self.remove_creators(volumes);
                self.drop_imports(volumes);
                let Some(owner) = owner else { return };
                for name in volumes.iter().filter_map(volume_name) {
                    self.ownership.creators.insert_mut(name, owner.clone());
                }
            }
            Operation::Destroy { volumes } => self.remove_creators(volumes),
            Operation::Grow { .. } | Operation::Shrink { .. } | Operation::Launch(_) => {}
        }
    }

    /// Drops the owner and lease of each reservation that taking these resources emptied.
    fn remove_emptied(&mut self, consumed: &[Resource]) {
        self.remove_creators(consumed);
        let has_entry =
            |stack: &&Stack| self.reserver(stack).is_some() || self.lease(stack).is_some();
        let stacks = consumed.iter().map(|resource| &resource.reservations);
        let emptied = self.empty_stacks(stacks.filter(has_entry));
        for stack in &emptied {
            self.ownership.reservers.remove_mut(stack);
            self.ownership.leases.remove_mut(stack);
        }
    }

    fn remove_creators(&mut self, volumes: &[Resource]) {
        for name in volumes.iter().filter_map(volume_name) {
            self.ownership.creators.remove_mut(&name);
        }
    }
}
