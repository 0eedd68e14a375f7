//! Reads and writes raw protobuf fields, without a schema.

use std::iter;
use std::ops::Range;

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
    /// Strings, bytes, messages and packed lists.
    Delimited(&'a [u8]),
    /// Wire types that no supported field uses. The payload is skipped.
    Skipped,
}

/// Iterates over the fields of an encoded message.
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

/// Iterates over the length-delimited fields of a message, stopping at malformed data.
pub(crate) struct DelimitedFields<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for DelimitedFields<'a> {
    type Item = (u32, &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        // Fast path for a one-byte key and a one-byte length.
        if let [key @ 8..0x80, length @ ..0x80, ref rest @ ..] = *self.0
            && key & 7 == WireType::LengthDelimited as u8
        {
            let content;
            (content, self.0) = rest.split_at_checked(length.into())?;
            return Some((u32::from(key >> 3), content));
        }
        if self.0.is_empty() { None } else { self.next_slow() }
    }
}

impl<'a> DelimitedFields<'a> {
    /// Returns the first field with this number.
    #[inline(always)]
    pub(crate) fn get(mut self, number: u32) -> Option<&'a [u8]> {
        self.find(|(found, _)| *found == number).map(|(_, content)| content)
    }

    fn next_slow(&mut self) -> Option<(u32, &'a [u8])> {
        let mut rest = Fields(self.0);
        loop {
            if let (number, Raw::Delimited(content)) = rest.next()?.ok()? {
                self.0 = rest.0;
                return Some((number, content));
            }
        }
    }
}

/// Provokes prost's error for truncated input, since its constructor is private.
fn truncated() -> DecodeError {
    decode_varint(&mut [].as_slice()).expect_err("empty input is not a valid varint")
}

#[inline(always)]
pub(crate) fn put_varint(number: u32, value: u64, out: &mut Vec<u8>) {
    put_varints([key(number, WireType::Varint), value], out);
}

#[inline(always)]
pub(crate) fn put_fixed64(number: u32, bits: u64, out: &mut Vec<u8>) {
    put_varints([key(number, WireType::SixtyFourBit)], out);
    out.extend_from_slice(&bits.to_le_bytes());
}

#[inline(always)]
pub(crate) fn put_delimited(number: u32, payload: &[u8], out: &mut Vec<u8>) {
    put_varints([key(number, WireType::LengthDelimited), payload.len() as u64], out);
    out.extend_from_slice(payload);
}

/// Writes a nested message whose only field is `payload`, with number 1.
#[inline(always)]
pub(crate) fn put_wrapped(number: u32, payload: &[u8], out: &mut Vec<u8>) {
    let length = payload.len();
    let wrapped = key_len(1) + prost::length_delimiter_len(length) + length;
    let [outer, inner] = [number, 1].map(|number| key(number, WireType::LengthDelimited));
    put_varints([outer, wrapped as u64, inner, length as u64], out);
    out.extend_from_slice(payload);
}

/// Writes a nested message that is expected to be shorter than 128 bytes.
#[inline(always)]
pub(crate) fn put_nested<O: AsMut<Vec<u8>>, T>(
    number: u32,
    out: &mut O,
    write: impl FnOnce(&mut O) -> T,
) -> T {
    put_sized(number, 0, out, write)
}

/// Writes a nested message of about `bytes` bytes. If its length prefix needs a different size than
/// was reserved, the content is moved.
#[inline(always)]
pub(crate) fn put_sized<O: AsMut<Vec<u8>>, T>(
    number: u32,
    bytes: usize,
    out: &mut O,
    write: impl FnOnce(&mut O) -> T,
) -> T {
    let reserved = prost::length_delimiter_len(bytes);
    put_varints([key(number, WireType::LengthDelimited)], out.as_mut());
    out.as_mut().extend(iter::repeat_n(0, reserved));
    let begin = out.as_mut().len();
    let written = write(out);
    let out = out.as_mut();
    let length = out.len() - begin;
    let [low, high] = [length, length >> 7].map(|bits| bits.to_le_bytes()[0]);
    match (reserved, length) {
        (1, ..0x80) => out[begin - 1] = low,
        (2, 0x80..0x4000) => out[begin - 2..begin].copy_from_slice(&[low | 0x80, high]),
        _ => put_length(begin - reserved..begin, out),
    }
    written
}

/// Fills in the reserved length prefix, moving the content if the prefix has a different size.
fn put_length(reserved: Range<usize>, out: &mut Vec<u8>) {
    let length = out.len() - reserved.end;
    let begin = reserved.start + prost::length_delimiter_len(length);
    if begin != reserved.end {
        out.resize(begin.max(reserved.end) + length, 0);
        out.copy_within(reserved.end..reserved.end + length, begin);
        out.truncate(begin + length);
    }
    encode_varint(length as u64, &mut &mut out[reserved.start..begin]);
}

const fn key(number: u32, wire_type: WireType) -> u64 {
    (number as u64) << 3 | wire_type as u64
}

/// Writes varints, with a fast path if each fits into one byte.
#[inline(always)]
fn put_varints<const N: usize>(numbers: [u64; N], out: &mut Vec<u8>) {
    if numbers.iter().all(|number| *number < 0x80) {
        out.extend_from_slice(&numbers.map(|short| short.to_le_bytes()[0]))
    } else {
        put_varints_slow(&numbers, out)
    }
}

#[inline(never)]
fn put_varints_slow(numbers: &[u64], out: &mut Vec<u8>) {
    numbers.iter().for_each(|number| encode_varint(*number, out));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delimited_fields_are_read_up_to_malformed_data() {
        let (long, mut message) = ([7; 200], Vec::new());
        put_delimited(1, b"a", &mut message);
        put_varint(2, 300, &mut message);
        put_delimited(3, &long, &mut message);
        put_delimited(16, b"", &mut message);
        put_delimited(4, b"cut", &mut message);
        message.pop();
        let expected: [(u32, &[u8]); 3] = [(1, b"a"), (3, &long), (16, b"")];
        assert!(DelimitedFields(&message).eq(expected));
    }

    #[test]
    fn size_hint_does_not_change_the_encoding() {
        let sizes = [0, 1, 127, 128, 16_383, 16_384];
        for (expected, size) in sizes.into_iter().flat_map(|one| sizes.map(|other| (one, other))) {
            let content: Vec<u8> = (1..=u8::MAX).cycle().take(size).collect();
            let (mut actual, mut prost_bytes) = (vec![9], vec![9]);
            put_sized(17, expected, &mut actual, |out| out.extend(&content));
            prost::encoding::bytes::encode(17, &content, &mut prost_bytes);
            assert!(actual == prost_bytes, "{size} bytes, where {expected} were expected");
        }
    }
}
