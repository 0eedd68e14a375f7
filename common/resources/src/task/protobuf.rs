//! Reads and appends single fields of encoded protobuf messages. The generated message types are in
//! `proto`, which depends on this crate, so this module works on the wire format.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// Appends a string or bytes field.
pub(super) fn put_bytes(wire: &mut Vec<u8>, number: u32, value: &[u8]) {
    put_header(wire, number, value.len());
    wire.extend_from_slice(value);
}

/// Appends a field that holds an id message, such as `TaskID`, whose field 1 is the id.
pub(super) fn put_id(wire: &mut Vec<u8>, number: u32, id: &str) {
    put_header(wire, number, key_len(1) + encoded_len_varint(id.len() as u64) + id.len());
    put_bytes(wire, 1, id.as_bytes());
}

/// Appends a bool field, even if it is false.
pub(super) fn put_bool(wire: &mut Vec<u8>, number: u32, value: bool) {
    prost::encoding::bool::encode(number, &value, wire);
}

fn put_header(wire: &mut Vec<u8>, number: u32, length: usize) {
    encode_key(number, WireType::LengthDelimited, wire);
    encode_varint(length as u64, wire);
}

/// The value of a field.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    Number(u64),
    Message(&'a [u8]),
    Fixed,
}

impl<'a> Field<'a> {
    pub(super) const fn number(self) -> Option<u64> {
        match self {
            Self::Number(number) => Some(number),
            Self::Message(_) | Self::Fixed => None,
        }
    }
    pub(super) const fn message(self) -> Option<&'a [u8]> {
        match self {
            Self::Message(bytes) => Some(bytes),
            Self::Number(_) | Self::Fixed => None,
        }
    }
}

/// Returns the last occurrence of a field, which is the one that counts in protobuf, or `None` if
/// it is absent or the message is malformed.
pub(super) fn last_field(mut bytes: &[u8], number: u64) -> Option<Field<'_>> {
    let mut found = None;
    while !bytes.is_empty() {
        let key = varint(&mut bytes)?;
        let field = match WireType::try_from(key & 7).ok()? {
            WireType::Varint => Field::Number(varint(&mut bytes)?),
            WireType::SixtyFourBit => bytes.split_off(..8).map(|_| Field::Fixed)?,
            WireType::ThirtyTwoBit => bytes.split_off(..4).map(|_| Field::Fixed)?,
            WireType::LengthDelimited => {
                let length = usize::try_from(varint(&mut bytes)?).ok()?;
                Field::Message(bytes.split_off(..length)?)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        if key >> 3 == number {
            found = Some(field);
        }
    }
    found
}

/// Decodes a varint and drops any bits beyond 64. prost rejects such a varint, and field number 0.
/// `State::apply` depends on the result, so a stricter decoder would need a feature level.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_zero_and_overflowing_varints_are_tolerated() {
        let number = |bytes: &[u8]| last_field(bytes, 1).and_then(Field::number);
        assert_eq!(number(&[0x00, 5, 0x08, 7]), Some(7));
        let overflow = [0x08, 0x87, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x02];
        assert_eq!(number(&overflow), Some(7));
    }
}
