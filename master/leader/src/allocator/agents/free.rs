//! An agent's free resources, grouped by reservation role so that one role's part is found without
//! scanning the others.

use std::collections::BTreeMap;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::role::Role;

use crate::allocator::amounts::{Amounts, Kinds};
use crate::allocator::fairness::drf::NodeId;
use crate::allocator::types::Capabilities;
use crate::allocator::vec_map::VecMap;

/// Free resources. Shared volumes are stored separately and stay free when they are offered.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Free {
    pub(crate) unreserved: Resources,
    reserved: VecMap<Role, Resources>,
    shared: Box<[Resource]>,
    /// The scalars of `reserved` and `shared`.
    reserved_amounts: Amounts,
    has_revocable: bool,
    has_refined: bool,
}

impl Free {
    /// Groups the unshared free resources by role and adds the shared volumes.
    pub(crate) fn new(free: &Resources, shared: Vec<Resource>, kinds: &mut Kinds) -> Self {
        let has_reserved = free.iter().any(Resource::is_reserved);
        let unreserved = if has_reserved { free.unreserved() } else { free.clone() };
        let (mut reserved, mut reserved_amounts) = (VecMap::default(), Amounts::default());
        if has_reserved {
            add_reserved(&mut reserved, free);
            reserved_amounts.add(&kinds.amounts_where(free, Resource::is_reserved));
        }
        for volume in &shared {
            reserved_amounts.add(&kinds.amounts(&std::iter::once(volume).collect()));
        }
        let has_revocable = free.iter().any(|resource| resource.revocable);
        let has_refined = free.iter().chain(&shared).any(Resource::is_refined);
        Self {
            unreserved,
            reserved,
            shared: shared.into(),
            reserved_amounts,
            has_revocable,
            has_refined,
        }
    }

    /// Returns whether nothing is free apart from shared volumes.
    pub(crate) fn is_empty(&self) -> bool {
        self.unreserved.is_empty() && self.reserved.is_empty()
    }
    pub(crate) fn has_shared(&self) -> bool {
        !self.shared.is_empty()
    }
    /// Returns all free resources, with each shared volume once.
    pub(crate) fn all(&self) -> Resources {
        let mut all = self.unreserved.clone();
        for (_, part) in self.reserved.iter() {
            all.add_all(part);
        }
        for volume in &self.shared {
            all.add(volume);
        }
        all
    }
    /// Sums the scalars of all free resources.
    pub(crate) fn amounts(&self, kinds: &mut Kinds) -> Amounts {
        let mut sum = kinds.amounts(&self.unreserved);
        sum.add(&self.reserved_amounts);
        sum
    }
    /// Returns the tree nodes of the topmost roles with a reservation here, skipping roles without
    /// a node. Reserved resources can go only to their subtrees.
    pub(crate) fn topmost_owners(&self, node: impl Fn(&Role) -> Option<NodeId>) -> Vec<NodeId> {
        let shared = self.shared.iter().filter_map(Resource::reservation_role);
        let owners = self.reserved.iter().map(|(owner, _)| owner).chain(shared);
        let owners: BTreeMap<&Role, NodeId> =
            owners.filter_map(|role| Some((role, node(role)?))).collect();
        let is_topmost =
            |role: &Role| !role.ancestors().any(|ancestor| owners.contains_key(&ancestor));
        owners.iter().filter(|(role, _)| is_topmost(role)).map(|(_, node)| *node).collect()
    }

    /// Returns the unshared groups that `role` may be offered, without merging them.
    pub(crate) fn groups_for(&self, role: &Role) -> Vec<&Resources> {
        let mut groups = vec![&self.unreserved];
        if !self.reserved.is_empty() {
            groups.extend(self.reserved.get(role));
            groups.extend(role.ancestors().filter_map(|ancestor| self.reserved.get(&ancestor)));
        }
        groups
    }
    /// Returns the resources that `role` may be offered and that these capabilities support, except
    /// the shared volumes in `allocated`.
    pub(crate) fn candidate(
        &self,
        role: &Role,
        capabilities: Capabilities,
        allocated: &Resources,
    ) -> Resources {
        let mut candidate = if self.has_revocable && !capabilities.revocable_resources {
            self.unreserved.filter(|resource| !resource.revocable)
        } else {
            self.unreserved.clone()
        };
        if self.reserved.is_empty() && self.shared.is_empty() {
            return candidate;
        }
        let is_supported =
            |resource: &Resource| capabilities.reservation_refinement || !resource.is_refined();
        for group in self.groups_for(role).into_iter().skip(1) {
            let stripped = (self.has_refined && !capabilities.reservation_refinement)
                .then(|| group.filter(is_supported));
            candidate.add_all(stripped.as_ref().unwrap_or(group));
        }
        if capabilities.shared_resources {
            for volume in &self.shared {
                if volume.is_allocatable_to(role)
                    && is_supported(volume)
                    && !allocated.contains_one(volume)
                {
                    candidate.add(volume);
                }
            }
        }
        candidate
    }

    /// Returns whether nothing is reserved or shared, so that every role sees the same resources.
    pub(crate) fn is_all_unreserved(&self) -> bool {
        self.reserved.is_empty() && self.shared.is_empty()
    }
    /// Returns whether these capabilities support all of the free resources.
    pub(crate) fn is_supported_by(&self, capabilities: Capabilities) -> bool {
        (!self.has_revocable || capabilities.revocable_resources)
            && (!self.has_refined || capabilities.reservation_refinement)
    }
    /// Removes all unshared resources that `role` may be offered.
    pub(crate) fn take_all(&mut self, role: &Role, kinds: &mut Kinds) {
        self.unreserved = Resources::new();
        if !self.reserved.is_empty() {
            for owner in std::iter::once(role.clone()).chain(role.ancestors()) {
                if let Some(part) = self.reserved.remove(&owner) {
                    self.reserved_amounts.subtract(&kinds.amounts(&part));
                }
            }
        }
    }
    /// Removes allocated resources.
    pub(crate) fn take(&mut self, resources: &Resources, kinds: &mut Kinds) {
        let reserved = kinds.amounts_where(resources, |it| it.is_reserved() && !it.shared);
        self.reserved_amounts.subtract(&reserved);
        // No group has a shared volume, so subtracting one does nothing.
        self.unreserved.subtract_all(&resources.unreserved());
        for (owner, part) in resources.reservations() {
            if let Some(group) = self.reserved.get_mut(&owner) {
                group.subtract_all(&part);
            }
        }
        self.reserved.retain(|part| !part.is_empty());
    }
    /// Adds resources that include no shared volume, and returns the sum of their scalars.
    pub(super) fn put(&mut self, resources: &Resources, kinds: &mut Kinds) -> Amounts {
        let mut has_reserved = false;
        let amounts = kinds.amounts_where(resources, |resource| {
            has_reserved |= resource.is_reserved();
            self.has_revocable |= resource.revocable;
            self.has_refined |= resource.is_refined();
            true
        });
        // Add whole sets, which share their entries with the replicated state.
        if has_reserved {
            let unreserved = resources.unreserved();
            self.reserved_amounts.add(&amounts);
            self.reserved_amounts.subtract(&kinds.amounts(&unreserved));
            self.unreserved.add_all(&unreserved);
            add_reserved(&mut self.reserved, resources);
        } else {
            self.unreserved.add_all(resources);
        }
        amounts
    }
}

/// Adds the reserved part of `resources` to the groups of its roles.
fn add_reserved(groups: &mut VecMap<Role, Resources>, resources: &Resources) {
    for (owner, part) in resources.reservations() {
        if let (known, false) = groups.get_or_insert(owner, part.clone()) {
            known.add_all(&part);
        }
    }
}
