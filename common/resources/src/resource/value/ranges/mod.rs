//! Sets of numbers, such as ports, stored as sorted intervals.
//!
//! Reservations and tasks add and remove a few intervals at a time, on a value that snapshots and
//! pending operations still share. A long list is therefore split into chunks in a persistent
//! tree, and an edit copies only the chunks it touches: `k` intervals cost `O(k log n)`.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};

use crate::containers::persistent::PersistentMap;

/// Intervals per chunk, and in a value that is not chunked.
const CHUNK_LEN: usize = 64;

/// An inclusive interval, `begin ≤ end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// First number.
    pub begin: u64,
    /// Last number.
    pub end: u64,
}

/// Disjoint, coalesced intervals in ascending order. Clones share them. Comparison, hashing and
/// serialization see a plain list, however it is stored.
#[derive(Clone, Deserialize)]
#[serde(from = "Vec<Range>")]
pub struct Ranges(Arc<Storage>);

enum Storage {
    Flat(Vec<Range>),
    Chunked(Box<Chunks>),
}

#[derive(Clone, Default)]
struct Chunks {
    /// Non-empty chunks, keyed by the last number in each.
    by_end: PersistentMap<u64, Vec<Range>>,
    intervals: usize,
    count_numbers: u128,
}

impl Ranges {
    /// Sorts the intervals and joins those that overlap or touch. Drops inverted intervals.
    #[must_use]
    pub fn from_unsorted(mut ranges: Vec<Range>) -> Self {
        ranges.retain(|range| range.begin <= range.end);
        Self::from_coalesced(coalesce(ranges))
    }

    fn from_coalesced(ranges: Vec<Range>) -> Self {
        if ranges.len() <= CHUNK_LEN {
            return Self(Arc::new(Storage::Flat(ranges)));
        }
        let mut chunks = Chunks::default();
        chunks.insert(&ranges);
        Self(Arc::new(Storage::Chunked(Box::new(chunks))))
    }

    /// The intervals, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &Range> {
        self.chunks_from(0).flatten()
    }

    /// The number of intervals.
    #[must_use]
    pub fn len(&self) -> usize {
        match &*self.0 {
            Storage::Flat(list) => list.len(),
            Storage::Chunked(chunks) => chunks.intervals,
        }
    }

    /// Whether it holds no number.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of elements, saturating at `u64::MAX`.
    #[must_use]
    pub fn count(&self) -> u64 {
        let numbers = match &*self.0 {
            Storage::Flat(list) => count_numbers(list),
            Storage::Chunked(chunks) => chunks.count_numbers,
        };
        u64::try_from(numbers).unwrap_or(u64::MAX)
    }

    /// Whether every number of `other` is in it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.iter().all(|wanted| {
            let first = self.overlapping(*wanted).next();
            first.is_some_and(|own| own.begin <= wanted.begin && wanted.end <= own.end)
        })
    }

    /// All numbers of both.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let (large, small) = if self.len() < other.len() { (other, self) } else { (self, other) };
        let join = |mut list: Vec<Range>, range| {
            list.push(range);
            coalesce(list)
        };
        large.edit_chunks(small, join).unwrap_or_else(|| {
            Self::from_coalesced(coalesce(large.iter().chain(small.iter()).copied().collect()))
        })
    }

    /// The numbers that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let cut = |list: Vec<Range>, cut: Range| {
            let hit = |own: Range| (cut.begin <= own.end && own.begin <= cut.end).then_some(cut);
            subtract(list.into_iter(), hit)
        };
        self.edit_chunks(other, cut).unwrap_or_else(|| {
            let cuts = |own| other.overlapping(own).copied();
            Self::from_coalesced(subtract(self.iter().copied(), cuts))
        })
    }

    /// Applies `edit` to the chunks around each interval of `other`. Returns `None` if `other` is
    /// so long that rebuilding the whole list is cheaper.
    fn edit_chunks(
        &self,
        other: &Self,
        edit: impl Fn(Vec<Range>, Range) -> Vec<Range>,
    ) -> Option<Self> {
        let Storage::Chunked(chunks) = &*self.0 else { return None };
        if other.len() > chunks.intervals / CHUNK_LEN {
            return None;
        }
        let mut chunks = chunks.clone();
        for range in other.iter() {
            let around = chunks.remove_around(*range);
            chunks.insert(&edit(around, *range));
        }
        Some(Self(Arc::new(Storage::Chunked(chunks))))
    }

    /// The intervals that have a number in common with `wanted`.
    fn overlapping(&self, wanted: Range) -> impl Iterator<Item = &Range> {
        self.chunks_from(wanted.begin)
            .flat_map(move |chunk| &chunk[chunk.partition_point(|own| own.end < wanted.begin)..])
            .take_while(move |own| own.begin <= wanted.end)
    }

    /// The chunks in order, starting with the first one that can contain `number`.
    fn chunks_from(&self, number: u64) -> impl Iterator<Item = &[Range]> {
        let (flat, chunked) = match &*self.0 {
            Storage::Flat(list) => (Some(list), None),
            Storage::Chunked(chunks) => (None, Some(chunks.by_end.range(number..))),
        };
        let chunked = chunked.into_iter().flatten().map(|(_, chunk)| chunk);
        flat.into_iter().chain(chunked).map(Vec::as_slice)
    }
}

impl Chunks {
    /// Inserts coalesced intervals that fit into one gap between the existing chunks.
    fn insert(&mut self, list: &[Range]) {
        if list.is_empty() {
            return;
        }
        self.intervals += list.len();
        self.count_numbers += count_numbers(list);
        // An even split leaves room in each chunk, so the next insert does not split again.
        for chunk in list.chunks(list.len().div_ceil(list.len().div_ceil(CHUNK_LEN))) {
            self.by_end.insert_mut(chunk[chunk.len() - 1].end, chunk.to_vec());
        }
    }

    /// Removes and returns consecutive chunks that include every interval overlapping or adjacent
    /// to `range`. A range past the end gets the last chunk, so that appending fills it.
    fn remove_around(&mut self, range: Range) -> Vec<Range> {
        let last = self.by_end.last().map_or(0, |(end, _)| *end);
        let (mut ends, mut list) = (Vec::new(), Vec::new());
        for (end, chunk) in self.by_end.range(range.begin.saturating_sub(1).min(last)..) {
            ends.push(*end);
            list.extend_from_slice(chunk);
            if *end > range.end {
                break;
            }
        }
        for end in &ends {
            self.by_end.remove_mut(end);
        }
        self.intervals -= list.len();
        self.count_numbers -= count_numbers(&list);
        list
    }
}

fn count_numbers(list: &[Range]) -> u128 {
    list.iter().map(|range| u128::from(range.end - range.begin) + 1).sum()
}

/// Sorts the intervals and joins those that overlap or touch.
fn coalesce(mut list: Vec<Range>) -> Vec<Range> {
    // The stable sort merges runs that are already sorted in linear time.
    list.sort();
    list.dedup_by(|next, kept| {
        // Saturating: the interval that ends at 2^64−1 has no next number.
        let is_joined = next.begin <= kept.end.saturating_add(1);
        if is_joined {
            kept.end = kept.end.max(next.end);
        }
        is_joined
    });
    list
}

/// Removes from each interval the `cuts` that overlap it, which must be in ascending order.
fn subtract<C: IntoIterator<Item = Range>>(
    list: impl Iterator<Item = Range>,
    cuts: impl Fn(Range) -> C,
) -> Vec<Range> {
    let mut remaining = Vec::with_capacity(list.size_hint().0);
    for range in list {
        let mut rest = Some(range.begin);
        for cut in cuts(range) {
            if let Some(begin) = rest.filter(|begin| *begin < cut.begin) {
                remaining.push(Range { begin, end: cut.begin - 1 });
            }
            rest = (cut.end < range.end).then(|| cut.end + 1);
        }
        remaining.extend(rest.map(|begin| Range { begin, end: range.end }));
    }
    remaining
}

impl Default for Ranges {
    fn default() -> Self {
        Self::from_coalesced(Vec::new())
    }
}

impl From<Vec<Range>> for Ranges {
    fn from(ranges: Vec<Range>) -> Self {
        Self::from_unsorted(ranges)
    }
}

impl PartialEq for Ranges {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || self.len() == other.len()
                && self.count() == other.count()
                && self.iter().eq(other.iter())
    }
}

impl Eq for Ranges {}

impl PartialOrd for Ranges {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Ranges {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.iter().cmp(other.iter()) }
    }
}

impl Hash for Ranges {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        self.iter().for_each(|range| range.hash(state));
    }
}

impl Serialize for Ranges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|range| list.serialize_element(range))?;
        list.end()
    }
}

impl fmt::Debug for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Ranges").field(&self.iter().collect::<Vec<_>>()).finish()
    }
}

/// `[100-200, 300-500]`.
impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, range) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{}-{}", range.begin, range.end)?;
        }
        f.write_str("]")
    }
}

#[cfg(test)]
mod tests;
