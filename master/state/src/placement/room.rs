//! Picks an agent's free resources for an item or an instance. Files, jobs and the scheduler all
//! place with [`Room::take_with`].

use std::cmp::Reverse;

use resources::resource::value::{Range, Ranges, Value};
use resources::resource::{DiskSourceKind, ReservationKind, Resource};
use resources::set::Resources;

use super::disks::DiskPicker;
use crate::Agent;
use crate::command::service::definition::Volume;

/// A resource to place.
#[derive(Debug, Clone, Copy)]
pub enum Want<'a> {
    /// Exactly this resource.
    Exact(&'a Resource),
    /// Disk for a new volume: from the work directory, else from a PATH disk, else the smallest
    /// MOUNT disk that is large enough.
    Disk(&'a Volume),
    /// The equivalent of a resource on another agent.
    Like {
        /// The resource, with its reservations.
        original: &'a Resource,
        /// The definition that chooses its disk, if any.
        chooser: Option<&'a Volume>,
        /// Ports whose numbers are taken get others, outside the first set that leaves enough.
        avoided: &'a [Ranges],
    },
}

/// The resources that are still free.
#[derive(Debug)]
pub struct Room(pub Resources);

impl Room {
    /// Returns the room for new reservations.
    #[must_use]
    pub fn unreserved(agent: &Agent) -> Self {
        let mut free = agent.total.unreserved();
        free.subtract_all(&agent.on_failed_disks());
        free.subtract_all(&agent.lacking());
        free.subtract_all(&agent.used.unreserved());
        Self(free)
    }

    /// Returns all that the agent would offer. A move can refine an existing reservation.
    pub(crate) fn offered(agent: &Agent) -> Self {
        let mut free = agent.total.available(&agent.used);
        free.subtract_all(&agent.withheld_unused());
        Self(free)
    }

    /// Removes and returns the best match. A MOUNT disk is taken whole.
    pub fn take_with(&mut self, want: Want<'_>, picker: &mut DiskPicker) -> Option<Resource> {
        let amount = match want {
            Want::Exact(original) | Want::Like { original, .. } => original.value.quantity(),
            Want::Disk(volume) => volume.size,
        };
        let risk = |it: &Resource| picker.rank(it, amount);
        let taken = match want {
            Want::Exact(resource) => self.0.contains_one(resource).then(|| resource.clone()),
            Want::Disk(volume) => {
                let wanted = Resource::plain("disk", Value::Scalar(volume.size));
                let rank = |kind: Option<_>| (kind.is_some(), kind == Some(DiskSourceKind::Mount));
                self.best(&wanted, Some(volume), &[], |it| (risk(it), rank(disk_kind(it))))
            }
            Want::Like { original, chooser, avoided } => {
                self.best(original, chooser, avoided, |it| {
                    (risk(it), disk_kind(it) != disk_kind(original))
                })
            }
        }?;
        self.0.subtract(&taken);
        picker.note_taken(&taken, amount);
        Some(taken)
    }

    /// Removes and returns exactly this resource.
    pub(crate) fn take(&mut self, resource: &Resource) -> Option<Resource> {
        self.take_with(Want::Exact(resource), &mut DiskPicker::default())
    }

    /// Prefers what is reserved already, then the lowest rank, then the smallest MOUNT disk.
    fn best<R: Ord>(
        &self,
        wanted: &Resource,
        chooser: Option<&Volume>,
        avoided: &[Ranges],
        rank: impl Fn(&Resource) -> R,
    ) -> Option<Resource> {
        let fitting = self.candidates(wanted, chooser).filter_map(|it| cut(it, wanted, avoided));
        fitting.min_by_key(|it| (Reverse(it.reservations.len()), rank(it), it.value.quantity()))
    }

    /// Returns the free entries that dynamic reservations can turn into the wanted resource. A
    /// whole MOUNT disk is used only for a volume that has one now, or whose definition chooses it.
    pub(crate) fn candidates<'a>(
        &'a self,
        wanted: &'a Resource,
        chooser: Option<&'a Volume>,
    ) -> impl Iterator<Item = &'a Resource> {
        self.0.iter().filter(move |entry| {
            let missing = wanted.reservations.strip_prefix(&entry.reservations[..]);
            let is_usable_disk = match disk_kind(entry) {
                None | Some(DiskSourceKind::Path) => true,
                Some(DiskSourceKind::Mount) => {
                    chooser.is_some() || disk_kind(wanted) == Some(DiskSourceKind::Mount)
                }
                Some(DiskSourceKind::Block | DiskSourceKind::Raw) => false,
            };
            entry.name == wanted.name
                && !entry.is_persistent_volume()
                && is_usable_disk
                && chooser.is_none_or(|volume| volume.allows(entry))
                && missing.is_some_and(|it| it.iter().all(|it| it.kind == ReservationKind::Dynamic))
        })
    }
}

fn disk_kind(resource: &Resource) -> Option<DiskSourceKind> {
    resource.disk_source().map(|source| source.kind)
}

/// Returns the part of a free entry that serves as the wanted resource.
fn cut(entry: &Resource, wanted: &Resource, avoided: &[Ranges]) -> Option<Resource> {
    let value = if entry.value.contains(&wanted.value) {
        if entry.is_indivisible() { entry.value.clone() } else { wanted.value.clone() }
    } else if let (Value::Ranges(free), Value::Ranges(wanted)) = (&entry.value, &wanted.value) {
        Value::Ranges(avoided.iter().find_map(|it| lowest(&free.difference(it), wanted.count()))?)
    } else {
        return None;
    };
    Some(Resource { value, ..entry.clone() })
}

/// Returns the lowest `count` numbers, if there are that many.
fn lowest(free: &Ranges, mut count: u64) -> Option<Ranges> {
    let mut taken = Vec::new();
    for range in free.iter() {
        let Some(last) = count.checked_sub(1) else { break };
        let end = range.end.min(range.begin.saturating_add(last));
        count -= end - range.begin + 1;
        taken.push(Range { begin: range.begin, end });
    }
    (count == 0).then(|| Ranges::from_unsorted(taken))
}
