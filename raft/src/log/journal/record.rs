//! The journal's encoding of one change to the log.
//!
//! Layout, big endian: kind (1 byte), body length (4), a number (8), body. The number and the body
//! depend on the kind:
//!
//! - 1, entry: its index; a `holdfast.raft.Entry`
//! - 2, vote: 0; a `holdfast.raft.Vote`
//! - 3, truncation: the first removed index; empty
//! - 4, purge: the last removed index; its `holdfast.raft.LogId`
//! - 5, commit index: 0; a `holdfast.raft.LogId`
//! - 6, row of `raft_meta`: the key's length; the key and the row

use bytes::Bytes;

use crate::adapter::codec::DecodeError;

const RECORD_HEADER_BYTES: usize = 13;

/// One change to the log. Records must be applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record {
    Entry {
        index: u64,
        row: Bytes,
    },
    Vote(Bytes),
    /// Drops `first` and everything after it.
    Truncate {
        first: u64,
    },
    /// Drops everything up to `last` and stores its id, so that a restart does not look for the
    /// purged entries.
    Purge {
        last: u64,
        id: Bytes,
    },
    Committed(Bytes),
    /// A row of `raft_meta`.
    Meta {
        key: Bytes,
        row: Bytes,
    },
}

impl Record {
    /// Returns the encoded size in bytes.
    pub(crate) fn len(&self) -> usize {
        RECORD_HEADER_BYTES
            + match self {
                Self::Entry { row, .. } => row.len(),
                Self::Vote(row) | Self::Committed(row) | Self::Purge { id: row, .. } => row.len(),
                Self::Truncate { .. } => 0,
                Self::Meta { key, row } => key.len() + row.len(),
            }
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        let (kind, number, parts): (u8, u64, [&[u8]; 2]) = match self {
            Self::Entry { index, row } => (1, *index, [row, &[]]),
            Self::Vote(row) => (2, 0, [row, &[]]),
            Self::Truncate { first } => (3, *first, [&[], &[]]),
            Self::Purge { last, id } => (4, *last, [id, &[]]),
            Self::Committed(id) => (5, 0, [id, &[]]),
            Self::Meta { key, row } => (6, key.len() as u64, [key, row]),
        };
        let length = parts[0].len() + parts[1].len();
        let length = u32::try_from(length).expect("an entry fits into a message to a peer");
        out.push(kind);
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&number.to_be_bytes());
        out.extend_from_slice(parts[0]);
        out.extend_from_slice(parts[1]);
    }

    /// Decodes all records of a group.
    pub(super) fn decode_all(mut bytes: Bytes) -> Result<Vec<Self>, DecodeError> {
        let mut records = Vec::new();
        while !bytes.is_empty() {
            records.push(Self::decode_next(&mut bytes)?);
        }
        Ok(records)
    }

    fn decode_next(bytes: &mut Bytes) -> Result<Self, DecodeError> {
        let truncated = || DecodeError::Encoding("a journal record is truncated".to_owned());
        let head: [u8; RECORD_HEADER_BYTES] = match bytes.get(..RECORD_HEADER_BYTES) {
            Some(head) => head.try_into().expect("it has this length"),
            None => return Err(truncated()),
        };
        let [kind, length @ .., _, _, _, _, _, _, _, _] = head;
        let number = head[5..].try_into().expect("8 bytes are left");
        let (length, number) = (u32::from_be_bytes(length) as usize, u64::from_be_bytes(number));
        if bytes.len() - RECORD_HEADER_BYTES < length {
            return Err(truncated());
        }
        let mut body = bytes.split_to(RECORD_HEADER_BYTES + length).split_off(RECORD_HEADER_BYTES);
        Ok(match kind {
            1 => Self::Entry { index: number, row: body },
            2 => Self::Vote(body),
            3 => Self::Truncate { first: number },
            4 => Self::Purge { last: number, id: body },
            5 => Self::Committed(body),
            6 => {
                let key = usize::try_from(number).ok().filter(|key| *key <= body.len());
                let key = body.split_to(key.ok_or_else(truncated)?);
                Self::Meta { key, row: body }
            }
            other => {
                return Err(DecodeError::Encoding(format!("records of kind {other} are unknown")));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use test_support::damage::{bounded, config, damaged};

    fn all() -> Vec<Record> {
        let bytes = Bytes::from_static;
        vec![
            Record::Entry { index: 7, row: bytes(b"row") },
            Record::Vote(bytes(b"v")),
            Record::Truncate { first: 8 },
            Record::Purge { last: 6, id: bytes(b"id") },
            Record::Committed(bytes(b"c")),
            Record::Meta { key: bytes(b"key"), row: bytes(b"value") },
        ]
    }

    /// Bytes written by a released version must always decode.
    #[test]
    fn golden_bytes_of_records() {
        let mut found = Vec::new();
        for record in all() {
            let before = found.len();
            record.encode_into(&mut found);
            assert_eq!(found.len() - before, record.len());
        }
        let golden = b"\x01\0\0\0\x03\0\0\0\0\0\0\0\x07row\
            \x02\0\0\0\x01\0\0\0\0\0\0\0\0v\
            \x03\0\0\0\0\0\0\0\0\0\0\0\x08\
            \x04\0\0\0\x02\0\0\0\0\0\0\0\x06id\
            \x05\0\0\0\x01\0\0\0\0\0\0\0\0c\
            \x06\0\0\0\x08\0\0\0\0\0\0\0\x03keyvalue";
        assert_eq!(found, golden);
        assert_eq!(Record::decode_all(Bytes::from_static(golden)).unwrap(), all());
    }

    proptest! {
        #![proptest_config(config())]

        #[test]
        fn damaged_records(bytes in damaged(all().iter().map(|record| {
            let mut bytes = Vec::new();
            record.encode_into(&mut bytes);
            bytes
        }).collect())) {
            if let Ok(records) = bounded(|| Record::decode_all(bytes.into())) {
                let mut written = Vec::new();
                records.iter().for_each(|record| record.encode_into(&mut written));
                prop_assert_eq!(Record::decode_all(written.into()).unwrap(), records);
            }
        }
    }

    #[test]
    fn truncated_and_unknown_records_are_rejected() {
        let mut bytes = Vec::new();
        all()[5].encode_into(&mut bytes);
        for length in 1..bytes.len() {
            Record::decode_all(bytes[..length].to_vec().into()).unwrap_err();
        }
        bytes[0] = 7;
        Record::decode_all(bytes.into()).unwrap_err();
    }
}
