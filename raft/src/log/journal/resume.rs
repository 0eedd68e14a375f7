//! Continues a journal after its last group. A start normally gives both segments new generations,
//! which the database must store first. On a full disk it cannot.

use super::frame::{self, Kind};
use super::{Journal, JournalCheckpoint, SEGMENTS, Segments};
use crate::adapter::env::Disk;
use crate::error::StartError;

impl Journal {
    /// Starts writing after the last intact group. `checkpoint` must have the generations that are
    /// durable in the database, and cover everything in the segments.
    pub(crate) fn resume(
        disk: &dyn Disk,
        segments: Segments,
        checkpoint: &JournalCheckpoint,
    ) -> Result<Self, StartError> {
        let mut ends = [None; SEGMENTS];
        for (slot, segment) in segments.files.iter().enumerate() {
            // The last process may have ended between a write and its sync. The next group will
            // state that this one was synced.
            let synced = segment.file.sync_data();
            synced.map_err(|source| StartError::Io { path: segment.path.clone(), source })?;
            let frames = frame::frames(&segment.read()?, checkpoint.journal);
            let generation = checkpoint.generations[slot];
            let last =
                frames.iter().rfind(|it| it.kind == Kind::Group && it.generation == generation);
            ends[slot] = last.map(|it| it.payload.end.next_multiple_of(frame::ALIGNMENT));
        }
        // The segment with the lower generation is filled first.
        let later = usize::from(checkpoint.generations[1] > checkpoint.generations[0]);
        let slot = if ends[later].is_some() { later } else { (later + 1) % SEGMENTS };
        let offset = ends[slot].unwrap_or(frame::HEADER_BLOCK_BYTES);
        Self::at(disk, segments, checkpoint, slot, offset)
    }
}
