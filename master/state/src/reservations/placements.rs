//! The placements that files have declared. They are stored by reservation stack, which a move
//! keeps, so they follow a reservation to its next agent and need no label on it.

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::types::id::VolumeId;
use resources::types::role::Role;

use crate::State;
use crate::values::{DeclaredPlacement, PlacementKey};

impl State {
    /// Returns the placement of a reservation, or of one of its volumes.
    #[must_use]
    pub fn declared_placement(
        &self,
        stack: &Stack,
        volume: Option<&VolumeId>,
    ) -> Option<&DeclaredPlacement> {
        self.reservations.placements.get(&(stack.clone(), volume.cloned()))
    }

    /// Returns the placements that a resource must meet: its volume's, then its reservation's.
    pub fn placements_of<'a>(
        &'a self,
        resource: &Resource,
    ) -> impl Iterator<Item = &'a DeclaredPlacement> + use<'a> {
        let stack = &resource.reservations;
        let own = resource.volume_id().and_then(|id| self.declared_placement(stack, Some(id)));
        own.into_iter().chain(self.declared_placement(stack, None))
    }

    /// Returns the members of a spread group. It scans all placements.
    pub fn spread_group(&self, role: &Role, group: &str) -> impl Iterator<Item = &PlacementKey> {
        let members = self.reservations.placements.iter().filter(move |(key, it)| {
            it.group.as_deref() == Some(group) && key.0.last().is_some_and(|top| top.role == *role)
        });
        members.map(|it| it.0)
    }

    /// An empty placement removes the record.
    pub(crate) fn set_placement(&mut self, key: &PlacementKey, placement: &DeclaredPlacement) {
        if placement.is_empty() {
            self.reservations.placements.remove_mut(key);
        } else {
            self.reservations.placements.insert_mut(key.clone(), placement.clone());
        }
    }
}
