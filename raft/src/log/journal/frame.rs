//! The layout of a journal segment, and the search for its frames.
//!
//! A segment is preallocated with zeros, so that later writes change no file metadata. Its header
//! block holds, big endian: magic (16 bytes), version (4), journal id (8), slot (4), CRC-32 of the
//! block with these 4 bytes zeroed (4), and zeros up to 4096.
//!
//! Frames follow, each aligned to 8 bytes: magic (4 bytes), payload length (4), generation (8),
//! sequence (8), kind (4), CRC-32 of the payload (4), zeros (4), CRC-32 (4), payload, zero padding.
//! The last checksum covers the journal id, the frame's offset and the preceding header fields, so
//! bytes from another file or offset are not a valid frame. Frames from an earlier use of the
//! segment have a lower generation.
//!
//! Kind 1 is a group: records written with one write and one fsync. Kind 2 is a seal: it has no
//! payload, is not synced, and states that all groups up to its sequence were synced. The next
//! group overwrites it.

use std::ops::Range;

use bytes::Bytes;

use super::record::Record;
use crate::adapter::codec;
use crate::adapter::codec::DecodeError;

/// Size of a segment's header block.
pub(super) const HEADER_BLOCK_BYTES: usize = 4096;
/// Segment format version that this build writes, and the highest that it reads.
const VERSION: u32 = 1;
const FILE_MAGIC: &[u8; 16] = b"holdfast journal";
const FRAME_MAGIC: [u8; 4] = *b"HFjg";
pub(super) const FRAME_HEADER_BYTES: usize = 40;
pub(super) const ALIGNMENT: usize = 8;

/// A frame's position, which its header checksum covers.
#[derive(Debug, Clone, Copy)]
pub(super) struct FramePosition {
    pub(super) journal: u64,
    pub(super) generation: u64,
    pub(super) offset: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Group,
    Seal,
}

impl Kind {
    fn number(self) -> u32 {
        match self {
            Self::Group => 1,
            Self::Seal => 2,
        }
    }
}

/// A frame with valid checksums.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) generation: u64,
    pub(super) sequence: u64,
    pub(super) kind: Kind,
    pub(super) payload: Range<usize>,
}

/// Encodes a segment's header block.
pub(super) fn header_block(journal: u64, slot: u32) -> Vec<u8> {
    let mut block = FILE_MAGIC.to_vec();
    block.extend_from_slice(&VERSION.to_be_bytes());
    block.extend_from_slice(&journal.to_be_bytes());
    block.extend_from_slice(&slot.to_be_bytes());
    let position = block.len();
    block.resize(HEADER_BLOCK_BYTES, 0);
    let checksum = crc32fast::hash(&block).to_be_bytes();
    block[position..position + 4].copy_from_slice(&checksum);
    block
}

/// Checks that a segment's header block is intact and has this journal id and slot.
pub(super) fn check_header_block(found: &[u8], journal: u64, slot: u32) -> Result<(), DecodeError> {
    let invalid = |reason| Err(DecodeError::Segment(reason));
    let Some(found) = found.get(..HEADER_BLOCK_BYTES) else { return invalid("it is truncated") };
    if found[..16] != *FILE_MAGIC {
        return invalid("it is not a journal segment");
    }
    let version = found[16..20].try_into().expect("a version has 4 bytes");
    codec::check_version(u32::from_be_bytes(version), VERSION)?;
    if found == header_block(journal, slot) {
        return Ok(());
    }
    let mut cleared = found.to_vec();
    let checksum: Vec<u8> = cleared.splice(32..36, [0; 4]).collect();
    if crc32fast::hash(&cleared).to_be_bytes() == checksum[..] {
        invalid("it belongs to another log")
    } else {
        invalid("its first block is damaged")
    }
}

/// Encodes records into `out`, leaving space for the header that `finish` fills in.
pub(super) fn begin(out: &mut Vec<u8>, records: &[Record]) {
    out.clear();
    out.resize(FRAME_HEADER_BYTES, 0);
    for record in records {
        record.encode_into(out);
    }
}

/// Fills in the header of a frame started by `begin`, and pads the frame.
pub(super) fn finish(out: &mut Vec<u8>, position: FramePosition, sequence: u64, kind: Kind) {
    let length =
        u32::try_from(out.len() - FRAME_HEADER_BYTES).expect("groups are bounded by their queue");
    let payload = crc32fast::hash(&out[FRAME_HEADER_BYTES..]);
    let mut head = Vec::with_capacity(FRAME_HEADER_BYTES);
    head.extend_from_slice(&FRAME_MAGIC);
    head.extend_from_slice(&length.to_be_bytes());
    head.extend_from_slice(&position.generation.to_be_bytes());
    head.extend_from_slice(&sequence.to_be_bytes());
    head.extend_from_slice(&kind.number().to_be_bytes());
    head.extend_from_slice(&payload.to_be_bytes());
    head.extend_from_slice(&[0; 4]);
    head.extend_from_slice(
        &header_checksum(position.journal, position.offset, &head).to_be_bytes(),
    );
    out[..FRAME_HEADER_BYTES].copy_from_slice(&head);
    out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
}

fn header_checksum(journal: u64, offset: u64, head: &[u8]) -> u32 {
    let mut hash = crc32fast::Hasher::new();
    hash.update(&journal.to_be_bytes());
    hash.update(&offset.to_be_bytes());
    hash.update(head);
    hash.finalize()
}

/// Returns all valid frames of any generation, in file order. Skips damaged bytes by searching for
/// a frame at every multiple of 8.
pub(super) fn frames(segment: &[u8], journal: u64) -> Vec<Frame> {
    let (mut found, mut offset) = (Vec::new(), HEADER_BLOCK_BYTES);
    while offset + FRAME_HEADER_BYTES <= segment.len() {
        match frame(segment, journal, offset) {
            Some(frame) => {
                offset = frame.payload.end.next_multiple_of(ALIGNMENT);
                found.push(frame);
            }
            None => offset += ALIGNMENT,
        }
    }
    found
}

fn frame(segment: &[u8], journal: u64, offset: usize) -> Option<Frame> {
    let head = segment.get(offset..offset + FRAME_HEADER_BYTES)?;
    if head[..4] != FRAME_MAGIC {
        return None;
    }
    let read_u32 = |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().expect("4 bytes"));
    let read_u64 = |at: usize| u64::from_be_bytes(head[at..at + 8].try_into().expect("8 bytes"));
    if header_checksum(journal, offset as u64, &head[..FRAME_HEADER_BYTES - 4]) != read_u32(36) {
        return None;
    }
    let kind = match read_u32(24) {
        1 => Kind::Group,
        2 => Kind::Seal,
        _ => return None,
    };
    let start = offset + FRAME_HEADER_BYTES;
    let payload = start..start.checked_add(usize::try_from(read_u32(4)).ok()?)?;
    let is_intact = crc32fast::hash(segment.get(payload.clone())?) == read_u32(28);
    is_intact.then_some(Frame { generation: read_u64(8), sequence: read_u64(16), kind, payload })
}

/// Returns whether the intact groups of this generation are followed by a part of group `next`.
pub(super) fn has_torn_group(segment: &[u8], journal: u64, generation: u64, next: u64) -> bool {
    let mut offset = HEADER_BLOCK_BYTES;
    while let Some(frame) = frame(segment, journal, offset) {
        if frame.generation != generation || frame.kind == Kind::Seal {
            return false;
        }
        offset = frame.payload.end.next_multiple_of(ALIGNMENT);
    }
    let Some(head) = segment.get(offset..offset + FRAME_HEADER_BYTES) else { return false };
    // One field may be the damaged one. A frame of an earlier generation matches only the first.
    let fields = [
        head[..4] == FRAME_MAGIC,
        head[8..16] == generation.to_be_bytes(),
        head[16..24] == next.to_be_bytes(),
    ];
    fields.into_iter().filter(|matches| *matches).count() >= 2
}

/// Decodes the records of a frame.
pub(super) fn records(segment: &Bytes, frame: &Frame) -> Result<Vec<Record>, DecodeError> {
    Record::decode_all(segment.slice(frame.payload.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: FramePosition =
        FramePosition { journal: 5, generation: 3, offset: HEADER_BLOCK_BYTES as u64 };

    fn segment(sequence: u64) -> Vec<u8> {
        let mut group = Vec::new();
        begin(&mut group, &[Record::Truncate { first: 9 }]);
        finish(&mut group, POSITION, sequence, Kind::Group);
        [header_block(5, 1), group, vec![0; 64]].concat()
    }

    /// Bytes written by a released version must always decode.
    #[test]
    fn golden_bytes_of_a_segment() {
        let segment = segment(12);
        let golden = b"holdfast journal\0\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0\x01\x6b\x42\x03\x80\0\0";
        assert_eq!(segment[..golden.len()], *golden);
        let golden = b"HFjg\0\0\0\x0d\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x0c\0\0\0\x01\
            \xcb\x62\x92\xe8\0\0\0\0\x1f\x6e\xc3\xb6\x03\0\0\0\0\0\0\0\0\0\0\0\x09\0\0\0";
        assert_eq!(segment[HEADER_BLOCK_BYTES..HEADER_BLOCK_BYTES + golden.len()], *golden);
    }

    #[test]
    fn frames_are_bound_to_their_journal_and_offset() {
        let segment = segment(12);
        let found = frames(&segment, 5);
        let payload =
            HEADER_BLOCK_BYTES + FRAME_HEADER_BYTES..HEADER_BLOCK_BYTES + FRAME_HEADER_BYTES + 13;
        let expected = Frame { generation: 3, sequence: 12, kind: Kind::Group, payload };
        assert_eq!(found, [expected]);
        let read = records(&segment.clone().into(), &found[0]);
        assert_eq!(read, Ok(vec![Record::Truncate { first: 9 }]));
        assert_eq!(frames(&segment, 6), []);
        let mut moved = segment.clone();
        moved.splice(HEADER_BLOCK_BYTES..HEADER_BLOCK_BYTES, [0; 8]);
        assert_eq!(frames(&moved, 5), []);
    }

    #[test]
    fn header_block_is_verified() {
        let good = header_block(5, 1);
        check_header_block(&good, 5, 1).unwrap();
        check_header_block(&good, 5, 0).unwrap_err();
        check_header_block(&good, 6, 1).unwrap_err();
        for position in 0..HEADER_BLOCK_BYTES {
            let mut flipped = good.clone();
            flipped[position] ^= 1;
            check_header_block(&flipped, 5, 1).unwrap_err();
        }
        let newer = [&good[..16], &2_u32.to_be_bytes(), &good[20..]].concat();
        let found = check_header_block(&newer, 5, 1);
        assert_eq!(found, Err(DecodeError::Version { found: 2, known: 1 }));
    }
}
