//! Transcodes protobuf bytes to JSON.

use crate::fields::{Fields, Raw};
use crate::json::scalar::{self, double, plain, quoted};
use crate::json::tables::{Field, FieldKind, MessageIndex, Shape, Tables};

const WRITTEN_BY_PROST: &str = "prost wrote the bytes";

/// The handling of empty arrays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EmptyArrays {
    /// Omit all of them.
    Omit,
    /// Print those that Mesos always includes in responses.
    PrintMarked,
}

pub(super) struct Encoder<'t> {
    pub(super) tables: &'t Tables,
    pub(super) arrays: EmptyArrays,
}

impl Encoder<'_> {
    /// Prints an encoded message. Its fields must be in number order, as prost writes them.
    pub(super) fn message(&self, index: MessageIndex, wire: &[u8], out: &mut Vec<u8>) {
        let mut values = Values::of(wire);
        let mut object = Container::open(b'{', out);
        for field in self.tables.message(index).fields {
            if values.number == field.number {
                self.field(field, &mut values, &mut object)
            } else {
                self.absent(field, &mut object)
            }
        }
        debug_assert_eq!(values.number, Values::END, "{WRITTEN_BY_PROST}");
        object.close(b'}');
    }

    /// Prints the next field.
    fn field(&self, field: &Field, values: &mut Values<'_>, object: &mut Container<'_>) {
        match field.shape {
            Shape::One => match values.take(field).filter(|raw| self.is_printable(field, *raw)) {
                Some(raw) => self.value(field.kind, raw, object.member(field)),
                None => self.absent(field, object),
            },
            Shape::List => {
                let mut list = Container::open(b'[', object.member(field));
                while let Some(raw) = values.take(field) {
                    if self.is_printable(field, raw) {
                        self.value(field.kind, raw, list.next());
                    }
                }
                list.close(b']');
            }
            Shape::Map => {
                let mut map = Container::open(b'{', object.member(field));
                while let Some(entry) = values.take(field) {
                    self.entry(field.kind, entry, &mut map);
                }
                map.close(b'}');
            }
        }
    }

    /// Prints the explicit default of an unset field. A required field is unset only in an all-zero
    /// map value that prost omitted, so it is printed as zero.
    #[inline(always)]
    fn absent(&self, field: &Field, object: &mut Container<'_>) {
        if let Some(default) = field.default {
            object.member(field).extend_from_slice(default.as_bytes());
        } else if field.is_required {
            self.value(field.kind, zero(field.kind), object.member(field));
        } else if field.is_printed_empty && self.arrays == EmptyArrays::PrintMarked {
            object.member(field).extend_from_slice(b"[]");
        }
    }

    /// Prints a map entry. All supported maps have string keys.
    fn entry(&self, kind: FieldKind, entry: Raw<'_>, map: &mut Container<'_>) {
        let (FieldKind::Message(index), Raw::Delimited(wire)) = (kind, entry) else {
            unreachable!("{WRITTEN_BY_PROST}");
        };
        let [_, value_field] = self.tables.message(index).fields else {
            unreachable!("an entry has a key and a value");
        };
        let mut key = Raw::Delimited(b"");
        let mut value = zero(value_field.kind);
        for field in Fields(wire) {
            match field.expect(WRITTEN_BY_PROST) {
                (1, raw) => key = raw,
                (_, raw) => value = raw,
            }
        }
        let out = map.next();
        self.value(FieldKind::String, key, out);
        out.push(b':');
        self.value(value_field.kind, value, out);
    }

    /// Unknown enum numbers count as unset, as in C++ protobuf.
    fn is_printable(&self, field: &Field, raw: Raw<'_>) -> bool {
        match (field.kind, raw) {
            (FieldKind::Enum(index), Raw::Varint(bits)) => {
                self.tables.enumeration(index).name(to_i32(bits)).is_some()
            }
            _ => true,
        }
    }

    fn value(&self, kind: FieldKind, raw: Raw<'_>, out: &mut Vec<u8>) {
        match (kind, raw) {
            (FieldKind::Double, Raw::Fixed64(bits)) => double(f64::from_bits(bits), out),
            (FieldKind::Int32, Raw::Varint(bits)) => plain(&to_i32(bits), out),
            (FieldKind::Int64, Raw::Varint(bits)) => plain(&bits.cast_signed(), out),
            (FieldKind::Uint32 | FieldKind::Uint64, Raw::Varint(number)) => plain(&number, out),
            (FieldKind::Bool, Raw::Varint(bit)) => plain(&(bit != 0), out),
            (FieldKind::String, Raw::Delimited(text)) => scalar::text(text, out),
            (FieldKind::Bytes, Raw::Delimited(bytes)) => scalar::bytes(bytes, out),
            (FieldKind::Enum(index), Raw::Varint(bits)) => {
                match self.tables.enumeration(index).name(to_i32(bits)) {
                    Some(name) => quoted(name.as_bytes(), out),
                    None => out.extend_from_slice(b"null"),
                }
            }
            (FieldKind::Message(index), Raw::Delimited(wire)) => self.message(index, wire, out),
            (kind, raw) => unreachable!("{WRITTEN_BY_PROST}: {kind:?} {raw:?}"),
        }
    }
}

/// The fields of a message, with one field of lookahead.
struct Values<'w> {
    number: u32,
    raw: Raw<'w>,
    rest: Fields<'w>,
}

impl<'w> Values<'w> {
    /// No field has this number.
    const END: u32 = 0;

    fn of(wire: &'w [u8]) -> Self {
        let mut values = Self { number: Self::END, raw: Raw::Skipped, rest: Fields(wire) };
        values.advance();
        values
    }

    /// Returns the next value if it belongs to `field`.
    fn take(&mut self, field: &Field) -> Option<Raw<'w>> {
        let raw = (self.number == field.number).then_some(self.raw)?;
        self.advance();
        Some(raw)
    }

    #[inline(always)]
    fn advance(&mut self) {
        match self.rest.next() {
            Some(field) => (self.number, self.raw) = field.expect(WRITTEN_BY_PROST),
            None => self.number = Self::END,
        }
    }
}

/// An open array or object, which inserts commas between elements.
struct Container<'o> {
    out: &'o mut Vec<u8>,
    is_empty: bool,
}

impl<'o> Container<'o> {
    fn open(bracket: u8, out: &'o mut Vec<u8>) -> Self {
        out.push(bracket);
        Self { out, is_empty: true }
    }

    /// Starts the next element and returns the output.
    fn next(&mut self) -> &mut Vec<u8> {
        if !self.is_empty {
            self.out.push(b',');
        }
        self.is_empty = false;
        self.out
    }

    /// Writes a field's key and returns the output.
    fn member(&mut self, field: &Field) -> &mut Vec<u8> {
        self.next().extend_from_slice(field.key.as_bytes());
        self.out
    }

    fn close(self, bracket: u8) {
        self.out.push(bracket);
    }
}

fn zero(kind: FieldKind) -> Raw<'static> {
    match kind {
        FieldKind::Double => Raw::Fixed64(0),
        FieldKind::String | FieldKind::Bytes | FieldKind::Message(_) => Raw::Delimited(b""),
        FieldKind::Int32
        | FieldKind::Int64
        | FieldKind::Uint32
        | FieldKind::Uint64
        | FieldKind::Bool
        | FieldKind::Enum(_) => Raw::Varint(0),
    }
}

/// Negative numbers take all 64 bits on the wire, so the low 32 are the number.
#[expect(clippy::cast_possible_truncation, reason = "the rule of the wire format")]
fn to_i32(bits: u64) -> i32 {
    bits.cast_signed() as i32
}
