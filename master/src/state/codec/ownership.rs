//! Snapshot rows of an agent's `Ownership`. Each entry has its own row, so that row size does not
//! grow with the agent.

use std::iter;
use std::sync::Arc;

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{FrameworkId, Seq};
use serde::{Deserialize, Serialize};

use crate::state::reservations::ownership::Tenure;
use crate::state::reservations::ownership::leases::Lease;
use crate::state::reservations::ownership::purges::{Claim, PurgeId, Scope};
use crate::state::reservations::safeguards::VolumeName;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TenureRow {
    Reserver(Stack, FrameworkId),
    Creator(VolumeName, FrameworkId),
    Lease(Stack, Lease),
    Claim { id: PurgeId, scope: Arc<Scope>, last_order: Seq },
    Claimed(PurgeId, Resource),
}

pub(super) fn rows(tenure: &Tenure) -> impl Iterator<Item = TenureRow> {
    let Tenure { reservers, creators, leases, claims, safeguards: _ } = tenure;
    let reservers = reservers.iter().map(|(it, id)| TenureRow::Reserver(it.clone(), id.clone()));
    let creators = creators.iter().map(|(it, id)| TenureRow::Creator(it.clone(), id.clone()));
    let leases = leases.iter().map(|(stack, lease)| TenureRow::Lease(stack.clone(), *lease));
    let claims = claims.iter().flat_map(|(&id, Claim { scope, left, last_order })| {
        let head = TenureRow::Claim { id, scope: Arc::clone(scope), last_order: *last_order };
        iter::once(head).chain(left.iter().map(move |one| TenureRow::Claimed(id, one.clone())))
    });
    reservers.chain(creators).chain(leases).chain(claims)
}

/// Reads one row. Returns `None` if it is out of place.
pub(super) fn take(tenure: &mut Tenure, row: TenureRow) -> Option<()> {
    match row {
        TenureRow::Reserver(stack, id) => tenure.reservers.insert_mut(stack, id),
        TenureRow::Creator(name, id) => tenure.creators.insert_mut(name, id),
        TenureRow::Lease(stack, lease) => tenure.leases.insert_mut(stack, lease),
        TenureRow::Claim { id, scope, last_order } => {
            tenure.claims.insert_mut(id, Claim { scope, left: Resources::new(), last_order });
        }
        TenureRow::Claimed(id, resource) => tenure.claims.get_mut(&id)?.left.add(&resource),
    }
    Some(())
}
