//! Recovers the journal at startup.
//!
//! A group is written only after the previous one was synced. Bytes after the last intact group are
//! therefore a torn write that was never acknowledged, and are dropped. A group that is missing
//! before an intact group or a seal was acknowledged, so its loss is reported as corruption.
//!
//! Damage to the last group looks like a torn write if the power failed within a second of it,
//! because the watermark may not have been synced by then.

use bytes::Bytes;

use super::frame::{self, Kind};
use super::{JournalCheckpoint, Record, SEGMENTS};

/// Corruption of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Damage {
    pub(super) slot: usize,
    pub(super) reason: String,
    /// The records before the damage and their last sequence number. `None` if the journal does not
    /// match the database.
    pub(super) intact: Option<(Vec<Record>, u64)>,
}

/// Returns the records after `checkpoint` and the sequence number of their last group.
pub(super) fn tail(
    segments: &[Bytes],
    checkpoint: &JournalCheckpoint,
) -> Result<(Vec<Record>, u64), Damage> {
    let newest = checkpoint.generations.iter().max().copied().unwrap_or_default();
    let (mut found, mut records) = (Vec::new(), Vec::new());
    for (slot, image) in segments.iter().enumerate() {
        for frame in frame::frames(image, checkpoint.journal) {
            // The database stores a generation before any frame uses it. After a crash, redb
            // takes a damaged commit for an unfinished one, and returns to the one before.
            if frame.generation > newest {
                let reason = "it is newer than raft-log.redb, which is damaged or an old copy";
                return Err(Damage { slot, reason: reason.to_owned(), intact: None });
            }
            // Segments are reused without being cleared. Older frames are already in the database.
            if frame.generation == checkpoint.generations[slot] {
                found.push((slot, frame));
            }
        }
    }
    // The sort is stable, so each segment's frames stay in file order.
    found.sort_by_key(|(_, frame)| frame.generation);
    let mut last = checkpoint.applied;
    for (mut slot, frame) in found {
        let next = last + 1;
        let reason = match frame.kind {
            // The database already has this group.
            Kind::Group if frame.sequence <= checkpoint.applied => continue,
            Kind::Group if frame.sequence == next => {
                match frame::records(&segments[slot], &frame) {
                    Ok(group) => {
                        records.extend(group);
                        last = next;
                        continue;
                    }
                    Err(error) => error.to_string(),
                }
            }
            // This group was written after the missing one was synced, so that is no torn write.
            Kind::Group => {
                // A gap before the first frame of a segment is at the end of the other one.
                if frame.payload.start == frame::HEADER_BLOCK_BYTES + frame::FRAME_HEADER_BYTES {
                    slot = (slot + 1) % SEGMENTS;
                }
                format!(
                    "group {next} is damaged or missing, but group {} is intact",
                    frame.sequence
                )
            }
            // The last group has no successor. Its seal gives the same proof.
            Kind::Seal if frame.sequence > last => {
                format!("group {next} was synced but is damaged")
            }
            Kind::Seal => continue,
        };
        return Err(Damage { slot, reason, intact: Some((records, last)) });
    }
    Ok((records, last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::journal::frame::{FramePosition, HEADER_BLOCK_BYTES};

    const JOURNAL: u64 = 7;
    const SIZE: usize = HEADER_BLOCK_BYTES + 1024;

    /// An in-memory segment, written as the journal writes it.
    struct Slot {
        image: Vec<u8>,
        end: usize,
    }

    impl Slot {
        fn new() -> Self {
            let mut image = frame::header_block(JOURNAL, 0);
            image.resize(SIZE, 0);
            Self { image, end: HEADER_BLOCK_BYTES }
        }

        fn put(&mut self, generation: u64, sequence: u64, kind: Kind) -> usize {
            let position = FramePosition { journal: JOURNAL, generation, offset: self.end as u64 };
            let records = [Record::Entry { index: sequence, row: vec![0xAA; 30].into() }];
            let mut bytes = Vec::new();
            frame::begin(&mut bytes, if kind == Kind::Group { &records } else { &[] });
            frame::finish(&mut bytes, position, sequence, kind);
            let end = self.end + bytes.len();
            self.image[self.end..end].copy_from_slice(&bytes);
            end
        }

        fn group(&mut self, generation: u64, sequence: u64) {
            self.end = self.put(generation, sequence, Kind::Group);
        }

        fn groups(generation: u64, sequences: std::ops::RangeInclusive<u64>) -> Self {
            let mut slot = Self::new();
            sequences.for_each(|sequence| slot.group(generation, sequence));
            slot
        }

        /// Starts reusing the segment. Old contents remain until they are overwritten.
        fn reuse(mut self) -> Self {
            self.end = HEADER_BLOCK_BYTES;
            self
        }
    }

    fn checkpoint_at(applied: u64, generations: [u64; 2]) -> JournalCheckpoint {
        JournalCheckpoint { journal: JOURNAL, applied, generations }
    }

    /// Returns the sequence numbers of the groups after the checkpoint.
    fn read(one: &[u8], two: &[u8], checkpoint: &JournalCheckpoint) -> Result<Vec<u64>, Damage> {
        let segments = [Bytes::copy_from_slice(one), Bytes::copy_from_slice(two)];
        let (records, last) = tail(&segments, checkpoint)?;
        let index = |record: &Record| match record {
            Record::Entry { index, .. } => *index,
            other => panic!("{other:?}"),
        };
        let found: Vec<u64> = records.iter().map(index).collect();
        assert_eq!(last, found.last().copied().unwrap_or(checkpoint.applied));
        Ok(found)
    }

    #[test]
    fn groups_continue_in_the_other_segment() {
        let (one, two) = (Slot::groups(3, 1..=4), Slot::groups(4, 5..=6));
        let both = |checkpoint: &JournalCheckpoint| read(&one.image, &two.image, checkpoint);
        assert_eq!(both(&checkpoint_at(0, [3, 4])), Ok(vec![1, 2, 3, 4, 5, 6]));
        assert_eq!(both(&checkpoint_at(4, [3, 4])), Ok(vec![5, 6]));
        assert_eq!(both(&checkpoint_at(6, [3, 4])), Ok(vec![]));
        // The first segment has a new generation but has not been rewritten yet.
        assert_eq!(both(&checkpoint_at(4, [5, 4])), Ok(vec![5, 6]));
        let mut again = Slot { image: one.image.clone(), end: one.end }.reuse();
        again.group(5, 7);
        assert_eq!(read(&again.image, &two.image, &checkpoint_at(4, [5, 4])), Ok(vec![5, 6, 7]));
        both(&checkpoint_at(1, [2, 1])).unwrap_err();
    }

    /// Stale bytes are never taken for a group, wherever the last write is torn.
    #[test]
    fn torn_last_group_is_dropped() {
        let fresh = Slot::groups(3, 1..=3);
        let recycled = {
            let mut slot = Slot::groups(1, 1..=9).reuse();
            (1..=3).for_each(|sequence| slot.group(3, sequence));
            slot
        };
        let other = Slot::new();
        for mut slot in [fresh, recycled] {
            slot.put(3, 3, Kind::Seal);
            let before = slot.image.clone();
            let start = slot.end;
            slot.group(3, 4);
            for torn in start..slot.end {
                let image = [&slot.image[..torn], &before[torn..]].concat();
                let expected = if image == slot.image { vec![1, 2, 3, 4] } else { vec![1, 2, 3] };
                let found = read(&image, &other.image, &checkpoint_at(0, [3, 4]));
                assert_eq!(found, Ok(expected), "{torn}");
                // A disk may also persist the end of a write but not its start.
                let image = [&before[..torn], &slot.image[torn..]].concat();
                let expected = if image == slot.image { vec![1, 2, 3, 4] } else { vec![1, 2, 3] };
                assert_eq!(
                    read(&image, &other.image, &checkpoint_at(0, [3, 4])),
                    Ok(expected),
                    "{torn}"
                );
            }
        }
    }

    #[test]
    fn flipped_bits_are_damage_where_groups_were_synced() {
        let mut slot = Slot::groups(3, 1..=4);
        let last = slot.end - (slot.end - HEADER_BLOCK_BYTES) / 4;
        let other = Slot::new();
        let unsealed = slot.image.clone();
        slot.put(3, 4, Kind::Seal);
        for position in HEADER_BLOCK_BYTES..SIZE {
            let mut image = slot.image.clone();
            image[position] ^= 0x40;
            let found = read(&image, &other.image, &checkpoint_at(0, [3, 4]));
            if position < slot.end && is_in_a_group(position) {
                assert!(found.is_err(), "{position}: {found:?}");
                // Damage to groups that are already in the database is harmless.
                assert_eq!(read(&image, &other.image, &checkpoint_at(4, [3, 4])), Ok(vec![]));
            } else {
                assert_eq!(found, Ok(vec![1, 2, 3, 4]), "{position}");
            }
            let mut image = unsealed.clone();
            image[position] ^= 0x40;
            let found = read(&image, &other.image, &checkpoint_at(0, [3, 4]));
            if position < last && is_in_a_group(position) {
                assert!(found.is_err(), "{position}: {found:?}");
            } else {
                let found = found.unwrap();
                assert!(found == [1, 2, 3, 4] || found == [1, 2, 3], "{position}: {found:?}");
            }
        }
    }

    #[test]
    fn a_dropped_group_is_noticed() {
        let is_torn = |image: &[u8], next| frame::has_torn_group(image, JOURNAL, 3, next);
        for mut slot in [Slot::new(), Slot::groups(1, 1..=9).reuse()] {
            for next in 10..=11 {
                assert!(!is_torn(&slot.image, next));
                slot.put(3, next - 1, Kind::Seal);
                assert!(!is_torn(&slot.image, next));
                let start = slot.end;
                slot.group(3, next);
                for position in (start..slot.end).filter(|it| is_in_a_group(*it)) {
                    let mut image = slot.image.clone();
                    image[position] ^= 1;
                    assert!(is_torn(&image, next), "{position}");
                }
            }
        }
    }

    /// Returns false for padding: a group of 83 bytes is padded to 88.
    fn is_in_a_group(position: usize) -> bool {
        (position - HEADER_BLOCK_BYTES) % 88 < 83
    }

    #[test]
    fn journal_newer_than_the_database_is_rejected() {
        let (one, two) = (Slot::groups(5, 9..=9), Slot::groups(4, 5..=8));
        let damage = read(&one.image, &two.image, &checkpoint_at(2, [3, 2])).unwrap_err();
        assert!(damage.reason.contains("newer than raft-log.redb"), "{damage:?}");
    }
}
