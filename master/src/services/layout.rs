//! Compares what an instance has reserved with what its definition asks for, and picks the missing
//! resources from an offer.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::value::{Range, Scalar, Value};
use resources::resource::{Disk, DiskSourceKind, Persistence, Resource, VolumeMode, VolumeMount};
use resources::set::Resources;
use resources::types::id::VolumeId;

use crate::state::Agent;
use crate::state::services::Service;
use crate::state::services::definition::{Definition, Volume};
use crate::state::services::holdings::{Owner, Part, last_serial, split_serial};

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

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Amount(name, amount) => write!(f, "{name}:{amount}"),
            Self::Port(name) => write!(f, "a port for '{name}'"),
            Self::Disk(name, size) => write!(f, "disk:{size} for volume '{name}'"),
            Self::Growth(name, disk) => {
                write!(f, "disk:{} to grow volume '{name}'", disk.value.quantity())
            }
        }
    }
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
}

fn with_amount(resource: &Resource, amount: Scalar) -> Resource {
    Resource { value: Value::Scalar(amount), ..resource.clone() }
}

fn with_port(resource: &Resource, port: u64) -> Resource {
    let value = Value::Ranges(vec![Range { begin: port, end: port }].into());
    Resource { value, ..resource.clone() }
}

/// Returns the name under which a volume appears in the sandbox. A longer path is mounted from it.
pub(super) fn sandbox_name(volume: &Volume) -> String {
    if volume.path.contains('/') { format!(".volume-{}", volume.name) } else { volume.path.clone() }
}

fn mounted(resource: &Resource, volume: &Volume) -> Resource {
    let mount = VolumeMount { container_path: sandbox_name(volume), mode: VolumeMode::Rw };
    let disk =
        Disk { volume: Some(mount), ..resource.disk.as_deref().cloned().unwrap_or_default() };
    Resource { disk: Some(Arc::new(disk)), ..resource.clone() }
}

impl Tenant<'_> {
    /// Lays out the reservations, from which the caller has removed the volumes in the trash.
    pub(super) fn layout(&self, held: &[(Part, Resource)]) -> Layout {
        let (volumes, mut spare): (Vec<_>, Vec<_>) =
            held.iter().cloned().partition(|(_, resource)| resource.is_persistent_volume());
        let mut layout = Layout::default();
        for (name, amount) in &self.definition.resources {
            let is_match = |it: &Resource| it.name.as_str() == name;
            let (taken, lacking) = take(&mut spare, &Part::Amounts, is_match, *amount);
            layout.task.extend(taken);
            layout.missing.extend(lacking.map(|amount| Need::Amount(name.clone(), amount)));
        }
        for name in &self.definition.ports {
            let part = Part::Port(name.clone());
            let found = spare.iter().position(|(own, _)| *own == part).map(|at| spare.remove(at).1);
            match found.as_ref().map(|it| (it, &it.value)) {
                Some((resource, Value::Ranges(ranges))) => {
                    let port = ranges.iter().next().map_or(0, |range| range.begin);
                    layout.task.push(with_port(resource, port));
                    layout.ports.insert(name.clone(), port);
                }
                Some(_) | None => layout.missing.push(Need::Port(name.clone())),
            }
        }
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

    fn keep_volume(
        &self,
        volume: &Volume,
        existing: &Resource,
        spare: &mut [(Part, Resource)],
        layout: &mut Layout,
    ) {
        layout.task.push(mounted(existing, volume));
        if self.keeps_sizes {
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
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let mut free = free.filter(|it| !it.is_reserved() && !it.revocable);
        let mut reserved = Vec::new();
        for need in missing {
            let (part, picked) = match need {
                Need::Amount(name, amount) => (Part::Amounts, pick_amount(&free, name, *amount)),
                Need::Port(name) => (Part::Port(name.clone()), self.pick_port(&free, name)),
                Need::Disk(name, size) => (Part::Volume(name.clone()), pick_disk(&free, *size)),
                Need::Growth(name, disk) => {
                    let picked = Some(disk.to_unreserved());
                    let is_free = |it: &Resource| !it.is_indivisible() && free.contains_one(it);
                    (Part::Volume(name.clone()), picked.filter(is_free))
                }
            };
            let picked = picked.ok_or_else(|| need.clone())?;
            free.subtract(&picked);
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

    /// Picks a free port. The search starts at a different port for each instance, because agents
    /// on one machine may offer the same range.
    fn pick_port(&self, free: &Resources, name: &str) -> Option<Resource> {
        let resource = free.iter().find(|it| it.name.as_str() == "ports")?;
        let Value::Ranges(ranges) = &resource.value else { return None };
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = self.service.name().bytes().fold(0xcbf2_9ce4_8422_2325, mix) >> 16;
        let ports = &self.definition.ports;
        let position = ports.iter().position(|it| it == name)? as u64;
        let offset = hash + u64::from(self.index) * ports.len() as u64 + position;
        let (first, last) = (ranges.iter().next()?.begin, ranges.iter().last()?.end);
        let start = first + offset % (last - first).saturating_add(1);
        let range = ranges.iter().find(|range| range.end >= start)?;
        Some(with_port(resource, start.max(range.begin)))
    }

    /// Returns the id for a new volume. If an earlier volume, such as one in the trash, has the
    /// usual id on this agent, a serial number is appended.
    pub(super) fn volume_id(&self, agent: &Agent, volume: &Volume) -> Option<VolumeId> {
        let usual = format!("{}-{}", self.definition.instance_name(self.index), volume.name);
        let role = &self.definition.role;
        let volumes = agent.total.volumes().filter(|it| it.reservation_role() == Some(role));
        match last_serial(volumes, &usual) {
            None => VolumeId::parse(usual).ok(),
            Some(last) => VolumeId::parse(format!("{usual}.{}", last.saturating_add(1))).ok(),
        }
    }

    /// Returns the volumes that a CREATE makes from the reserved disk.
    pub(super) fn new_volumes(&self, agent: &Agent, layout: &Layout) -> Vec<Resource> {
        let volumes = layout.new_volumes.iter().filter_map(|(volume, disk)| {
            let (id, principal) = (self.volume_id(agent, volume)?, self.service.principal.clone());
            let persistence = Some(Persistence { id, principal });
            let info = Disk { persistence, ..disk.disk.as_deref().cloned().unwrap_or_default() };
            Some(mounted(&Resource { disk: Some(Arc::new(info)), ..disk.clone() }, volume))
        });
        volumes.collect()
    }
}

fn add_volume(volume: &Volume, spare: &mut [(Part, Resource)], layout: &mut Layout) {
    let part = Part::Volume(volume.name.clone());
    let mut disks = spare.iter_mut().filter(|(own, _)| *own == part).map(|(_, disk)| disk);
    let Some(disk) = disks.find(|disk| disk.value.quantity() >= volume.size) else {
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

fn pick_amount(free: &Resources, name: &str, amount: Scalar) -> Option<Resource> {
    Some(Resource::plain(name, Value::Scalar(amount))).filter(|it| free.contains_one(it))
}

/// Picks disk for a volume: from the work directory, else from a PATH disk, else the smallest MOUNT
/// disk that is large enough, which is taken whole.
fn pick_disk(free: &Resources, size: Scalar) -> Option<Resource> {
    let disks = free.iter().filter(|it| it.name.as_str() == "disk" && it.value.quantity() >= size);
    let ranked = disks.filter_map(|disk| match disk.disk_source().map(|source| source.kind) {
        None => Some((0, with_amount(disk, size))),
        Some(DiskSourceKind::Path) => Some((1, with_amount(disk, size))),
        Some(DiskSourceKind::Mount) => Some((2, disk.clone())),
        Some(DiskSourceKind::Block | DiskSourceKind::Raw) => None,
    });
    ranked.min_by_key(|(rank, disk)| (*rank, disk.value.quantity())).map(|(_, disk)| disk)
}
