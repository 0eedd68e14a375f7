//! Serializes a `mesos.v1.Resource` in the post-refinement or endpoint format.

use resources::format::wire::Format;
use resources::resource::value::Value;
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::types::role::Role;

use super::write_labels;
use crate::convert::resource::to_wire;
use crate::mesos::v1::resource::reservation_info;
use crate::mesos::v1::value;
use crate::writer::Pen;

/// Writes a resource, with `role` as its allocation role.
pub(super) fn write(resource: &Resource, role: Option<&Role>, format: Format, pen: &mut impl Pen) {
    // Older clients read one level of reservations at most.
    let (old_role, old_level) = match (format, &resource.reservations[..]) {
        (Format::Endpoint, []) => (Some("*"), None),
        (Format::Endpoint, [only]) => (Some(only.role.as_str()), Some(only)),
        _ => (None, None),
    };
    pen.text((1, "name"), &resource.name);
    write_value(&resource.value, pen);
    pen.optional_text((6, "role"), old_role);
    if resource.disk.is_some() {
        pen.built((7, "disk"), to_wire(resource, Format::Post).disk.as_deref());
    }
    if let Some(level) = old_level.filter(|level| level.kind == ReservationKind::Dynamic) {
        pen.message((8, "reservation"), |pen| write_marks(level, pen));
    }
    if resource.revocable {
        pen.message((9, "revocable"), |_| {});
    }
    if resource.shared {
        pen.message((10, "shared"), |_| {});
    }
    if let Some(role) = role {
        pen.message((11, "allocation_info"), |pen| pen.text((1, "role"), role.as_str()));
    }
    pen.id((12, "provider_id"), resource.provider_id.as_ref().map(|id| id.as_str()));
    pen.list((13, "reservations"), &resource.reservations[..], write_reservation);
}

fn write_value(value: &Value, pen: &mut impl Pen) {
    let named = |kind: value::Type| (kind.into(), kind.as_str_name());
    match value {
        Value::Scalar(scalar) => {
            pen.enumerator((2, "type"), named(value::Type::Scalar));
            pen.message((3, "scalar"), |pen| pen.double((1, "value"), scalar.to_f64()));
        }
        Value::Ranges(ranges) => {
            pen.enumerator((2, "type"), named(value::Type::Ranges));
            pen.message((4, "ranges"), |pen| {
                pen.list((1, "range"), ranges.iter(), |range, pen| {
                    pen.number((1, "begin"), range.begin);
                    pen.number((2, "end"), range.end);
                });
            });
        }
        Value::Set(set) => {
            pen.enumerator((2, "type"), named(value::Type::Set));
            pen.built((5, "set"), Some(&value::Set { item: set.iter().cloned().collect() }));
        }
    }
}

fn write_reservation(level: &Reservation, pen: &mut impl Pen) {
    write_marks(level, pen);
    pen.text((3, "role"), level.role.as_str());
    let kind = match level.kind {
        ReservationKind::Static => reservation_info::Type::Static,
        ReservationKind::Dynamic => reservation_info::Type::Dynamic,
    };
    pen.enumerator((4, "type"), (kind.into(), kind.as_str_name()));
}

/// Writes the principal and labels of a reservation.
fn write_marks(level: &Reservation, pen: &mut impl Pen) {
    pen.optional_text((1, "principal"), level.principal.as_ref().map(|name| name.as_str()));
    if !level.labels.is_empty() {
        let labels = level.labels.as_slice().iter();
        write_labels((2, "labels"), labels.map(|it| (&*it.key, it.value.as_deref())), pen);
    }
}
