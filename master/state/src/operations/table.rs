//! The records of pending and recently settled operations.
//!
//! A settled operation gets the next number once it may be evicted. The numbers divide these
//! records into *blocks*. A full block does not change until its eviction begins, so a snapshot
//! can reuse the block's encoding from the previous one.

use std::sync::Arc;

use resources::containers::trie::Trie;
use resources::types::id::OperationId;

use super::OperationRecord;
use crate::command::limits::SETTLED_OPERATIONS_MAX;

/// The numbers in one block.
const BLOCK_NUMBERS: u64 = 1_024;

/// The records by id, and the order of their eviction.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperationTable {
    by_id: Trie<OperationId, Entry>,
    /// The evictable operations, oldest first.
    evictable: Trie<u64, OperationId>,
    pub(crate) next_number: u64,
    /// Whether an evictable record was replaced or numbered twice, as when an agent with a failed
    /// order gets a new id. No block then counts as unchanged. This is local to the process.
    has_rewrites: bool,
}

#[derive(Debug, Clone, PartialEq)]
struct Entry {
    record: Arc<OperationRecord>,
    is_evictable: bool,
}

/// Consecutive evictable operations, with their numbers.
pub(crate) type Run<'a> = Vec<(u64, &'a OperationId)>;

/// All evictable operations, oldest first. Equal tables have equal runs.
#[derive(Default)]
pub(crate) struct Blocks<'a> {
    /// The block that is evicted next.
    pub(crate) oldest: Run<'a>,
    /// The full blocks after it. Each has an id if it has never changed.
    pub(crate) full: Vec<(Option<u64>, Run<'a>)>,
    /// The block that is being filled, unless it is the oldest.
    pub(crate) newest: Run<'a>,
}

impl PartialEq for OperationTable {
    fn eq(&self, other: &Self) -> bool {
        let Self { by_id, evictable, next_number, has_rewrites: _ } = self;
        (by_id, evictable, next_number) == (&other.by_id, &other.evictable, &other.next_number)
    }
}

impl OperationTable {
    pub(crate) fn get(&self, id: &OperationId) -> Option<&Arc<OperationRecord>> {
        self.by_id.get(id).map(|it| &it.record)
    }

    /// Iterates in the order of the ids.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Arc<OperationRecord>> {
        self.by_id.values().map(|it| &it.record)
    }

    pub(crate) fn get_mut(&mut self, id: &OperationId) -> Option<&mut Arc<OperationRecord>> {
        let entry = self.by_id.get_mut(id)?;
        self.has_rewrites |= entry.is_evictable;
        Some(&mut entry.record)
    }

    /// Inserts or replaces a record.
    pub(crate) fn put(&mut self, record: Arc<OperationRecord>) {
        match self.get(&record.operation_id) {
            // A record that finished in place is here already, and a read copies no node.
            Some(stored) if Arc::ptr_eq(stored, &record) => {}
            Some(_) => {
                let stored = self.get_mut(&record.operation_id).expect("found above");
                *stored = record;
            }
            None => self.insert_new(record),
        }
    }

    /// Inserts a record whose id is not taken.
    pub(crate) fn insert_new(&mut self, record: Arc<OperationRecord>) {
        self.by_id.insert(record.operation_id.clone(), Entry { record, is_evictable: false });
    }

    /// Gives an operation the next number.
    pub(crate) fn make_evictable(&mut self, id: OperationId) {
        self.set_number(self.next_number, id);
        self.next_number += 1;
    }

    /// Adds an evictable operation from a snapshot. Returns `None` if its number is already taken.
    pub(crate) fn restore(&mut self, number: u64, record: Arc<OperationRecord>) -> Option<()> {
        if self.evictable.contains_key(&number) {
            return None;
        }
        let id = record.operation_id.clone();
        // A failed order that its agent has not confirmed is already here.
        if self.get(&id).is_none() {
            self.insert_new(record);
        }
        self.set_number(number, id);
        Some(())
    }

    fn set_number(&mut self, number: u64, id: OperationId) {
        let entry = self.by_id.get_mut(&id);
        self.has_rewrites |= entry.is_none_or(|it| std::mem::replace(&mut it.is_evictable, true));
        self.evictable.insert(number, id);
    }

    /// Removes and returns the oldest record beyond the limit, if there is one.
    pub(crate) fn evict(&mut self) -> Option<Arc<OperationRecord>> {
        while self.evictable.len() > SETTLED_OPERATIONS_MAX {
            let (number, id) = self.evictable.first().map(|(number, id)| (*number, id.clone()))?;
            self.evictable.remove(&number);
            if let Some(record) = self.get(&id).cloned() {
                self.by_id.remove(&id);
                return Some(record);
            }
        }
        None
    }

    /// Divides the evictable operations into their blocks. It reads no record.
    pub(crate) fn blocks(&self) -> Blocks<'_> {
        let present =
            self.evictable.iter().filter(|(_, id)| !self.has_rewrites || self.get(id).is_some());
        let present: Run<'_> = present.map(|(number, id)| (*number, id)).collect();
        let mut runs =
            present.chunk_by(|one, next| one.0 / BLOCK_NUMBERS == next.0 / BLOCK_NUMBERS);
        let oldest = runs.next().unwrap_or_default().to_vec();
        let mut blocks = Blocks { oldest, ..Blocks::default() };
        for run in runs {
            let block = run[0].0 / BLOCK_NUMBERS;
            if block < self.next_number / BLOCK_NUMBERS {
                blocks.full.push(((!self.has_rewrites).then_some(block), run.to_vec()));
            } else {
                blocks.newest.extend(run);
            }
        }
        blocks
    }
}
