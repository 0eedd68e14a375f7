//! Describes the present reservations and volumes as a desired state that changes nothing.
//!
//! An entry without a name can describe any reservation. Those that a file has made get their
//! shorter form back where it means the same.

use std::collections::BTreeMap;

use master_leader::state::desired::{DeclaredPlacement, ItemKind, amount, sum};
use master_leader::state::reservations::safeguards::Safeguard;
use master_leader::state::services::definition::Spread;
use master_leader::state::services::holdings::service_label;
use master_leader::state::{Agent, State};
use resources::resource::lease::TTL_LABEL;
use resources::resource::stack::Stack;
use resources::resource::{DiskSourceKind, Reservation, ReservationKind, Resource, standard_name};
use resources::types::id::{Principal, VolumeId};
use resources::types::role::Role;
use schema::{
    DesiredLabels, DesiredParent, DesiredReservation, DesiredSpread, DesiredState, DesiredVolume,
};

/// Exports the reservations that `is_wanted` selects by one of their resources. It leaves out what
/// no file manages: the resources of services, the trash, and the inactive copies of moves.
#[must_use]
pub fn export(state: &State, is_wanted: &dyn Fn(&Resource) -> bool) -> DesiredState {
    let mut file = DesiredState::default();
    for agent in state.agents() {
        let mut stacks = BTreeMap::<&Stack, Vec<&Resource>>::new();
        for part in agent.total.iter().filter(|it| it.is_reserved()) {
            if service_label(part).is_none() && !agent.is_inactive_copy(part) {
                stacks.entry(&part.reservations).or_default().push(part);
            }
        }
        // A name covers refinements too, so it describes a stack only if no other one has it.
        let mut uses = BTreeMap::<(&Role, Option<&str>), usize>::new();
        for bottom in stacks.keys().filter_map(|it| it.first()) {
            *uses.entry((&bottom.role, name(bottom, ItemKind::Reservation))).or_default() += 1;
        }
        for (&stack, parts) in stacks.iter().filter(|it| is_wanted(it.1[0])) {
            let Some(top) = stack.last() else { continue };
            let site = Site { state, agent, stack, top, parts };
            let Some(mut entry) = site.entry() else { continue };
            if let Some(volume) = site.as_volume(&entry) {
                file.volumes.push(volume);
                continue;
            }
            if let Some(name) = site.short_name(&entry, ItemKind::Reservation)
                && uses.get(&(&top.role, Some(name))) == Some(&1)
            {
                entry.name = name.to_owned();
                entry.labels = labels(top, Some(ItemKind::Reservation));
            }
            file.reservations.push(entry);
        }
    }
    file.volumes.sort_by(|a, b| (&a.role, &a.id).cmp(&(&b.role, &b.id)));
    file.reservations.sort_by(|a, b| (&a.role, &a.name).cmp(&(&b.role, &b.name)));
    file
}

/// One reservation on one agent.
struct Site<'a> {
    state: &'a State,
    agent: &'a Agent,
    stack: &'a Stack,
    top: &'a Reservation,
    parts: &'a [&'a Resource],
}

impl Site<'_> {
    /// Returns the entry without a name, unless it would be empty.
    fn entry(&self) -> Option<DesiredReservation> {
        let (volumes, mut rest): (Vec<&Resource>, Vec<&Resource>) =
            self.parts.iter().copied().partition(|it| it.is_persistent_volume());
        rest.retain(|it| it.is_dynamically_reserved());
        let listed = Vec::from_iter(volumes.iter().filter_map(|it| self.volume(it)));
        if listed.is_empty() && rest.is_empty() {
            return None;
        }
        let stored = self.state.declared_placement(self.stack, None);
        let mut entry = DesiredReservation::new("", self.top.role.as_str(), &[]);
        for (name, value) in &sum(rest.iter().copied()) {
            entry.resources.insert(name.clone(), amount(name, Some(value)));
        }
        // Even an empty list keeps the volumes in the trash from counting towards `disk`.
        entry.volumes = (!volumes.is_empty()).then_some(listed);
        entry.agent = Some(self.agent.id.to_string());
        (entry.attributes, entry.spread) = constraints(stored);
        rest.retain(|it| it.name == "disk");
        entry.disk = disk(stored, &rest);
        entry.labels = labels(self.top, None);
        entry.principal = Some(owner(self.top.principal.as_ref()));
        entry.parents = self.stack.iter().take(self.stack.len() - 1).map(parent).collect();
        entry.is_static = self.top.kind == ReservationKind::Static;
        Some(entry)
    }

    fn volume(&self, part: &Resource) -> Option<DesiredVolume> {
        let (id, size) = (part.volume_id()?, amount("disk", Some(&part.value)));
        let mut volume = DesiredVolume::new(id.as_str(), "", &size);
        volume.protected = match self.agent.safeguard(part) {
            Some(Safeguard::Trashed { .. }) => return None,
            Some(Safeguard::Protected) => Some(true),
            None => None,
        };
        let mount = part.disk.as_ref().and_then(|it| it.volume.as_ref());
        volume.path = mount.map(|it| it.container_path.clone()).filter(|it| *it != volume.id);
        volume.shared = part.shared.then_some(true);
        volume.await_import = self.agent.awaits_import(part);
        volume.disk = disk(self.state.declared_placement(self.stack, Some(id)), &[part]);
        volume.principal =
            (part.creator() != self.top.principal.as_ref()).then(|| owner(part.creator()));
        Some(volume)
    }

    /// Returns the entry as a top-level volume, if the reservation was made for that alone.
    fn as_volume(&self, entry: &DesiredReservation) -> Option<DesiredVolume> {
        let [part] = self.parts else { return None };
        let mut volume = entry.volumes.as_ref()?.first()?.clone();
        if self.short_name(entry, ItemKind::Volume)? != volume.id || volume.principal.is_some() {
            return None;
        }
        volume.role.clone_from(&entry.role);
        volume.agent.clone_from(&entry.agent);
        volume.principal.clone_from(&entry.principal);
        volume.labels = labels(self.top, Some(ItemKind::Volume));
        (volume.attributes, volume.spread) =
            constraints(self.state.declared_placement(self.stack, part.volume_id()));
        Some(volume)
    }

    /// Returns the name in the label of this kind, if the entry passes the stricter checks that the
    /// reader has for named items.
    fn short_name(&self, entry: &DesiredReservation, kind: ItemKind) -> Option<&str> {
        let name = name(self.top, kind)?;
        let keys = self.top.labels.as_slice().iter().map(|it| it.key.as_str());
        let mut volumes = entry.volumes.iter().flatten();
        let is_readable = is_plain(name)
            && entry.role.split('/').all(is_plain)
            && keys.filter(|it| it.starts_with("holdfast.") && *it != TTL_LABEL).count() == 1
            && volumes.all(|it| is_plain(&it.id) && it.path.as_deref().is_none_or(is_plain))
            && entry
                .resources
                .keys()
                .all(|key| standard_name(key).is_none_or(|it| it == key.as_str()));
        (is_readable && entry.parents.is_empty() && !entry.is_static).then_some(name)
    }
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|it| it.is_alphanumeric() || "-_.:@+=".contains(it))
        && VolumeId::parse(text).is_ok()
}

fn name(reservation: &Reservation, kind: ItemKind) -> Option<&str> {
    let label = reservation.labels.as_slice().iter().find(|it| it.key.as_str() == kind.label())?;
    label.value.as_deref()
}

fn owner(principal: Option<&Principal>) -> String {
    principal.map(ToString::to_string).unwrap_or_default()
}

fn parent(reservation: &Reservation) -> DesiredParent {
    let mut parent = DesiredParent::default();
    parent.role = reservation.role.to_string();
    parent.principal = reservation.principal.as_ref().map(ToString::to_string);
    parent.labels = labels(reservation, None);
    parent.is_static = reservation.kind == ReservationKind::Static;
    parent
}

/// Returns the labels, without the one that names an item of the kind `named`.
fn labels(reservation: &Reservation, named: Option<ItemKind>) -> Option<DesiredLabels> {
    let all = reservation.labels.as_slice().iter();
    let own = all.filter(|it| Some(it.key.as_str()) != named.map(ItemKind::label));
    let pairs = own.map(|it| (it.key.to_string(), it.value.as_deref().map(str::to_owned)));
    let map = BTreeMap::from_iter(pairs.clone());
    match pairs.clone().count() {
        0 => None,
        count if count == map.len() => Some(DesiredLabels::Map(map)),
        _ => Some(DesiredLabels::List(pairs.map(|it| BTreeMap::from([it])).collect())),
    }
}

fn constraints(
    stored: Option<&DeclaredPlacement>,
) -> (BTreeMap<String, String>, Option<DesiredSpread>) {
    let Some(DeclaredPlacement { placement, group, .. }) = stored else {
        return (BTreeMap::new(), None);
    };
    let spread = group.as_ref().zip(placement.spread.as_ref()).map(|(group, by)| match by {
        Spread::Agent => DesiredSpread::new(group, "agent"),
        Spread::Attribute(name) => DesiredSpread::new(group, name),
    });
    (placement.attributes.clone(), spread)
}

/// Returns the declared choice, or else the kind that all these disks have, unless that is ROOT.
fn disk(stored: Option<&DeclaredPlacement>, disks: &[&Resource]) -> Option<String> {
    let mut kinds = disks.iter().map(|it| it.disk_source().map(|source| source.kind));
    let first = kinds.next()?;
    if let Some(choice) = stored.and_then(|it| it.disk.as_ref()) {
        return Some(choice.to_string());
    }
    match first.filter(|_| kinds.all(|it| it == first))? {
        DiskSourceKind::Path => Some("path".to_owned()),
        DiskSourceKind::Mount => Some("mount".to_owned()),
        DiskSourceKind::Block | DiskSourceKind::Raw => None,
    }
}
