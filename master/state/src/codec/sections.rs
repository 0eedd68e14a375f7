//! Packs a snapshot's rows into chunks. Each full block of settled operations starts a new chunk,
//! so that a caller who has encoded the block before can skip it.

use std::cell::Cell;
use std::iter::once_with;
use std::rc::Rc;

use super::{Row, first_rows, last_rows};
use crate::operations::table::{Blocks, Run};
use crate::{State, StateSnapshot};

/// The size at which a chunk ends. The store rounds a chunk and its headers up to a power of two,
/// and the allocator reuses buffers of this size. A larger row is a chunk of its own, which the
/// limit on commands keeps below 1 MiB.
const CHUNK_BYTES: usize = (256 << 10) - 256;

type Rows<'a> = Box<dyn Iterator<Item = Row> + 'a>;

/// Consecutive chunks of a snapshot, which are encoded on demand.
pub struct Section<'a> {
    /// Sections with the same id have the same chunks in all snapshots of one state. A caller may
    /// skip only these.
    pub id: Option<u64>,
    /// The chunks. Without the box, the encoders of all rows would be compiled in each caller's
    /// crate.
    pub chunks: Box<dyn Iterator<Item = Vec<u8>> + 'a>,
}

impl<'a> Section<'a> {
    fn new(id: Option<u64>, rows: Rows<'a>) -> Self {
        Self { id, chunks: Box::new(Chunks { rows, overflow: Vec::new() }) }
    }
}

/// Returns the rows of a snapshot, for inspection.
pub fn serializable_rows(
    snapshot: &StateSnapshot,
) -> impl Iterator<Item = impl serde::Serialize> + '_ {
    let state: &State = snapshot;
    let Blocks { oldest, full, newest } = state.operations.records.blocks();
    let runs = [oldest].into_iter().chain(full.into_iter().map(|it| it.1)).chain([newest]);
    first_rows(state).chain(runs.flat_map(|run| settled_rows(state, run))).chain(last_rows(state))
}

/// Encodes a snapshot lazily, one chunk at a time.
pub fn chunks(snapshot: &StateSnapshot) -> impl Iterator<Item = Vec<u8>> + '_ {
    sections(snapshot).into_iter().flat_map(|section| section.chunks)
}

/// Returns the sections of a snapshot. They must be read in order, because the last row counts
/// the others.
#[must_use]
pub fn sections<'a>(snapshot: &'a StateSnapshot) -> Vec<Section<'a>> {
    let state: &State = snapshot;
    let Blocks { oldest, full, newest } = state.operations.records.blocks();
    let count = Rc::new(Cell::new(full.iter().map(|(_, run)| run.len() as u64).sum::<u64>()));
    let counted = |rows: Rows<'a>| {
        let count = Rc::clone(&count);
        rows.inspect(move |_| count.set(count.get() + 1))
    };
    let first = counted(Box::new(first_rows(state).chain(settled_rows(state, oldest))));
    let last = counted(Box::new(settled_rows(state, newest).chain(last_rows(state))));
    let last = last.chain(once_with(move || Row::End { rows: count.get() }));
    if full.is_empty() {
        return vec![Section::new(None, Box::new(first.chain(last)))];
    }
    let blocks =
        full.into_iter().map(|(id, run)| Section::new(id, Box::new(settled_rows(state, run))));
    let (first, last) = (Section::new(None, Box::new(first)), Section::new(None, Box::new(last)));
    [first].into_iter().chain(blocks).chain([last]).collect()
}

fn settled_rows<'a>(state: &'a State, run: Run<'a>) -> impl Iterator<Item = Row> + 'a {
    run.into_iter().filter_map(|(number, id)| {
        Some(Row::Settled { number, record: state.shared_operation(id)? })
    })
}

struct Chunks<'a> {
    rows: Rows<'a>,
    /// The encoded row that did not fit into the previous chunk.
    overflow: Vec<u8>,
}

impl Iterator for Chunks<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        // The spare capacity is for the row that overflows.
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + (16 << 10));
        chunk.append(&mut self.overflow);
        for row in &mut self.rows {
            let start = chunk.len();
            msgpack::append(&mut chunk, &row);
            if start > 0 && chunk.len() > CHUNK_BYTES {
                self.overflow = chunk.split_off(start);
                break;
            }
        }
        (!chunk.is_empty()).then_some(chunk)
    }
}
