//! The log's in-memory part: positions, the size of every entry, and a cache of the newest entries.
//! Older entries are only in the database.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use proto::holdfast::raft as wire;

use crate::adapter::types::{Entry, LogId, Membership, Vote};
use crate::error::StartError;
use crate::log::database;
use crate::log::rows::StoredLog;
use crate::machine::Machine;
use crate::membership::peers::StoreIds;

/// The readable state of the log. Except for votes, it may be ahead of the disk by the queued
/// changes.
pub(super) struct LogCache<M: Machine> {
    entries: BTreeMap<u64, Entry<M>>,
    /// Total size of `entries`, limited by `cache_bytes`.
    cached_bytes: u64,
    cache_bytes: u64,
    /// Cumulative size at the end of each retained entry, starting with index `base`.
    ends: VecDeque<u64>,
    base: u64,
    /// Cumulative size at the start of entry `base`.
    start: u64,
    last: Option<LogId>,
    /// Number of truncations, by which a reader of the database notices one.
    pub(super) truncations: u64,
    /// The highest index at which the database was found to be damaged.
    pub(super) damaged: Option<u64>,
    /// The newest membership in the log when it was opened.
    pub(super) membership: Option<Membership>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) identity: Option<wire::Identity>,
    pub(super) store: Option<u64>,
    pub(super) stores: StoreIds,
}

impl<M: Machine> LogCache<M> {
    /// Builds the cache from the stored log and checks it for gaps.
    pub(super) fn from_stored(
        stored: StoredLog<M>,
        path: &Path,
        cache_bytes: usize,
    ) -> Result<Self, StartError> {
        let mut cache = Self {
            entries: BTreeMap::new(),
            cached_bytes: 0,
            cache_bytes: cache_bytes as u64,
            ends: VecDeque::new(),
            base: 0,
            start: 0,
            last: None,
            truncations: 0,
            damaged: None,
            membership: None,
            vote: stored.vote,
            committed: stored.committed,
            purged: stored.purged,
            identity: stored.identity,
            store: stored.store,
            stores: stored.stores,
        };
        let first = cache.first();
        for (expected, entry) in (first..).zip(stored.entries) {
            if entry.index() != expected {
                let reason = format!("entry {expected} is missing before {}", entry.index());
                return Err(database::corrupt(path, reason));
            }
            if let EntryPayload::Membership(membership) = &entry.payload {
                cache.membership = Some(membership.clone());
            }
            cache.insert(entry);
            cache.evict(u64::MAX);
        }
        Ok(cache)
    }

    pub(super) fn has_history(&self) -> bool {
        self.vote.is_some() || self.purged.is_some() || self.last.is_some()
    }

    /// Returns the lowest index that was not purged.
    pub(super) fn first(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// Returns the last entry, even if it was purged.
    pub(super) fn last(&self) -> Option<LogId> {
        self.last.max(self.purged)
    }

    /// Returns the total size of the retained entries after `index`.
    pub(super) fn bytes_after(&self, index: Option<u64>) -> u64 {
        let offset = index.and_then(|index| index.checked_sub(self.base));
        let until = offset.map_or(Some(&self.start), |offset| self.ends.get(to_usize(offset)));
        until.map_or(0, |until| self.total() - until)
    }

    /// Returns the lowest index whose later entries take at most `bytes`, or `None` if the whole
    /// log does.
    pub(super) fn purge_index_for(&self, bytes: u64) -> Option<u64> {
        let total = self.total();
        let offset = self.ends.partition_point(|end| total - end > bytes);
        (total - self.start > bytes).then(|| self.base + offset as u64)
    }

    /// Returns the cumulative size at the end of the last entry.
    fn total(&self) -> u64 {
        self.ends.back().copied().unwrap_or(self.start)
    }

    /// Returns the index of the first cached entry, or `u64::MAX` if there is none.
    pub(super) fn first_cached(&self) -> u64 {
        self.entries.first_key_value().map_or(u64::MAX, |(index, _)| *index)
    }

    /// Returns the indexes of the entries that only the database has.
    pub(super) fn evicted(&self) -> std::ops::Range<u64> {
        self.base..self.first_cached().min(self.end())
    }

    /// Returns the cached entries in a range.
    pub(super) fn range(
        &self,
        range: std::ops::Range<u64>,
    ) -> impl DoubleEndedIterator<Item = &Entry<M>> {
        self.entries.range(range).map(|(_, entry)| entry)
    }

    /// Returns one past the last index.
    pub(super) fn end(&self) -> u64 {
        self.base + self.ends.len() as u64
    }

    pub(super) fn insert(&mut self, entry: Entry<M>) {
        let index = entry.index();
        if index < self.end() {
            self.drop_from(index);
        }
        if self.ends.is_empty() {
            self.base = index;
        }
        let bytes = size::<M>(&entry) as u64;
        self.ends.push_back(self.total() + bytes);
        self.cached_bytes += bytes;
        self.last = Some(entry.log_id);
        self.entries.insert(index, entry);
    }

    /// Evicts the oldest entries until the cache fits its limit. Only entries below `stored`, which
    /// the database has, are evicted.
    pub(super) fn evict(&mut self, stored: u64) {
        while self.cached_bytes > self.cache_bytes
            && self.entries.len() > 1
            && let Some(oldest) = self.entries.first_entry()
            && *oldest.key() < stored
        {
            self.cached_bytes -= size::<M>(&oldest.remove()) as u64;
        }
    }

    /// Drops `first` and everything after it. `last` is the id of the last remaining entry.
    pub(super) fn truncate(&mut self, first: u64, last: Option<LogId>) {
        if first >= self.end() {
            return;
        }
        self.truncations += 1;
        self.drop_from(first);
        self.last = last.filter(|_| !self.ends.is_empty());
    }

    fn drop_from(&mut self, first: u64) {
        self.ends.truncate(to_usize(first.saturating_sub(self.base)));
        for entry in self.entries.split_off(&first).into_values() {
            self.cached_bytes -= size::<M>(&entry) as u64;
        }
    }

    pub(super) fn drop_upto(&mut self, last: u64) {
        while self.base <= last
            && let Some(end) = self.ends.pop_front()
        {
            self.start = end;
            self.base += 1;
        }
        while let Some(oldest) = self.entries.first_entry()
            && *oldest.key() <= last
        {
            self.cached_bytes -= size::<M>(&oldest.remove()) as u64;
        }
        self.last = self.last.filter(|at| at.index > last);
    }
}

/// Converts an offset, saturating to a value that is out of bounds for any list.
fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

pub(super) fn size<M: Machine>(entry: &Entry<M>) -> usize {
    const OVERHEAD: usize = 64;
    match &entry.payload {
        EntryPayload::Normal(proposal) => OVERHEAD + proposal.bytes().len(),
        EntryPayload::Blank => OVERHEAD,
        EntryPayload::Membership(membership) => {
            OVERHEAD + membership.nodes().map(|(_, node)| 32 + node.addr.len()).sum::<usize>()
        }
    }
}
