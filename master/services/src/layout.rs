//! Compares what an instance has reserved with what its definition asks for, and picks the missing
//! resources from an offer.
//!
//! A port of the form `any` gets a number from 31000 to 32000 if one is free.

use std::collections::BTreeMap;

use master_leader::state::Agent;
use master_leader::state::placement::disks::{DiskPicker, Disks, Fit};
use master_leader::state::placement::room::{Room, Want};
use master_leader::state::services::Service;
use master_leader::state::services::borrowed::is_borrowed;
use master_leader::state::services::definition::{Definition, Volume};
use master_leader::state::services::holdings::{Owner, Part, split_serial};
use master_leader::state::services::ports::{
    database_ports, default_ports, labeled_ports, port_set,
};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::{Ranges, Scalar, Value};
use resources::set::Resources;

/// A resource that an instance has yet to reserve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Need {
    Amount(String, Scalar),
    Port(String),
    /// Disk for a new volume.
    Disk(String, Scalar),
    /// Disk to add to a volume, in the volume's own reservation.
    Growth(String, Box<Resource>),
}

/// An instance's reservations, matched against its definition.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) missing: Vec<Need>,
    /// Reserved resources that the definition has no use for. Never a volume.
    pub(super) surplus: Vec<Resource>,
    /// The volumes to create, by name, each with the reserved disk to make it from.
    pub(super) new_volumes: Vec<(Volume, Resource)>,
    /// GROW_VOLUME and SHRINK_VOLUME, which must be confirmed before the launch.
    pub(super) resizes: Vec<Operation>,
    /// The task's resources, without the new volumes.
    pub(super) task: Vec<Resource>,
    pub(super) ports: BTreeMap<String, u64>,
}

/// One instance, as far as its reservations are concerned.
#[derive(Clone, Copy)]
pub(super) struct Tenant<'a> {
    pub(super) service: &'a Service,
    pub(super) definition: &'a Definition,
    pub(super) index: u32,
    /// Whether existing volumes are used at their current size.
    pub(super) keeps_sizes: bool,
    /// The resources of its live or last task, whose port numbers it prefers.
    pub(super) former: &'a [Resource],
}

fn with_amount(resource: &Resource, amount: Scalar) -> Resource {
    Resource { value: Value::Scalar(amount), ..resource.clone() }
}

fn with_port(resource: &Resource, port: u64) -> Resource {
    Resource { value: Value::Ranges(port_set([port])), ..resource.clone() }
}

impl Tenant<'_> {
    /// Lays out the reservations, from which the caller has removed the volumes in the trash.
    pub(super) fn layout(&self, held: &[(Part, Resource)]) -> Layout {
        let (volumes, mut spare): (Vec<_>, Vec<_>) =
            held.iter().cloned().partition(|(_, resource)| resource.is_persistent_volume());
        let mut layout = Layout::default();
        for (name, amount) in &self.definition.total_resources() {
            let is_match = |it: &Resource| it.name.as_str() == name;
            let (taken, lacking) = take(&mut spare, &Part::Amounts, is_match, *amount);
            layout.task.extend(taken);
            layout.missing.extend(lacking.map(|amount| Need::Amount(name.clone(), amount)));
        }
        self.keep_ports(&mut spare, &mut layout);
        for volume in &self.definition.volumes {
            let part = Part::Volume(volume.name.clone());
            let existing = volumes.iter().filter(|(own, _)| *own == part).map(|(_, it)| it);
            match existing.max_by_key(|it| split_serial(it).map(|(_, serial)| serial)) {
                Some(existing) => self.keep_volume(volume, existing, &mut spare, &mut layout),
                None => add_volume(volume, &mut spare, &mut layout),
            }
        }
        let spare = spare.into_iter().map(|(_, resource)| resource);
        layout.surplus = spare.filter(|resource| !resource.value.is_empty()).collect();
        layout
    }

    fn keep_ports(&self, spare: &mut [(Part, Resource)], layout: &mut Layout) {
        let held = labeled_ports(spare.iter().map(|(_, resource)| resource));
        layout.ports = self.definition.assign_ports(&held, &labeled_ports(self.former));
        for name in &self.definition.ports {
            let Some(&number) = layout.ports.get(name) else {
                layout.missing.push(Need::Port(name.clone()));
                continue;
            };
            for (_, resource) in spare.iter_mut() {
                if let Value::Ranges(ranges) = &mut resource.value
                    && ranges.contains(&port_set([number]))
                {
                    *ranges = ranges.difference(&port_set([number]));
                    layout.task.push(with_port(resource, number));
                }
            }
        }
        for name in self.upcoming_ports() {
            let part = Part::Port(name.clone());
            let number = held.iter().find(|(_, label)| *label == name).map(|(number, _)| *number);
            layout.ports.extend(number.map(|number| (name.clone(), number)));
            layout.missing.extend(number.is_none().then(|| Need::Port(name.clone())));
            for (_, resource) in spare.iter_mut().filter(|(own, _)| *own == part) {
                resource.value = Value::Ranges(Ranges::default());
            }
        }
    }

    /// Returns the ports that an update adds and that need a number before any instance takes its
    /// turn, because each start lists those of all peers.
    pub(super) fn upcoming_ports(&self) -> impl Iterator<Item = &String> {
        let newest = &self.service.definition;
        let is_awaited = newest.wait_for_peers && newest.role == self.definition.role;
        newest.ports.iter().filter(move |name| {
            is_awaited && !self.definition.ports.contains(name) && newest.fixed_port(name).is_none()
        })
    }

    /// Describes a need that an agent cannot meet, as a predicate of the agent.
    pub(super) fn describe(&self, need: &Need, agent: &Agent) -> String {
        let wanted = match need {
            Need::Amount(name, amount) => format!("{name}:{amount}"),
            Need::Port(name) => match self.definition.fixed_port(name) {
                None => format!("a port for '{name}'"),
                Some(number) => return describe_fixed_port(name, number, agent),
            },
            Need::Disk(name, size) => {
                let disk = self.definition.volume(name).and_then(|it| it.disk.as_ref());
                let disk = disk.map(|it| format!(" with `disk: {it}`")).unwrap_or_default();
                format!("disk:{size} for volume '{name}'{disk}")
            }
            Need::Growth(name, disk) => {
                format!("disk:{} to grow volume '{name}'", disk.value.quantity())
            }
        };
        format!("has too little free for {wanted}")
    }

    fn keep_volume(
        &self,
        volume: &Volume,
        existing: &Resource,
        spare: &mut [(Part, Resource)],
        layout: &mut Layout,
    ) {
        layout.task.push(volume.mounted(existing));
        if self.keeps_sizes || is_borrowed(existing) {
            return;
        }
        let (size, disk) = (existing.value.quantity(), existing.to_plain_disk());
        let may_shrink = self.service.shrinkable.contains(&volume.name)
            && self.service.definition.volume(&volume.name) == Some(volume);
        let resized = Box::new(existing.clone());
        if size < volume.size {
            let (part, growth) =
                (Part::Volume(volume.name.clone()), volume.size.saturating_sub(size));
            let is_match =
                |it: &Resource| it.reservations == disk.reservations && it.disk == disk.disk;
            if let (_, Some(lacking)) = take(spare, &part, is_match, growth) {
                let addition = Box::new(with_amount(&disk, lacking));
                layout.missing.push(Need::Growth(volume.name.clone(), addition));
            }
            let addition = Box::new(with_amount(&disk, growth));
            layout.resizes.push(Operation::Grow { volume: resized, addition });
        } else if size > volume.size && may_shrink && !disk.is_indivisible() {
            let subtract = size.saturating_sub(volume.size);
            layout.resizes.push(Operation::Shrink { volume: resized, subtract });
        }
    }

    /// Reserves what is missing from the unreserved part of `free`. Returns the new reservations.
    ///
    /// # Errors
    /// Returns the first need that `free` cannot meet.
    pub(super) fn reserve(
        &self,
        missing: &[Need],
        free: &Resources,
    ) -> Result<Vec<(Part, Resource)>, Need> {
        self.reserve_with(missing, free, &mut DiskPicker::default())
    }

    /// Ranks the disks that a new instance would get from `free`, if its volumes fit.
    pub(super) fn fit(&self, free: &Resources, disks: &Disks) -> Option<Fit> {
        let volumes = self.definition.volumes.iter();
        let needs = Vec::from_iter(volumes.map(|it| Need::Disk(it.name.clone(), it.size)));
        Some(disks.pick(|picker| self.reserve_with(&needs, free, picker)).ok()?.1)
    }

    /// Like [`Self::reserve`], on the disks that the picker prefers.
    pub(super) fn reserve_with(
        &self,
        missing: &[Need],
        free: &Resources,
        picker: &mut DiskPicker,
    ) -> Result<Vec<(Part, Resource)>, Need> {
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let mut free = Room(free.unreserved().filter(|it| !it.revocable));
        let mut reserved = Vec::new();
        let mut missing: Vec<&Need> = missing.iter().collect();
        missing.sort_by_key(|need| match need {
            Need::Disk(name, _) => self.definition.volume(name).map(Volume::placement_rank),
            Need::Amount(..) | Need::Port(_) | Need::Growth(..) => None,
        });
        for need in missing {
            let (part, picked) = match need {
                Need::Amount(name, amount) => {
                    let amount = Resource::plain(name.as_str(), Value::Scalar(*amount));
                    (Part::Amounts, free.take_with(Want::Exact(&amount), picker))
                }
                Need::Port(name) => {
                    let port = self.pick_port(&free.0, name);
                    (
                        Part::Port(name.clone()),
                        port.and_then(|it| free.take_with(Want::Exact(&it), picker)),
                    )
                }
                Need::Disk(name, _) => {
                    let volume = self.definition.volume(name);
                    (
                        Part::Volume(name.clone()),
                        volume.and_then(|it| free.take_with(Want::Disk(it), picker)),
                    )
                }
                Need::Growth(name, disk) => {
                    let disk = Some(disk.to_unreserved()).filter(|it| !it.is_indivisible());
                    (
                        Part::Volume(name.clone()),
                        disk.and_then(|it| free.take_with(Want::Exact(&it), picker)),
                    )
                }
            };
            let picked = picked.ok_or_else(|| need.clone())?;
            let owner = Owner { service: self.service.name(), index: self.index, part };
            let resource = if let Need::Growth(_, disk) = need {
                Resource::clone(disk)
            } else {
                let principal = self.service.principal.as_ref();
                picked.push_reservation(owner.reservation(&self.definition.role, principal))
            };
            reserved.push((owner.part, resource));
        }
        Ok(reserved)
    }

    /// Picks a free port: the fixed number, else the former one, else preferably one that nothing
    /// else is likely to need.
    fn pick_port(&self, free: &Resources, name: &str) -> Option<Resource> {
        let resource = free.iter().find(|it| it.name.as_str() == "ports")?;
        let Value::Ranges(free) = &resource.value else { return None };
        if let Some(number) = self.definition.fixed_port(name) {
            return free.contains(&port_set([number])).then(|| with_port(resource, number));
        }
        let free = free.difference(&self.definition.fixed_port_set());
        let ordinary = free.difference(&database_ports());
        let former = labeled_ports(self.former);
        let own = former
            .iter()
            .find(|(it, label)| *label == name && ordinary.contains(&port_set([**it])));
        let own = port_set(own.map(|(number, _)| *number));
        let unused = ordinary.difference(&port_set(former.into_keys()));
        // An operator adds ports outside the default range for services that fix them.
        let dynamic = unused.difference(&unused.difference(&default_ports()));
        let choices = [own, dynamic, unused, ordinary, free];
        Some(with_port(resource, choices.iter().find_map(|it| self.search_port(it, name))?))
    }

    /// Picks a number. The search starts at a different one for each instance, because agents on
    /// one machine may offer the same range.
    fn search_port(&self, ranges: &Ranges, name: &str) -> Option<u64> {
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = self.service.name().bytes().fold(0xcbf2_9ce4_8422_2325, mix) >> 16;
        let ports = &self.definition.ports;
        let position = ports.iter().position(|it| it == name).unwrap_or(ports.len()) as u64;
        let offset = hash + u64::from(self.index) * ports.len() as u64 + position;
        let (first, last) = (ranges.iter().next()?.begin, ranges.iter().last()?.end);
        let start = first + offset % (last - first).saturating_add(1);
        let range = ranges.iter().find(|range| range.end >= start)?;
        Some(start.max(range.begin))
    }

    /// Returns the volumes that a CREATE makes from the reserved disk.
    pub(super) fn new_volumes(&self, agent: &Agent, layout: &Layout) -> Vec<Resource> {
        let volumes = layout.new_volumes.iter().filter_map(|(volume, disk)| {
            let id = self.definition.new_volume_id(self.service, self.index, agent, volume)?;
            Some(volume.created_from(disk, id, self.service))
        });
        volumes.collect()
    }
}

fn describe_fixed_port(name: &str, number: u64, agent: &Agent) -> String {
    let port = Value::Ranges(port_set([number]));
    let mut declared = agent.info.resources.iter().filter(|it| it.name.as_str() == "ports");
    if declared.any(|it| it.value.contains(&port)) {
        format!("has port {number} for '{name}' already taken")
    } else {
        format!("does not offer port {number} for '{name}' (see its --resources)")
    }
}

fn add_volume(volume: &Volume, spare: &mut [(Part, Resource)], layout: &mut Layout) {
    let part = Part::Volume(volume.name.clone());
    let mut disks = spare.iter_mut().filter(|(own, _)| *own == part).map(|(_, disk)| disk);
    let Some(disk) = disks.find(|disk| disk.value.quantity() >= volume.size && volume.allows(disk))
    else {
        layout.missing.push(Need::Disk(volume.name.clone(), volume.size));
        return;
    };
    let reserved = disk.value.quantity();
    let size = if disk.is_indivisible() { reserved } else { volume.size };
    layout.new_volumes.push((volume.clone(), with_amount(disk, size)));
    disk.value = Value::Scalar(reserved.saturating_sub(size));
}

/// Takes up to `amount` from the matching spare resources. Returns them and the amount lacking.
fn take(
    spare: &mut [(Part, Resource)],
    part: &Part,
    is_match: impl Fn(&Resource) -> bool,
    mut amount: Scalar,
) -> (Vec<Resource>, Option<Scalar>) {
    let mut taken = Vec::new();
    for (_, resource) in spare.iter_mut().filter(|(own, it)| own == part && is_match(it)) {
        let Some(reserved) = resource.value.as_scalar() else { continue };
        let used = reserved.min(amount);
        if used.is_positive() {
            taken.push(with_amount(resource, used));
            resource.value = Value::Scalar(reserved.saturating_sub(used));
            amount = amount.saturating_sub(used);
        }
    }
    (taken, Some(amount).filter(|amount| amount.is_positive()))
}
