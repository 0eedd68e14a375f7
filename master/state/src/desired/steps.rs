//! The operations that take one item from its present resources to the desired ones, on one agent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::value::Value;
use resources::resource::{Disk, Persistence, ReservationKind, Resource, VolumeMode, VolumeMount};

use super::catalog::labelled;
use super::{Amounts, Item, ItemKind, Refusal};
use crate::Agent;
use crate::command::service::definition::Volume;
use crate::placement::disks::DiskPicker;
use crate::placement::room::{Room, Want};

/// Operations, and the item's resources after them.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) operations: Vec<Operation>,
    pub(super) result: Vec<Resource>,
}

/// Adds up resources by name.
pub fn sum<'a>(parts: impl IntoIterator<Item = &'a Resource>) -> Amounts {
    let mut amounts = Amounts::new();
    for Resource { name, value, .. } in parts {
        let entry = amounts.entry(name.to_string());
        entry.and_modify(|it| *it = it.add(value)).or_insert_with(|| value.clone());
    }
    amounts
}

/// Formats an amount as a file has it.
#[must_use]
pub fn amount(name: &str, value: Option<&Value>) -> String {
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

/// Returns a resource under the first `depth` reservations of a stack.
fn under(resource: &Resource, stack: &Stack, depth: usize) -> Resource {
    Resource { reservations: stack.iter().take(depth).cloned().collect(), ..resource.clone() }
}

/// Returns the number of reservations that only the agent's configuration can make.
fn static_depth(stack: &Stack) -> usize {
    stack.iter().take_while(|it| it.kind == ReservationKind::Static).count()
}

/// Returns the RESERVEs of resources with one stack, if the agent has them free. With
/// `extends_parents`, a parent reservation first gets what it lacks for its refinement.
fn reserve(
    agent: &Agent,
    resources: &[Resource],
    extends_parents: bool,
) -> Result<Vec<Operation>, Refusal> {
    let mut levels = BTreeMap::<usize, Vec<Resource>>::new();
    for resource in resources {
        if !resource.is_dynamically_reserved() {
            return Err(no_room(agent, resource, None));
        }
        let mut output = resource.clone();
        loop {
            let input = output.clone().pop_reservation();
            levels.entry(output.reservations.len()).or_default().push(output);
            let free = agent.usable(slice::from_ref(&input));
            if free.contains_one(&input) {
                break;
            }
            if !extends_parents || !input.is_dynamically_reserved() {
                return Err(no_room(agent, resource, free.counterpart(&input)));
            }
            output = input;
        }
    }
    let operation = |resources| Operation::Reserve { resources, source: Vec::new() };
    Ok(levels.into_values().map(operation).collect())
}

/// Divides disk that is to be released among the disks that have it. The rest stays as it is, so
/// that the state names the volume that holds it.
fn divide(mut rest: Resource, parts: &[&Resource]) -> Vec<Resource> {
    let mut spare = parts.to_vec();
    spare.retain(|it| {
        it.name == "disk" && !it.is_persistent_volume() && it.reservations == rest.reservations
    });
    spare.sort_by_key(|it| !it.is_indivisible());
    let mut pieces = Vec::new();
    for part in spare {
        let size = Value::Scalar(part.value.quantity().min(rest.value.quantity()));
        if size == part.value || !part.is_indivisible() {
            rest.value = rest.value.subtract(&size);
            pieces.push(sized(part, size));
        }
    }
    pieces.push(rest);
    pieces.retain(|it| it.value.quantity().is_positive());
    pieces
}

impl Item {
    /// `old` is the volume as the agent has it, and `stack` the reservation for a new one.
    pub(super) fn volume_steps(
        &self,
        agent: &Agent,
        stack: &Stack,
        old: Option<&Resource>,
        is_nested: bool,
        picker: &mut DiskPicker,
    ) -> Result<Steps, Refusal> {
        match (old, self.amounts.get("disk")) {
            (None, Some(size)) => self.create(agent, stack, size, picker),
            (Some(volume), Some(size)) => self.resize(agent, volume, size, is_nested),
            (Some(volume), None) => {
                let mut operations = vec![Operation::Destroy { volumes: vec![volume.clone()] }];
                operations.extend(self.release(volume.to_plain_disk(), is_nested));
                Ok(Steps { operations, result: Vec::new() })
            }
            (None, None) => Ok(Steps::default()),
        }
    }

    /// Checks that an agent has room for a new item and all its volumes at once.
    pub(super) fn check_room(
        &self,
        agent: &Agent,
        stack: &Stack,
        picker: &mut DiskPicker,
    ) -> Result<(), Refusal> {
        if self.name.kind == ItemKind::Volume {
            return self.volume_steps(agent, stack, None, false, picker).map(drop);
        }
        let mut trial = agent.clone();
        for (_, volume) in self.nested_in_order(agent) {
            for operation in volume.volume_steps(&trial, stack, None, true, picker)?.operations {
                operation.consumed().iter().for_each(|it| trial.total.subtract(it));
                operation.converted().iter().for_each(|it| trial.total.add(it));
            }
        }
        self.set_amounts(&trial, stack, &[], picker).map(drop)
    }

    /// Returns whether a volume needs more of an agent's disk than it has.
    pub(super) fn grows_on(&self, agent: &Agent) -> bool {
        let old = self.volume_id().and_then(|id| agent.total.find_volume(&self.name.role, &id));
        self.amounts.get("disk").is_some_and(|size| old.is_none_or(|it| !it.value.contains(size)))
    }

    /// Returns the nested volumes with their positions. Those that free disk go first, then those
    /// with the least choice of disks, and the largest of them.
    pub(super) fn nested_in_order(&self, agent: &Agent) -> Vec<(usize, &Self)> {
        let mut volumes: Vec<(usize, &Self)> = self.nested().iter().enumerate().collect();
        volumes.sort_by_cached_key(|(_, it)| {
            let wanted = it.amounts.get("disk").map(|size| it.wanted_disk(size));
            (it.grows_on(agent), wanted.map(|it| (it.placement_rank(), Reverse(it.size))))
        });
        volumes
    }

    /// Unreserves freed disk, unless the volume was made in a reservation that has other purposes.
    fn release(&self, disk: Resource, is_nested: bool) -> Option<Operation> {
        let is_own = is_nested && disk.is_dynamically_reserved()
            || labelled(&disk, ItemKind::Volume).as_ref() == Some(&self.name);
        is_own.then(|| Operation::Unreserve { resources: vec![disk] })
    }

    /// Describes its disk as the volume of a service, whose rules then choose one.
    pub(super) fn wanted_disk(&self, size: &Value) -> Volume {
        let (name, disk) = (self.name.name.clone(), self.placement.disk.clone());
        let path = self.path.as_ref().unwrap_or(&name).clone();
        Volume { name, path, size: size.quantity(), disk }
    }

    /// Finds free disk under at most `depth` reservations of a stack, preferring more.
    fn find_disk(
        &self,
        agent: &Agent,
        stack: &Stack,
        depth: usize,
        size: &Value,
        picker: &mut DiskPicker,
    ) -> Result<Resource, Refusal> {
        let (wanted, mut largest) = (self.wanted_disk(size), None);
        for depth in (static_depth(stack)..=depth).rev() {
            let mut room = if depth == 0 {
                Room::unreserved(agent)
            } else {
                let disks = agent.info.resources.iter().filter(|it| it.name == "disk");
                let disks = Vec::from_iter(disks.map(|it| under(it, stack, depth)));
                Room(agent.usable(&disks).map(Resource::to_unreserved))
            };
            if let Some(disk) = room.take_with(Want::Disk(&wanted), picker) {
                return Ok(under(&disk, stack, depth));
            }
            let disks = room.0.iter().filter(|it| it.name == "disk" && wanted.allows(it));
            largest = disks.map(|it| it.value.quantity()).chain(largest).max();
        }
        let choice = wanted.disk.map(|it| format!(" with `disk: {it}`")).unwrap_or_default();
        let needed = format!("disk {}{choice}", amount("disk", Some(size)));
        let free = amount("disk", largest.map(Value::Scalar).as_ref());
        Err(Refusal::NoRoom(agent.id.clone(), needed, free))
    }

    fn create(
        &self,
        agent: &Agent,
        stack: &Stack,
        size: &Value,
        picker: &mut DiskPicker,
    ) -> Result<Steps, Refusal> {
        let id = self.volume_id().expect("the reader of the file has checked it");
        let found = self.find_disk(agent, stack, stack.len(), size, picker)?;
        let disk = Resource { reservations: stack.clone(), ..found.clone() };
        let mut operations =
            if found == disk { Vec::new() } else { reserve(agent, slice::from_ref(&disk), true)? };
        let reserver = || stack.last().and_then(|it| it.principal.clone());
        let principal = self.owner.clone().map_or_else(reserver, |it| it.0);
        let container_path = self.wanted_disk(size).path;
        let info = Disk {
            source: disk.disk_source().cloned().map(Box::new),
            persistence: Some(Persistence { id, principal }),
            volume: Some(VolumeMount { container_path, mode: VolumeMode::Rw }),
        };
        let shared = self.shared == Some(true);
        let result = vec![Resource { disk: Some(Arc::new(info)), shared, ..disk }];
        operations.push(Operation::Create { volumes: result.clone() });
        Ok(Steps { operations, result })
    }

    fn resize(
        &self,
        agent: &Agent,
        volume: &Resource,
        size: &Value,
        is_nested: bool,
    ) -> Result<Steps, Refusal> {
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
            operations.extend(self.release(sized(&disk, freed), is_nested));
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
                if let Some(named) = labelled(volume, ItemKind::Reservation).filter(|_| !is_nested)
                {
                    return Err(Refusal::Outgrows(named.name));
                }
                operations.extend(reserve(
                    agent,
                    &[sized(&disk, size.subtract(&reached))],
                    is_nested,
                )?);
                operations.push(grow(&reached, size));
            }
        }
        Ok(Steps { operations, result: vec![sized(volume, size.clone())] })
    }

    /// `parts` are the reservation's present resources that count towards its amounts.
    pub(super) fn set_amounts(
        &self,
        agent: &Agent,
        stack: &Stack,
        parts: &[&Resource],
        picker: &mut DiskPicker,
    ) -> Result<Steps, Refusal> {
        let excess = |more: &Amounts, less: &Amounts| -> Vec<Resource> {
            let resources = more.iter().map(|(name, value)| {
                let value = less.get(name).map_or_else(|| value.clone(), |it| value.subtract(it));
                // A move may have put it on another kind of disk.
                let part = parts.iter().find(|it| it.name.as_str() == name.as_str());
                let disk = part.and_then(|it| it.to_plain_disk().disk);
                Resource {
                    disk,
                    reservations: stack.clone(),
                    ..Resource::plain(name.as_str(), value)
                }
            });
            resources.filter(|it| it.value.quantity().is_positive()).collect()
        };
        let (old, mut new) = (sum(parts.iter().copied()), self.amounts.clone());
        let mut added = excess(&new, &old);
        if self.placement.disk.is_some() {
            // A MOUNT disk is taken whole, so it may be larger than the file says.
            let mut disks = parts.iter().filter(|it| it.name == "disk");
            if let Some(disk) = added.iter_mut().find(|it| it.name == "disk") {
                let found = self.find_disk(agent, stack, stack.len() - 1, &disk.value, picker)?;
                *disk = Resource { reservations: stack.clone(), ..found };
            } else if let Some((new, old)) = new.get_mut("disk").zip(old.get("disk"))
                && disks.all(|it| {
                    it.to_plain_disk().is_indivisible() && !old.subtract(&it.value).contains(new)
                })
            {
                new.clone_from(old);
            }
        } else {
            for resource in &added {
                picker.note_taken(resource, resource.value.quantity());
            }
        }
        let mut operations = reserve(agent, &added, true)?;
        let pieces = |it: Resource| if it.name == "disk" { divide(it, parts) } else { vec![it] };
        let removed = Vec::from_iter(excess(&old, &new).into_iter().flat_map(pieces));
        if !removed.is_empty() {
            operations.push(Operation::Unreserve { resources: removed });
        }
        Ok(Steps { operations, result: excess(&new, &Amounts::new()) })
    }
}
