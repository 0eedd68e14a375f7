//! Transcodes JSON to protobuf bytes, following Mesos' `stout/protobuf.hpp`. It tracks whether all
//! required fields are present; `required.rs` names the missing ones.

use std::borrow::Cow;
use std::cell::Cell;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::Number;

use crate::fields::{put_delimited, put_fixed64, put_nested, put_varint};
use crate::json::node::Node;
use crate::json::tables::{Field, FieldKind, MessageIndex, MessageTable, Shape, Tables};
use crate::json::{DEPTH_MAX, JsonError};

/// Padding may be absent, as in Mesos.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A message in wire form.
pub(super) struct Transcoded {
    pub(super) wire: Vec<u8>,
    /// Whether every required field is there, at any depth.
    pub(super) is_complete: bool,
}

/// Transcodes a JSON object into a buffer with the given initial capacity.
///
/// # Errors
/// Fails if the value is not an object or a member is invalid.
pub(super) fn to_wire(
    tables: &Tables,
    index: MessageIndex,
    value: &Node<'_>,
    capacity: usize,
) -> Result<Transcoded, JsonError> {
    let Node::Object(members) = value else {
        return Err(JsonError::NotObject);
    };
    let (mut wire, is_complete) = (Vec::with_capacity(capacity), Cell::new(true));
    Decoder::new(tables, &is_complete).message(index, members, &mut wire)?;
    Ok(Transcoded { wire, is_complete: is_complete.get() })
}

#[derive(Clone, Copy)]
pub(super) struct Decoder<'t> {
    pub(super) tables: &'t Tables,
    /// Whether no message has lacked a required field so far.
    is_complete: &'t Cell<bool>,
    depth: usize,
}

impl<'t> Decoder<'t> {
    pub(super) const fn new(tables: &'t Tables, is_complete: &'t Cell<bool>) -> Self {
        Self { tables, is_complete, depth: 0 }
    }

    fn message(
        self,
        index: MessageIndex,
        members: &[(Cow<'_, str>, Node<'_>)],
        out: &mut Vec<u8>,
    ) -> Result<(), JsonError> {
        let table = self.tables.message(index);
        let mut found: u128 = 0;
        for (name, value) in members {
            match table.by_name(name) {
                Some(position) if !value.is_null() => {
                    let before = out.len();
                    self.field(&table.fields[position], value, out)?;
                    if out.len() > before {
                        found |= MessageTable::bit(position);
                    }
                }
                Some(_) | None => {} // null is unset; unknown members are ignored
            }
        }
        self.check_required(table, found);
        Ok(())
    }

    /// Notes whether `found`, the bitmap of a message's fields, lacks a required one.
    pub(super) fn check_required(self, table: &MessageTable, found: u128) {
        if table.required.is_none_or(|required| found & required != required) {
            self.is_complete.set(false);
        }
    }

    /// A single value where a list is expected is a list of one.
    pub(super) fn field(
        self,
        field: &Field,
        value: &Node<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonError> {
        match (field.shape, value) {
            (Shape::One, value) => self.value(field, value, out),
            (Shape::List | Shape::Map, Node::Array(items)) => items
                .iter()
                .filter(|item| !item.is_null())
                .try_for_each(|item| self.item(field, item, out)),
            (Shape::List | Shape::Map, value) => self.item(field, value, out),
        }
    }

    /// Writes one element of a list, or the entries of a map.
    fn item(self, field: &Field, value: &Node<'_>, out: &mut Vec<u8>) -> Result<(), JsonError> {
        match (field.shape, field.kind, value) {
            (Shape::Map, FieldKind::Message(index), Node::Object(entries)) => entries
                .iter()
                .try_for_each(|(key, value)| self.entry(field, index, key, value, out)),
            _ => self.value(field, value, out),
        }
    }

    /// Writes a map entry. A null value is rejected: `{"cpus":null}` could mean a limit of zero or
    /// no limit.
    fn entry(
        self,
        field: &Field,
        index: MessageIndex,
        key: &str,
        value: &Node<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), JsonError> {
        if value.is_null() {
            return Err(wrong_type(field, value));
        }
        let [key_field, value_field] = self.tables.message(index).fields else {
            unreachable!("an entry has a key and a value");
        };
        put_nested(field.number, out, |out| {
            self.value(key_field, &Node::String(Cow::Borrowed(key)), out)?;
            self.value(value_field, value, out)
        })
    }

    fn value(self, field: &Field, value: &Node<'_>, out: &mut Vec<u8>) -> Result<(), JsonError> {
        let number = field.number;
        match (field.kind, value) {
            (FieldKind::String, Node::String(text)) => {
                put_delimited(number, text.as_bytes(), out);
            }
            (FieldKind::Bytes, Node::String(text)) => {
                let bytes = BASE64.decode(text.as_bytes()).map_err(|error| JsonError::Base64 {
                    field: field.name.to_owned(),
                    reason: error.to_string(),
                })?;
                put_delimited(number, &bytes, out);
            }
            (FieldKind::Enum(index), Node::String(name)) => {
                match self.tables.enumeration(index).number(name) {
                    Some(value) => put_varint(number, i64::from(value).cast_unsigned(), out),
                    None if field.is_required => return Err(unknown_enum(field, name)),
                    None => {} // unknown names count as unset
                }
            }
            (FieldKind::Message(index), Node::Object(members)) => {
                let deeper = self.deeper(field)?;
                put_nested(number, out, |out| deeper.message(index, members, out))?;
            }
            (FieldKind::Bool, value) => put_varint(number, u64::from(boolean(field, value)?), out),
            (FieldKind::Double, value) => {
                put_fixed64(number, double(field, value)?.to_bits(), out);
            }
            (FieldKind::Int32, value) => {
                let value = signed(field, value)?;
                let value = i32::try_from(value).map_err(|_| out_of_range(field, &value))?;
                put_varint(number, i64::from(value).cast_unsigned(), out);
            }
            (FieldKind::Int64, value) => {
                put_varint(number, signed(field, value)?.cast_unsigned(), out);
            }
            (FieldKind::Uint32, value) => {
                let value = unsigned(field, value)?;
                let value = u32::try_from(value).map_err(|_| out_of_range(field, &value))?;
                put_varint(number, value.into(), out);
            }
            (FieldKind::Uint64, value) => put_varint(number, unsigned(field, value)?, out),
            (
                FieldKind::String | FieldKind::Bytes | FieldKind::Enum(_) | FieldKind::Message(_),
                value,
            ) => return Err(wrong_type(field, value)),
        }
        Ok(())
    }

    pub(super) fn deeper(self, field: &Field) -> Result<Self, JsonError> {
        if self.depth == DEPTH_MAX {
            return Err(JsonError::TooDeep { field: field.name.to_owned() });
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

fn boolean(field: &Field, value: &Node<'_>) -> Result<bool, JsonError> {
    match value {
        Node::Bool(value) => Ok(*value),
        Node::String(text) => text.trim().parse().map_err(|_| not_parsed(field, text, "boolean")),
        other => Err(wrong_type(field, other)),
    }
}

fn double(field: &Field, value: &Node<'_>) -> Result<f64, JsonError> {
    match value.as_str().map(str::trim) {
        Some("Infinity") => return Ok(f64::INFINITY),
        Some("-Infinity") => return Ok(f64::NEG_INFINITY),
        Some(_) | None => {}
    }
    let number = number(field, value)?;
    number.as_f64().ok_or_else(|| out_of_range(field, &number))
}

fn signed(field: &Field, value: &Node<'_>) -> Result<i64, JsonError> {
    let number = number(field, value)?;
    match number.as_i64() {
        Some(integer) => Ok(integer),
        None => as_integer(&number)
            .and_then(|integer| i64::try_from(integer).ok())
            .ok_or_else(|| out_of_range(field, &number)),
    }
}

fn unsigned(field: &Field, value: &Node<'_>) -> Result<u64, JsonError> {
    let number = number(field, value)?;
    match number.as_u64() {
        Some(integer) => Ok(integer),
        None => as_integer(&number)
            .and_then(|integer| u64::try_from(integer).ok())
            .ok_or_else(|| out_of_range(field, &number)),
    }
}

/// Accepts `5051.0` as an integer, but not `5051.5`, which Mesos would truncate.
#[expect(clippy::cast_possible_truncation, reason = "only whole doubles below 2^64 are cast")]
fn as_integer(number: &Number) -> Option<i128> {
    const TWO_TO_THE_64TH: f64 = 18_446_744_073_709_551_616.0;
    let double = number.as_f64()?;
    (double.fract() == 0.0 && double.abs() < TWO_TO_THE_64TH).then_some(double as i128)
}

/// Reads a number, which may be quoted.
fn number(field: &Field, value: &Node<'_>) -> Result<Number, JsonError> {
    match value {
        Node::Number(number) => Ok(number.clone()),
        Node::String(text) => {
            serde_json::from_str(text).map_err(|_| not_parsed(field, text, "number"))
        }
        other => Err(wrong_type(field, other)),
    }
}

fn wrong_type(field: &Field, value: &Node<'_>) -> JsonError {
    let found = match value {
        Node::Null => "null",
        Node::Bool(_) => "boolean",
        Node::Number(_) => "number",
        Node::String(_) => "string",
        Node::Array(_) => "array",
        Node::Object(_) => "object",
    };
    JsonError::WrongType { found, field: field.name.to_owned() }
}

fn not_parsed(field: &Field, text: &str, expected: &'static str) -> JsonError {
    JsonError::NotParsed { text: text.to_owned(), expected, field: field.name.to_owned() }
}

fn out_of_range(field: &Field, number: &impl ToString) -> JsonError {
    JsonError::OutOfRange { number: number.to_string(), field: field.name.to_owned() }
}

fn unknown_enum(field: &Field, name: &str) -> JsonError {
    JsonError::UnknownEnum { name: name.to_owned(), field: field.name.to_owned() }
}
