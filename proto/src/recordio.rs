//! RecordIO, the framing of Mesos' streams: each record is its length in decimal ASCII, a line
//! feed, and then that many bytes.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

/// Maximum number of digits in a length.
const DIGITS_MAX: usize = 20;

/// Frames a record. Write the result in one piece: some clients expect one record per HTTP chunk.
#[must_use]
pub fn frame(record: &[u8]) -> Bytes {
    let mut framed = Vec::with_capacity(record.len() + DIGITS_MAX + 1);
    framed.extend_from_slice(record.len().to_string().as_bytes());
    framed.push(b'\n');
    framed.extend_from_slice(record);
    framed.into()
}

/// A framing error. The stream cannot be used afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The length is not a decimal number.
    #[error("record length is not a decimal number")]
    Length,
    /// A record above the limit.
    #[error("record of {length} bytes is longer than {bytes_max}")]
    TooLong {
        /// Its length.
        length: u64,
        /// The limit.
        bytes_max: usize,
    },
}

/// An incremental decoder that accepts input split at any point.
#[derive(Debug)]
pub struct Decoder {
    buffer: BytesMut,
    /// The length of the current record, once its header has been read.
    record_bytes: Option<usize>,
    record_bytes_max: usize,
}

impl Decoder {
    /// Records longer than `record_bytes_max` are an error.
    #[must_use]
    pub fn new(record_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), record_bytes: None, record_bytes_max }
    }

    /// Appends input and returns the records that it completes.
    ///
    /// # Errors
    /// Fails on malformed framing or an oversized record. Records completed earlier in this call
    /// are lost.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Bytes>, RecordError> {
        self.buffer.extend_from_slice(bytes);
        let mut records = Vec::new();
        while let Some(record) = self.next_record()? {
            records.push(record);
        }
        Ok(records)
    }

    /// Returns whether no partial record is buffered.
    #[must_use]
    pub fn is_between_records(&self) -> bool {
        self.buffer.is_empty() && self.record_bytes.is_none()
    }

    fn next_record(&mut self) -> Result<Option<Bytes>, RecordError> {
        let length = match self.record_bytes {
            Some(length) => length,
            None => match self.next_length()? {
                Some(length) => length,
                None => return Ok(None),
            },
        };
        if self.buffer.len() < length {
            self.record_bytes = Some(length);
            return Ok(None);
        }
        self.record_bytes = None;
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    fn next_length(&mut self) -> Result<Option<usize>, RecordError> {
        let header = &self.buffer[..self.buffer.len().min(DIGITS_MAX + 1)];
        let end = header.iter().position(|byte| *byte == b'\n');
        let digits = &header[..end.unwrap_or(header.len())];
        if !digits.iter().all(u8::is_ascii_digit) || digits.len() > DIGITS_MAX {
            return Err(RecordError::Length);
        }
        let Some(end) = end else {
            return Ok(None);
        };
        let length: u64 = std::str::from_utf8(digits)
            .ok()
            .and_then(|digits| digits.parse().ok())
            .ok_or(RecordError::Length)?;
        self.buffer.advance(end + 1);
        match usize::try_from(length) {
            Ok(fits) if fits <= self.record_bytes_max => Ok(Some(fits)),
            _ => Err(RecordError::TooLong { length, bytes_max: self.record_bytes_max }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(stream: &[u8], expected: Result<&[&[u8]], RecordError>) {
        // Every split of the stream must give the same result.
        for cut in 0..=stream.len() {
            let mut decoder = Decoder::new(64);
            let result = decoder.push(&stream[..cut]).and_then(|mut records| {
                records.extend(decoder.push(&stream[cut..])?);
                Ok(records)
            });
            let result = result.as_ref().map(|r| r.iter().map(|b| &b[..]).collect::<Vec<_>>());
            assert_eq!(result, expected.as_ref().map(|e| e.to_vec()), "cut at {cut}");
        }
    }

    #[test]
    fn streams() {
        check(b"", Ok(&[]));
        check(b"3\nabc", Ok(&[b"abc"]));
        check(b"3\nabc0\n2\n\n\n", Ok(&[b"abc", b"", b"\n\n"]));
        check(b"3\nab", Ok(&[]));
        check(b"003\nabc", Ok(&[b"abc"]));
        check(b"3 \nabc", Err(RecordError::Length));
        check(b"-1\n", Err(RecordError::Length));
        check(b"\nabc", Err(RecordError::Length));
        check(b"99999999999999999999\n", Err(RecordError::Length));
        check(b"123456789012345678901", Err(RecordError::Length));
        check(b"65\n", Err(RecordError::TooLong { length: 65, bytes_max: 64 }));
    }

    #[test]
    fn records_round_trip_byte_by_byte() {
        let records: [&[u8]; 3] = [b"{}", b"", b"5\nhello"];
        let stream: Vec<u8> = records.iter().flat_map(|record| frame(record)).collect();
        let mut decoder = Decoder::new(64);
        let mut read = Vec::new();
        for byte in stream {
            read.extend(decoder.push(&[byte]).unwrap());
        }
        assert_eq!(read, records);
        assert!(decoder.is_between_records());
        decoder.push(b"1\n").unwrap();
        assert!(!decoder.is_between_records());
    }
}
