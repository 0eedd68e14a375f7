//! Reads and writes the fields of one message in wire form. Must not know what they mean.
//! Next: `json/encode.rs`.

use bytes::Buf;
use prost::DecodeError;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_varint, key_len, skip_field,
};

/// The payload of one field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Raw<'a> {
    /// Integers, booleans, enums.
    Varint(u64),
    /// Doubles.
    Fixed64(u64),
    /// Texts, bytes, messages, packed lists.
    Delimited(&'a [u8]),
    /// Wire types that no field in scope has; their content was skipped.
    Skipped,
}

/// The fields of a message, in the order of its bytes.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    fn field(&mut self) -> Result<(u32, Raw<'a>), DecodeError> {
        let (number, wire_type) = decode_key(&mut self.0)?;
        let raw = match wire_type {
            WireType::Varint => Raw::Varint(decode_varint(&mut self.0)?),
            WireType::SixtyFourBit => {
                let bits = self.0.try_get_u64_le().map_err(|_| truncated())?;
                Raw::Fixed64(bits)
            }
            WireType::LengthDelimited => {
                let length =
                    usize::try_from(decode_varint(&mut self.0)?).map_err(|_| truncated())?;
                let (payload, rest) = self.0.split_at_checked(length).ok_or_else(truncated)?;
                self.0 = rest;
                Raw::Delimited(payload)
            }
            WireType::StartGroup | WireType::EndGroup | WireType::ThirtyTwoBit => {
                skip_field(wire_type, number, &mut self.0, DecodeContext::default())?;
                Raw::Skipped
            }
        };
        Ok((number, raw))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Raw<'a>), DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        (!self.0.is_empty()).then(|| self.field())
    }
}

/// prost keeps the constructor of its error to itself; its own reader makes the right one.
fn truncated() -> DecodeError {
    decode_varint(&mut [].as_slice()).expect_err("no bytes are no number")
}

#[inline]
pub(crate) fn put_varint(number: u32, value: u64, out: &mut Vec<u8>) {
    put_key(number, WireType::Varint, out);
    put_number(value, out);
}

#[inline]
pub(crate) fn put_fixed64(number: u32, bits: u64, out: &mut Vec<u8>) {
    put_key(number, WireType::SixtyFourBit, out);
    out.extend_from_slice(&bits.to_le_bytes());
}

/// A message whose content `write` puts behind its length.
#[inline]
pub(crate) fn put_nested<O: AsMut<Vec<u8>>, T>(
    number: u32,
    out: &mut O,
    write: impl FnOnce(&mut O) -> T,
) -> T {
    put_key(number, WireType::LengthDelimited, out.as_mut());
    // Most messages are short, and their length takes one byte.
    let place = out.as_mut().len();
    out.as_mut().push(0);
    let written = write(out);
    let out = out.as_mut();
    let length = out.len() - place - 1;
    match u8::try_from(length) {
        Ok(short) if short < 0x80 => out[place] = short,
        _ => put_long_length(length, place, out),
    }
    written
}

/// Moves what is behind `place` as far as its length needs more than one byte.
fn put_long_length(length: usize, place: usize, out: &mut Vec<u8>) {
    let begin = place + prost::length_delimiter_len(length);
    out.resize(begin + length, 0);
    out.copy_within(place + 1..=place + length, begin);
    encode_varint(length as u64, &mut &mut out[place..begin]);
}

#[inline]
pub(crate) fn put_delimited(number: u32, payload: &[u8], out: &mut Vec<u8>) {
    put_key(number, WireType::LengthDelimited, out);
    put_number(payload.len() as u64, out);
    out.extend_from_slice(payload);
}

/// The same inside messages that have nothing else: `path` has their fields, the outermost first.
#[inline(always)]
pub(crate) fn put_within(path: &[u32], payload: &[u8], out: &mut Vec<u8>) {
    let framed =
        |length, number: &u32| key_len(*number) + prost::length_delimiter_len(length) + length;
    for (depth, number) in path.iter().enumerate() {
        put_key(*number, WireType::LengthDelimited, out);
        put_number(path[depth + 1..].iter().rfold(payload.len(), framed) as u64, out);
    }
    out.extend_from_slice(payload);
}

#[inline]
fn put_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    put_number(u64::from(number) << 3 | wire_type as u64, out);
}

#[inline(always)]
fn put_number(number: u64, out: &mut Vec<u8>) {
    match u8::try_from(number) {
        Ok(short) if short < 0x80 => out.push(short),
        _ => put_long_number(number, out),
    }
}

#[inline(never)]
fn put_long_number(number: u64, out: &mut Vec<u8>) {
    encode_varint(number, out);
}
