//! The wire form of a task's resource: `mesos.v1.Resource` in the format POST. Next:
//! `../quota.rs`.

use resources::form::Format;
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::role::Role;
use resources::value::Value;

use super::{put_enum, put_id, put_message, put_text};
use crate::convert::resource::to_wire;
use crate::fields::{put_delimited, put_fixed64, put_nested, put_varint};
use crate::mesos::v1::resource::reservation_info;
use crate::mesos::v1::value;

/// The resource as allocated to `role`.
pub(super) fn write(resource: &Resource, role: &Role, out: &mut Vec<u8>) {
    put_text(1, Some(&resource.name), out);
    write_value(&resource.value, out);
    if resource.disk.is_some() {
        put_message(7, to_wire(resource, Format::Post).disk.as_deref(), out);
    }
    if resource.revocable {
        put_delimited(9, &[], out);
    }
    if resource.shared {
        put_delimited(10, &[], out);
    }
    put_id(11, Some(role.as_str()), out);
    put_id(12, resource.provider_id.as_ref().map(|id| id.as_str()), out);
    for reservation in &resource.reservations {
        put_nested(13, out, |out| write_reservation(reservation, out));
    }
}

fn write_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Scalar(scalar) => {
            put_enum(2, value::Type::Scalar, out);
            put_nested(3, out, |out| put_fixed64(1, scalar.to_f64().to_bits(), out));
        }
        Value::Ranges(ranges) => {
            put_enum(2, value::Type::Ranges, out);
            put_list(4, ranges.as_slice(), out, |range, out| {
                put_varint(1, range.begin, out);
                put_varint(2, range.end, out);
            });
        }
        Value::Set(set) => {
            put_enum(2, value::Type::Set, out);
            put_list(5, &set.0, out, |item, out| out.extend_from_slice(item.as_bytes()));
        }
    }
}

fn write_reservation(reservation: &Reservation, out: &mut Vec<u8>) {
    put_text(1, reservation.principal.as_ref().map(|principal| principal.as_str()), out);
    if !reservation.labels.is_empty() {
        put_list(2, reservation.labels.as_slice(), out, |label, out| {
            put_text(1, Some(&label.key), out);
            put_text(2, label.value.as_deref(), out);
        });
    }
    put_text(3, Some(reservation.role.as_str()), out);
    let kind = match reservation.kind {
        ReservationKind::Static => reservation_info::Type::Static,
        ReservationKind::Dynamic => reservation_info::Type::Dynamic,
    };
    put_enum(4, kind, out);
}

/// A message whose only field is a list.
fn put_list<T>(
    number: u32,
    elements: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>),
) {
    put_nested(number, out, |out| {
        for element in elements {
            put_nested(1, out, |out| write(element, out));
        }
    });
}
