//! Reservations and the policies that govern them. Mesos merges amounts with the same reservation
//! stack, so a reservation is everything on one agent under one stack, and its stable id is derived
//! from those two.
//!
//! - `volumes/`: the record of each volume, and the gate before deletions
//! - `safeguards.rs`: volume protection and the trash
//! - `owner_guard.rs`: restricts a role's resources to the principal that made them
//! - `placements.rs`: the placements that files have declared
//! - `ownership/`: owning frameworks, leases and purges

pub mod owner_guard;
pub mod ownership;
mod placements;
pub mod safeguards;
pub mod volumes;

use resources::containers::persistent::PersistentMap;
use resources::resource::stable_id::{ReservationId, reservation_id};
use resources::resource::stack::Stack;
use resources::set::Resources;

use self::owner_guard::GuardedRoles;
use self::ownership::purges::{Purge, PurgeId};
use self::volumes::losses::Losses;
use super::agents::Agent;
use super::values::{DeclaredPlacement, PlacementKey};

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Reservations {
    pub(crate) guarded_roles: GuardedRoles,
    pub(crate) purges: PersistentMap<PurgeId, Purge>,
    pub(crate) placements: PersistentMap<PlacementKey, DeclaredPlacement>,
    pub(crate) losses: Losses,
}

impl Agent {
    /// Returns this agent's reservations by stack, including static ones and their volumes.
    pub fn reservations(&self) -> impl Iterator<Item = (ReservationId, Stack, Resources)> + '_ {
        let groups = self.total.by_reservation().into_iter();
        groups.map(|(stack, resources)| (reservation_id(&self.id, &stack), stack, resources))
    }
}
