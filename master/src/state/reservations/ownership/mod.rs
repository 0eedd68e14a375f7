//! Ownership of an agent's reservations and volumes: the framework that made each, its lease, and
//! the purges that claim it. Every order updates these entries, so that none outlives its object
//! and attaches to a later one with the same name.
//!
//! - `leases.rs`: reservations with a time to live
//! - `purges.rs`: bulk removal by role, framework or label
//! - `reclaim.rs`: issues the orders that leases and purges need

pub mod leases;
pub mod purges;
mod reclaim;

use std::collections::{BTreeMap, BTreeSet};

use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::{Reservation, Resource};
use resources::types::id::FrameworkId;

use self::leases::Lease;
use self::purges::{Claim, PurgeId};
pub use self::reclaim::Reclaimed;
use super::safeguards::{Safeguard, VolumeName, name_of};
use crate::state::agents::Agent;
use crate::state::operations::Stamp;

/// The ownership data of one agent. An operator's plain, permanent reservation has no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tenure {
    /// Reservations that one framework made and no other caller has added to.
    pub(crate) reservers: PersistentMap<Stack, FrameworkId>,
    /// Volumes that frameworks created.
    pub(crate) creators: PersistentMap<VolumeName, FrameworkId>,
    pub(crate) leases: PersistentMap<Stack, Lease>,
    pub(crate) claims: PersistentMap<PurgeId, Claim>,
    /// Protected and trashed volumes. Snapshots store them in the agent's own row.
    pub(crate) safeguards: PersistentMap<VolumeName, Safeguard>,
}

impl Agent {
    /// Returns the framework that created a volume, or that alone reserved any other resource.
    #[must_use]
    pub fn maker(&self, resource: &Resource) -> Option<&FrameworkId> {
        match name_of(resource) {
            Some(name) => self.tenure.creators.get(&name),
            None => self.reserver(&resource.reservations),
        }
    }

    /// Returns the framework that alone made a reservation.
    #[must_use]
    pub fn reserver(&self, stack: &Stack) -> Option<&FrameworkId> {
        self.tenure.reservers.get(stack)
    }

    /// Returns the resources of a reservation and its refinements, volumes last. Scans all of the
    /// agent's volumes, but no other unrelated entries.
    fn under<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = &'a Resource> {
        let mut seen = BTreeSet::new();
        let kinds = self.base.iter().filter(move |declared| seen.insert(&declared.name));
        let volumes = self.total.volumes().filter(|volume| volume.reservations.starts_with(stack));
        kinds.flat_map(|like| self.total.under(stack, like)).chain(volumes)
    }

    fn holds(&self, stack: &Stack) -> bool {
        self.under(stack).next().is_some()
    }

    /// Returns the stacks that have no resources, in one pass over the volumes.
    fn vacant<'a>(&self, stacks: impl Iterator<Item = &'a Stack>) -> BTreeSet<Stack> {
        let mut vacant: BTreeMap<&[Reservation], &Stack> =
            stacks.map(|stack| (&stack[..], stack)).collect();
        let mut seen = BTreeSet::new();
        for like in self.base.iter() {
            if vacant.is_empty() {
                break;
            }
            if seen.insert(&like.name) {
                vacant.retain(|_, stack| self.total.under(stack, like).is_empty());
            }
        }
        for volume in self.total.volumes() {
            if vacant.is_empty() {
                break;
            }
            for depth in 0..=volume.reservations.len() {
                vacant.remove(&volume.reservations[..depth]);
            }
        }
        vacant.into_values().cloned().collect()
    }

    /// Returns the reservations that a framework's operation would newly create.
    pub(crate) fn begun_by(&self, stamp: &Stamp<'_>, operation: &Operation) -> BTreeSet<Stack> {
        let (Some(_), Operation::Reserve { resources, .. }) = (stamp.framework, operation) else {
            return BTreeSet::new();
        };
        self.vacant(resources.iter().map(|resource| &resource.reservations))
    }

    /// Updates owners, leases and claims for an order that was just applied to the total.
    pub(crate) fn follow_terms(
        &mut self,
        stamp: &Stamp<'_>,
        order: &Operation,
        begun: &BTreeSet<Stack>,
    ) {
        self.follow_claims(order);
        let maker = stamp.framework.map(|(id, _)| id);
        match order {
            Operation::Reserve { resources, source } => {
                self.forget_ended(source);
                for stack in resources.iter().map(|resource| &resource.reservations) {
                    self.renew_lease(stack, stamp.now.clock);
                    // Also renew the reservations that this one refines, which a move may have just
                    // created.
                    for depth in 1..stack.len() {
                        self.renew_lease(&stack[..depth].to_vec().into(), stamp.now.clock);
                    }
                    if let Some(maker) = maker.filter(|_| begun.contains(stack)) {
                        self.tenure.reservers.insert_mut(stack.clone(), maker.clone());
                    } else if self.reserver(stack) != maker {
                        self.tenure.reservers.remove_mut(stack);
                    }
                }
            }
            Operation::Unreserve { resources } => self.forget_ended(resources),
            Operation::Create { volumes } => {
                self.forget_creators(volumes);
                let Some(maker) = maker else { return };
                for name in volumes.iter().filter_map(name_of) {
                    self.tenure.creators.insert_mut(name, maker.clone());
                }
            }
            Operation::Destroy { volumes } => self.forget_creators(volumes),
            Operation::Grow { .. } | Operation::Shrink { .. } | Operation::Launch(_) => {}
        }
    }

    /// Drops the owner and lease of each reservation that taking these resources emptied.
    fn forget_ended(&mut self, taken: &[Resource]) {
        self.forget_creators(taken);
        let has_terms =
            |stack: &&Stack| self.reserver(stack).is_some() || self.lease(stack).is_some();
        let stacks = taken.iter().map(|resource| &resource.reservations);
        let ended = self.vacant(stacks.filter(has_terms));
        for stack in &ended {
            self.tenure.reservers.remove_mut(stack);
            self.tenure.leases.remove_mut(stack);
        }
    }

    fn forget_creators(&mut self, volumes: &[Resource]) {
        for name in volumes.iter().filter_map(name_of) {
            self.tenure.creators.remove_mut(&name);
        }
    }
}
