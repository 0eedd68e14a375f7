//! Jute, the encoding of ZooKeeper's records: a sequence of fields without names.
//!
//! | Type | Bytes |
//! |---|---|
//! | int, long | 4 or 8, big-endian |
//! | boolean | 1; any nonzero value is true |
//! | buffer, ustring | int length, then the bytes; −1 for none |
//! | vector | int count, then the elements; −1 for none |
//!
//! The reader never allocates for a length before it has seen the data.

use bytes::{BufMut, BytesMut};
use thiserror::Error;

/// A malformed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Malformed {
    /// The record ends within a field.
    #[error("the record ends too early")]
    Short,
    /// A number is invalid for its field, such as a length below −1.
    #[error("invalid value {0} in the record")]
    Number(i32),
    /// A string is not UTF-8.
    #[error("a string is not UTF-8")]
    Text,
}

/// Reads the fields of a record in order.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) const fn new(record: &'a [u8]) -> Self {
        Self { rest: record }
    }

    pub(super) const fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(Malformed::Short)?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Malformed::Short)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(super) fn int(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    pub(super) fn boolean(&mut self) -> Result<bool, Malformed> {
        self.array().map(|[byte]| byte != 0)
    }

    /// Reads a length or count. Null (−1) is treated as zero.
    fn length(&mut self) -> Result<usize, Malformed> {
        match self.int()? {
            -1 => Ok(0),
            length => usize::try_from(length).map_err(|_| Malformed::Number(length)),
        }
    }

    pub(super) fn buffer(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn text(&mut self) -> Result<String, Malformed> {
        let text = std::str::from_utf8(self.buffer()?).map_err(|_| Malformed::Text)?;
        Ok(text.to_owned())
    }

    pub(super) fn texts(&mut self) -> Result<Vec<String>, Malformed> {
        let count = self.length()?;
        // Do not preallocate: the count is untrusted.
        let mut texts = Vec::new();
        for _ in 0..count {
            texts.push(self.text()?);
        }
        Ok(texts)
    }
}

pub(super) fn put_buffer(record: &mut BytesMut, buffer: &[u8]) {
    put_length(record, buffer.len());
    record.put_slice(buffer);
}

pub(super) fn put_texts(record: &mut BytesMut, texts: &[String]) {
    put_length(record, texts.len());
    for text in texts {
        put_buffer(record, text.as_bytes());
    }
}

fn put_length(record: &mut BytesMut, length: usize) {
    record.put_i32(i32::try_from(length).expect("no record here comes near 2 GiB"));
}
