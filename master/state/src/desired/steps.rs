//! The operations that take one item from its present resources to the desired ones, on one agent.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::value::Value;
use resources::resource::{
    Disk, Label, Persistence, Reservation, ReservationKind, Resource, VolumeMode, VolumeMount,
};
use resources::types::id::{Principal, VolumeId};

use super::catalog::labelled;
use super::{Amounts, Item, ItemKind, Refusal};
use crate::Agent;
use crate::addons::jobs::room::{Room, Want};
use crate::addons::services::definition::Volume;

/// Operations, and the item's resources after them.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) operations: Vec<Operation>,
    pub(super) result: Vec<Resource>,
}

pub(super) fn sum<'a>(parts: impl IntoIterator<Item = &'a Resource>) -> Amounts {
    let mut amounts = Amounts::new();
    for Resource { name, value, .. } in parts {
        let entry = amounts.entry(name.to_string());
        entry.and_modify(|it| *it = it.add(value)).or_insert_with(|| value.clone());
    }
    amounts
}

/// Formats an amount as a file has it.
pub(super) fn amount(name: &str, value: Option<&Value>) -> String {
    match value {
        Some(Value::Scalar(size)) if matches!(name, "mem" | "disk") => match size.milli() {
            milli if milli % 1_024_000 == 0 => format!("{}GiB", milli / 1_024_000),
            _ => format!("{size}MiB"),
        },
        Some(Value::Scalar(number)) => number.to_string(),
        Some(Value::Ranges(ranges)) => ranges.to_string(),
        Some(Value::Set(items)) => items.to_string(),
        None => "none".to_owned(),
    }
}

pub(super) fn differences(kind: ItemKind, old: &Amounts, new: &Amounts) -> Vec<String> {
    let names: BTreeSet<&str> = old.keys().chain(new.keys()).map(String::as_str).collect();
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    let line = |name: &str| {
        let key = if kind == ItemKind::Volume { "size" } else { name };
        format!("{key}: {} -> {}", amount(name, old.get(name)), amount(name, new.get(name)))
    };
    changed.map(line).collect()
}

fn sized(resource: &Resource, value: Value) -> Resource {
    Resource { value, ..resource.clone() }
}

fn no_room(agent: &Agent, wanted: &Resource, free: Option<&Resource>) -> Refusal {
    let name = wanted.name.as_str();
    let needed = format!("{name} {}", amount(name, Some(&wanted.value)));
    Refusal::NoRoom(agent.id.clone(), needed, amount(name, free.map(|it| &it.value)))
}

/// Returns the RESERVE of these resources, if the agent has them free.
fn reserve(agent: &Agent, resources: Vec<Resource>) -> Result<Operation, Refusal> {
    for resource in &resources {
        if !resource.is_dynamically_reserved() {
            return Err(no_room(agent, resource, None));
        }
        let input = resource.clone().pop_reservation();
        let free = agent.usable(slice::from_ref(&input));
        if !free.contains_one(&input) {
            return Err(no_room(agent, resource, free.counterpart(&input)));
        }
    }
    Ok(Operation::Reserve { resources, source: Vec::new() })
}

impl Item {
    /// `parts` are the item's present resources on the agent, if any.
    pub(super) fn steps(
        &self,
        agent: &Agent,
        parts: &[&Resource],
        principal: Option<&Principal>,
    ) -> Result<Steps, Refusal> {
        match (self.name.kind, parts.first(), self.amounts.get("disk")) {
            (ItemKind::Reservation, ..) => self.set_amounts(agent, parts, principal),
            (ItemKind::Volume, None, Some(size)) => self.create(agent, size, principal),
            (ItemKind::Volume, Some(volume), Some(size)) => self.resize(agent, volume, size),
            (ItemKind::Volume, Some(&volume), None) => {
                let mut operations = vec![Operation::Destroy { volumes: vec![volume.clone()] }];
                operations.extend(self.release(volume.to_plain_disk()));
                Ok(Steps { operations, result: Vec::new() })
            }
            (ItemKind::Volume, None, None) => Ok(Steps::default()),
        }
    }

    fn reservation(&self, principal: Option<&Principal>) -> Reservation {
        let (key, value) = (self.name.kind.label().into(), Some(self.name.name.as_str().into()));
        Reservation {
            kind: ReservationKind::Dynamic,
            role: self.name.role.clone(),
            principal: principal.cloned(),
            labels: vec![Label { key, value }].into(),
        }
    }

    /// Unreserves freed disk, unless the volume was made in a reservation that has other purposes.
    pub(super) fn release(&self, disk: Resource) -> Option<Operation> {
        let is_own = labelled(&disk, ItemKind::Volume).as_ref() == Some(&self.name);
        is_own.then(|| Operation::Unreserve { resources: vec![disk] })
    }

    fn create(
        &self,
        agent: &Agent,
        size: &Value,
        principal: Option<&Principal>,
    ) -> Result<Steps, Refusal> {
        let name = self.name.name.clone();
        let id = VolumeId::parse(&name).expect("the reader of the file has checked it");
        let path = self.path.as_ref().unwrap_or(&name).clone();
        let wanted = Volume { name, path, size: size.quantity(), disk: None };
        let mut room = Room::unreserved(agent);
        let Some(disk) = room.take(Want::Disk(&wanted)) else {
            let disks = room.0.iter().filter(|it| it.name == "disk");
            let largest = disks.max_by_key(|it| it.value.quantity());
            return Err(no_room(agent, &Resource::plain("disk", size.clone()), largest));
        };
        let disk = disk.push_reservation(self.reservation(principal));
        let info = Disk {
            source: disk.disk_source().cloned().map(Box::new),
            persistence: Some(Persistence { id, principal: principal.cloned() }),
            volume: Some(VolumeMount { container_path: wanted.path, mode: VolumeMode::Rw }),
        };
        let result = vec![Resource { disk: Some(Arc::new(info)), ..disk.clone() }];
        let create = Operation::Create { volumes: result.clone() };
        Ok(Steps { operations: vec![reserve(agent, vec![disk])?, create], result })
    }

    fn resize(&self, agent: &Agent, volume: &Resource, size: &Value) -> Result<Steps, Refusal> {
        let (disk, mut operations) = (volume.to_plain_disk(), Vec::new());
        let is_large_enough = volume.value.contains(size);
        // A MOUNT disk is taken whole, so it may be larger than the file says.
        if volume.value == *size || is_large_enough && disk.is_indivisible() {
            return Ok(Steps { operations, result: vec![volume.clone()] });
        }
        if is_large_enough {
            let freed = volume.value.subtract(size);
            let subtract = freed.quantity();
            operations.push(Operation::Shrink { volume: Box::new(volume.clone()), subtract });
            operations.extend(self.release(sized(&disk, freed)));
        } else {
            let grow = |from: &Value, to: &Value| Operation::Grow {
                volume: Box::new(sized(volume, from.clone())),
                addition: Box::new(sized(&disk, to.subtract(from))),
            };
            // Spare disk of the reservation comes first, in a step of its own: only a RESERVE of
            // exactly the addition may extend the reservation of another principal.
            let mut reached = volume.value.clone();
            if let Some(spare) = agent.usable(slice::from_ref(&disk)).counterpart(&disk) {
                reached = Value::Scalar(reached.add(&spare.value).quantity().min(size.quantity()));
                operations.push(grow(&volume.value, &reached));
            }
            if reached != *size {
                if let Some(named) = labelled(volume, ItemKind::Reservation) {
                    return Err(Refusal::Outgrows(named.name));
                }
                operations.push(reserve(agent, vec![sized(&disk, size.subtract(&reached))])?);
                operations.push(grow(&reached, size));
            }
        }
        Ok(Steps { operations, result: vec![sized(volume, size.clone())] })
    }

    /// The volumes and refinements that were made of a reservation count as part of its amounts.
    fn set_amounts(
        &self,
        agent: &Agent,
        parts: &[&Resource],
        principal: Option<&Principal>,
    ) -> Result<Steps, Refusal> {
        let existing = parts.first().and_then(|it| it.reservations.first()).cloned();
        let reservation = existing.unwrap_or_else(|| self.reservation(principal));
        let excess = |more: &Amounts, less: &Amounts| -> Vec<Resource> {
            let resources = more.iter().map(|(name, value)| {
                let value = less.get(name).map_or_else(|| value.clone(), |it| value.subtract(it));
                // A move may have put it on another kind of disk.
                let part = parts.iter().find(|it| it.name.as_str() == name.as_str());
                let disk = part.and_then(|it| it.to_plain_disk().disk);
                let plain = Resource { disk, ..Resource::plain(name.as_str(), value) };
                plain.push_reservation(reservation.clone())
            });
            resources.filter(|it| it.value.quantity().is_positive()).collect()
        };
        let (old, mut operations) = (sum(parts.iter().copied()), Vec::new());
        let (added, removed) = (excess(&self.amounts, &old), excess(&old, &self.amounts));
        if !added.is_empty() {
            if principal.is_some() && reservation.principal.as_ref() != principal {
                return Err(Refusal::OtherPrincipal);
            }
            operations.push(reserve(agent, added)?);
        }
        if !removed.is_empty() {
            operations.push(Operation::Unreserve { resources: removed });
        }
        Ok(Steps { operations, result: excess(&self.amounts, &Amounts::new()) })
    }
}
