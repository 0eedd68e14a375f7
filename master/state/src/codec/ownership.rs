//! Snapshot rows of an agent's `Ownership`. Each entry has its own row, so that row size does not
//! grow with the agent.

use std::iter;
use std::sync::Arc;

use agent_protocol::copy::CopyReport;
use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{FrameworkId, Seq};
use serde::{Deserialize, Serialize};

use crate::reservations::ownership::Ownership;
use crate::reservations::ownership::holds::{AgentHold, Ruling};
use crate::reservations::ownership::leases::Lease;
use crate::reservations::ownership::locks::Lock;
use crate::reservations::ownership::purges::{Claim, PurgeId, Scope};
use crate::reservations::safeguards::VolumeName;
use crate::reservations::volumes::tags::{Destroyed, Tag};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum OwnershipRow {
    Reserver(Stack, FrameworkId),
    Creator(VolumeName, FrameworkId),
    Lease(Stack, Lease),
    Claim { id: PurgeId, scope: Arc<Scope>, last_order: Seq },
    Claimed(PurgeId, Resource),
    Lock(JobId, Lock),
    Hold(AgentHold),
    Changed(VolumeName),
    Withheld(VolumeName),
    Ruling(VolumeName, Ruling),
    Report(CopyReport),
    Import(VolumeName, Seq),
    Tag(VolumeName, Tag),
    Destroyed((VolumeName, Seq), Destroyed),
}

pub(super) fn rows(ownership: &Ownership) -> impl Iterator<Item = OwnershipRow> {
    let Ownership {
        reservers,
        creators,
        leases,
        claims,
        locks,
        holds,
        imports,
        reports,
        tags,
        safeguards: _,
        volume_index: _,
    } = ownership;
    let reservers = reservers.iter().map(|(it, id)| OwnershipRow::Reserver(it.clone(), id.clone()));
    let creators = creators.iter().map(|(it, id)| OwnershipRow::Creator(it.clone(), id.clone()));
    let leases = leases.iter().map(|(stack, lease)| OwnershipRow::Lease(stack.clone(), *lease));
    let claims = claims.iter().flat_map(|(&id, Claim { scope, remaining, last_order })| {
        let head = OwnershipRow::Claim { id, scope: Arc::clone(scope), last_order: *last_order };
        iter::once(head)
            .chain(remaining.iter().map(move |one| OwnershipRow::Claimed(id, one.clone())))
    });
    let locks = locks.iter().map(|(id, lock)| OwnershipRow::Lock(*id, lock.clone()));
    let hold = (holds.agent != AgentHold::default()).then_some(OwnershipRow::Hold(holds.agent));
    let changed = holds.changed.keys().cloned().map(OwnershipRow::Changed);
    let withheld = holds.withheld.keys().cloned().map(OwnershipRow::Withheld);
    let rulings = holds.rulings.iter().map(|(name, it)| OwnershipRow::Ruling(name.clone(), *it));
    let reports = reports.values().cloned().map(OwnershipRow::Report);
    let holds = hold.into_iter().chain(changed).chain(withheld).chain(rulings).chain(reports);
    let imports = imports.iter().map(|(name, seq)| OwnershipRow::Import(name.clone(), *seq));
    let live = tags.iter().map(|(name, it)| OwnershipRow::Tag(name, it.clone()));
    let ended =
        tags.destroyed.iter().map(|(key, it)| OwnershipRow::Destroyed(key.clone(), it.clone()));
    let volumes = holds.chain(imports).chain(live).chain(ended);
    reservers.chain(creators).chain(leases).chain(claims).chain(locks).chain(volumes)
}

/// Reads one row. Returns `None` if it is out of place.
pub(super) fn read_row(ownership: &mut Ownership, row: OwnershipRow) -> Option<()> {
    match row {
        OwnershipRow::Reserver(stack, id) => ownership.reservers.insert_mut(stack, id),
        OwnershipRow::Creator(name, id) => ownership.creators.insert_mut(name, id),
        OwnershipRow::Lease(stack, lease) => ownership.leases.insert_mut(stack, lease),
        OwnershipRow::Hold(hold) => ownership.holds.agent = hold,
        OwnershipRow::Changed(name) => ownership.holds.changed.insert_mut(name, ()),
        OwnershipRow::Withheld(name) => ownership.holds.withheld.insert_mut(name, ()),
        OwnershipRow::Ruling(name, ruling) => ownership.holds.rulings.insert_mut(name, ruling),
        OwnershipRow::Report(it) => {
            ownership.reports.insert_mut((it.role.clone(), it.volume_id.clone()), it);
        }
        OwnershipRow::Import(name, seq) => ownership.imports.insert_mut(name, seq),
        OwnershipRow::Tag(name, tag) => ownership.tags.insert(name, tag),
        OwnershipRow::Destroyed(key, it) => ownership.tags.destroyed.insert_mut(key, it),
        OwnershipRow::Lock(id, lock) => ownership.locks.insert_mut(id, lock),
        OwnershipRow::Claim { id, scope, last_order } => {
            ownership
                .claims
                .insert_mut(id, Claim { scope, remaining: Resources::new(), last_order });
        }
        OwnershipRow::Claimed(id, resource) => {
            ownership.claims.get_mut(&id)?.remaining.add(&resource)
        }
    }
    Some(())
}
