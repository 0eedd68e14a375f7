//! Serializes a `mesos.v1.Resource` in any format that can express it.

use resources::format::wire::Format;
use resources::resource::value::Value;
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::types::role::Role;

use super::write_labels;
use crate::convert::resource::to_wire;
use crate::mesos::v1::resource::reservation_info;
use crate::mesos::v1::value;
use crate::writer::MessageWriter;

/// Writes a resource, with `role` as its allocation role.
pub(in crate::convert) fn write(
    resource: &Resource,
    role: Option<&Role>,
    format: Format,
    writer: &mut impl MessageWriter,
) {
    // Older clients read one level of reservations at most.
    let (legacy_role, legacy_level) = match (format, &resource.reservations[..]) {
        (Format::Endpoint | Format::Pre, []) => (Some("*"), None),
        (Format::Endpoint | Format::Pre, [only]) => (Some(only.role.as_str()), Some(only)),
        _ => (None, None),
    };
    writer.text((1, "name"), &resource.name);
    write_value(&resource.value, writer);
    writer.optional_text((6, "role"), legacy_role);
    if resource.disk.is_some() {
        writer.prebuilt((7, "disk"), to_wire(resource, Format::Post).disk.as_deref());
    }
    if let Some(level) = legacy_level.filter(|level| level.kind == ReservationKind::Dynamic) {
        writer.message((8, "reservation"), |writer| write_principal_and_labels(level, writer));
    }
    if resource.revocable {
        writer.message((9, "revocable"), |_| {});
    }
    if resource.shared {
        writer.message((10, "shared"), |_| {});
    }
    if let Some(role) = role {
        writer.message((11, "allocation_info"), |writer| writer.text((1, "role"), role.as_str()));
    }
    writer.id((12, "provider_id"), resource.provider_id.as_ref().map(|id| id.as_str()));
    if format != Format::Pre {
        writer.list((13, "reservations"), &resource.reservations[..], write_reservation);
    }
}

fn write_value(value: &Value, writer: &mut impl MessageWriter) {
    let enumerator = |kind: value::Type| (kind.into(), kind.as_str_name());
    match value {
        Value::Scalar(scalar) => {
            writer.enumerator((2, "type"), enumerator(value::Type::Scalar));
            writer.message((3, "scalar"), |writer| writer.double((1, "value"), scalar.to_f64()));
        }
        Value::Ranges(ranges) => {
            writer.enumerator((2, "type"), enumerator(value::Type::Ranges));
            writer.message((4, "ranges"), |writer| {
                writer.list((1, "range"), ranges.iter(), |range, writer| {
                    writer.number((1, "begin"), range.begin);
                    writer.number((2, "end"), range.end);
                });
            });
        }
        Value::Set(set) => {
            writer.enumerator((2, "type"), enumerator(value::Type::Set));
            writer.prebuilt((5, "set"), Some(&value::Set { item: set.iter().cloned().collect() }));
        }
    }
}

fn write_reservation(level: &Reservation, writer: &mut impl MessageWriter) {
    write_principal_and_labels(level, writer);
    writer.text((3, "role"), level.role.as_str());
    let kind = match level.kind {
        ReservationKind::Static => reservation_info::Type::Static,
        ReservationKind::Dynamic => reservation_info::Type::Dynamic,
    };
    writer.enumerator((4, "type"), (kind.into(), kind.as_str_name()));
}

/// Writes the principal and labels of a reservation.
fn write_principal_and_labels(level: &Reservation, writer: &mut impl MessageWriter) {
    writer.optional_text((1, "principal"), level.principal.as_ref().map(|name| name.as_str()));
    if !level.labels.is_empty() {
        let labels = level.labels.as_slice().iter();
        write_labels((2, "labels"), labels.map(|it| (&*it.key, it.value.as_deref())), writer);
    }
}
