//! The format of a supervisor's event log: one frame for each record. A reader must tell a record
//! that is still being written from a damaged one, which would hide all later events.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::frame::encode_frame;
use super::protocol::EventKind;
use super::run_dir::EVENT_LOG_FILE;

/// The first key of a record, which follows the one byte that opens its map.
const FIRST_KEY: &[u8] = b"\xa6number";

/// One record of the event log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The position in the log, starting at 1.
    pub(crate) number: u64,
    /// Wall time, nanoseconds since 1970.
    pub(crate) at: u64,
    /// The content.
    #[serde(rename = "said")]
    pub(crate) kind: EventKind,
    /// The CRC-32 of the frame before these last four bytes. Releases up to 0.4.0 neither write nor
    /// read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
}

/// The readable part of an event log.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) records: Vec<Record>,
    /// The number of the first record that is damaged or lost.
    pub(crate) damaged: Option<u64>,
}

/// Returns the frame of a record.
pub(crate) fn encode(number: u64, at: u64, kind: EventKind) -> io::Result<Vec<u8>> {
    // The largest value makes the encoder use all four bytes.
    let mut frame = encode_frame(&Record { number, at, kind, checksum: Some(u32::MAX) })?;
    let (covered, checksum) = frame.split_last_chunk_mut().expect("a frame has its length");
    *checksum = crc32fast::hash(covered).to_be_bytes();
    Ok(frame)
}

/// Returns the complete records with a number above `last_event`.
pub(crate) fn read_after(run_dir: &Path, last_event: u64) -> io::Result<Log> {
    match fs::read(run_dir.join(EVENT_LOG_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(parse(&[], last_event)),
        bytes => Ok(parse(&bytes?, last_event)),
    }
}

fn parse(mut bytes: &[u8], last_event: u64) -> Log {
    let (mut records, mut next) = (Vec::new(), 1);
    let is_intact = loop {
        let Some((length, rest)) = bytes.split_first_chunk() else { break true };
        let Some((body, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize) else {
            break is_partial(rest);
        };
        // The length in front and the checksum at the end have the same size.
        let checksum = crc32fast::hash(&bytes[..body.len()]);
        match msgpack::decode::<Record>(body) {
            Ok(it) if it.number == next && it.checksum.is_none_or(|it| it == checksum) => {
                records.extend((next > last_event).then_some(it));
            }
            Ok(_) | Err(_) => break false,
        }
        (bytes, next) = (rest, next + 1);
    };
    Log { records, damaged: (!is_intact || next <= last_event).then_some(next) }
}

/// Returns whether a body that is shorter than its length is the start of a record. MessagePack
/// delimits itself, so a whole record shows that the length is wrong.
fn is_partial(body: &[u8]) -> bool {
    body.iter().skip(1).zip(FIRST_KEY).all(|(found, expected)| found == expected)
        && msgpack::decode::<Record>(body).is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_records() -> Vec<u8> {
        [1, 2].map(|number| encode(number, 5, EventKind::Ended(256)).unwrap()).concat()
    }

    #[test]
    fn partial_record_is_ignored() {
        let bytes = two_records();
        for length in 0..=bytes.len() {
            let log = parse(&bytes[..length], 0);
            assert_eq!((log.records.len(), log.damaged), (2 * length / bytes.len(), None));
        }
        assert_eq!(parse(&bytes, 1).records, parse(&bytes, 0).records[1..]);
    }

    #[test]
    fn no_flipped_bit_hides_or_changes_an_event() {
        let events = |log: &Log| -> Vec<_> {
            log.records.iter().map(|it| (it.number, it.at, it.kind.clone())).collect()
        };
        let all = events(&parse(&two_records(), 0));
        for bit in 0..8 * two_records().len() {
            let mut bytes = two_records();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let log = parse(&bytes, 0);
            let readable = usize::try_from(log.damaged.unwrap_or(3)).unwrap() - 1;
            assert_eq!(events(&log), all[..readable], "bit {bit}");
        }
    }

    #[test]
    fn lost_records_are_damage() {
        let bytes = two_records();
        let (first, second) = bytes.split_at(bytes.len() / 2);
        for (bytes, last_event, damaged) in
            [(first, 2, 2), (second, 0, 1), (&[], 1, 1), (&[0; 64], 0, 1), (&[1; 64], 0, 1)]
        {
            assert_eq!(parse(bytes, last_event).damaged, Some(damaged), "{bytes:?}");
        }
    }

    #[test]
    fn a_wrong_length_is_found_without_checksums() {
        let record = Record { number: 1, at: 5, kind: EventKind::Ended(0), checksum: None };
        let mut bytes = encode_frame(&record).unwrap();
        assert_eq!(parse(&bytes, 0).records, [record]);
        bytes[1] ^= 1;
        assert_eq!(parse(&bytes, 0).damaged, Some(1));
    }
}
