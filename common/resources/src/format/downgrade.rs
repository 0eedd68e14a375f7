//! Converts a `Resource` to any of Mesos' three wire formats. `upgrade.rs` is the inverse.

use forms::resource::{
    self as form, DiskSourceType, Empty, ReservationInfo, ReservationType, ValueType,
};

use crate::format::wire::{Format, Refined};
use crate::resource::value::Value;
use crate::resource::{
    Disk, DiskSource, DiskSourceKind, Labels, Reservation, ReservationKind, Resource, VolumeMode,
};

impl Resource {
    /// Converts the resource to the given wire format.
    ///
    /// # Errors
    /// Fails only for a refined reservation in the pre-refinement format.
    pub fn to_form(&self, format: Format) -> Result<form::Resource, Refined> {
        if format == Format::Pre && self.reservations.len() > 1 {
            return Err(Refined { resource: Box::new(self.clone()) });
        }
        Ok(convert(self, format))
    }
}

/// Converts a resource to the endpoint format.
#[must_use]
pub fn resource(resource: &Resource) -> form::Resource {
    convert(resource, Format::Endpoint)
}

fn convert(resource: &Resource, format: Format) -> form::Resource {
    let (mut scalar, mut ranges, mut set) = (None, None, None);
    let kind = match &resource.value {
        Value::Scalar(amount) => {
            scalar = Some(form::Scalar { value: amount.to_f64() });
            ValueType::Scalar
        }
        Value::Ranges(numbers) => {
            let range = numbers.iter().map(|it| form::Range { begin: it.begin, end: it.end });
            ranges = Some(form::Ranges { range: range.collect() });
            ValueType::Ranges
        }
        Value::Set(items) => {
            set = Some(form::Set { item: items.iter().cloned().collect() });
            ValueType::Set
        }
    };
    // Mesos' older format cannot express a refined reservation.
    let (role, dynamic) = match &resource.reservations[..] {
        _ if format == Format::Post => (None, None),
        [] => (Some("*".to_owned()), None),
        [only] => {
            (Some(only.role.to_string()), (only.kind == ReservationKind::Dynamic).then_some(only))
        }
        _ => (None, None),
    };
    let stack = if format == Format::Pre { &[] } else { &resource.reservations[..] };
    let allocation_role = resource.allocation_role.as_ref().map(ToString::to_string);
    form::Resource {
        name: resource.name.to_string(),
        kind,
        scalar,
        ranges,
        set,
        role,
        disk: resource.disk.as_deref().map(disk),
        reservation: dynamic.map(|it| ReservationInfo {
            kind: None,
            role: None,
            ..reservation(it)
        }),
        revocable: resource.revocable.then_some(Empty {}),
        shared: resource.shared.then_some(Empty {}),
        allocation_info: allocation_role.map(|role| form::AllocationInfo { role: Some(role) }),
        provider_id: resource.provider_id.as_ref().map(|id| form::Id { value: id.to_string() }),
        reservations: stack.iter().map(reservation).collect(),
    }
}

fn reservation(reservation: &Reservation) -> ReservationInfo {
    ReservationInfo {
        kind: Some(reservation_type(reservation)),
        role: Some(reservation.role.to_string()),
        principal: reservation.principal.as_ref().map(ToString::to_string),
        labels: optional_labels(&reservation.labels),
    }
}

/// Converts the kind of a reservation.
#[must_use]
pub const fn reservation_type(reservation: &Reservation) -> ReservationType {
    match reservation.kind {
        ReservationKind::Static => ReservationType::Static,
        ReservationKind::Dynamic => ReservationType::Dynamic,
    }
}

/// Converts labels.
#[must_use]
pub fn labels(labels: &Labels) -> Vec<form::Label> {
    let converted = labels.as_slice().iter().map(|label| form::Label {
        key: label.key.to_string(),
        value: label.value.as_ref().map(ToString::to_string),
    });
    converted.collect()
}

fn optional_labels(all: &Labels) -> Option<form::Labels> {
    (!all.is_empty()).then(|| form::Labels { labels: labels(all) })
}

fn disk(disk: &Disk) -> form::DiskInfo {
    form::DiskInfo {
        persistence: disk.persistence.as_ref().map(|it| form::Persistence {
            id: it.id.to_string(),
            principal: it.principal.as_ref().map(ToString::to_string),
        }),
        volume: disk.volume.as_ref().map(|it| form::VolumeMount {
            container_path: it.container_path.clone(),
            mode: match it.mode {
                VolumeMode::Rw => form::VolumeMode::Rw,
                VolumeMode::Ro => form::VolumeMode::Ro,
            },
        }),
        source: disk.source.as_deref().map(disk_source),
    }
}

fn disk_source(source: &DiskSource) -> form::DiskSource {
    let DiskSource { kind, root, id, metadata, profile, vendor } = source.clone();
    let root = root.map(|root| form::DiskRoot { root: Some(root) });
    let (kind, path, mount) = match kind {
        DiskSourceKind::Path => (DiskSourceType::Path, root, None),
        DiskSourceKind::Mount => (DiskSourceType::Mount, None, root),
        DiskSourceKind::Block => (DiskSourceType::Block, None, None),
        DiskSourceKind::Raw => (DiskSourceType::Raw, None, None),
    };
    let metadata = optional_labels(&metadata);
    form::DiskSource { kind, path, mount, id, metadata, profile, vendor }
}
