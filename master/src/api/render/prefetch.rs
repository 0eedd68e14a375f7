//! Iterators that prefetch records into the CPU cache. Records and their fields are scattered in
//! memory, and the cache misses would take as long as the serialization. The order of iteration is
//! unchanged.

use std::ptr;
use std::sync::Arc;

use branches::prefetch_read_data;

use crate::state::frameworks::tasks::TaskDefinition;
use crate::state::{Agent, Task};

/// The prefetch distance per stage, in records.
const DISTANCE: usize = 3;
/// The cache line size.
const LINE_BYTES: usize = 64;
/// The maximum bytes prefetched per value. The hardware prefetcher handles the rest.
const PART_BYTES_MAX: usize = 16 * LINE_BYTES;
/// The locality hint for the nearest cache.
const NEAREST_CACHE: i32 = 0;

/// Prefetches only the records, for callers that follow no pointers in them.
pub(crate) fn records<'a, T: 'a>(
    all: impl IntoIterator<Item = &'a Arc<T>>,
) -> impl ExactSizeIterator<Item = &'a Arc<T>> {
    walk(all, |_| {}, |_| {})
}

/// Prefetches tasks and the fields that rendering reads.
pub(crate) fn tasks<'a>(
    all: impl IntoIterator<Item = &'a Arc<Task>>,
) -> impl ExactSizeIterator<Item = &'a Arc<Task>> {
    let parts = |task: &Task| {
        fetch(task.task_id.as_str());
        fetch(task.agent_id.as_str());
        fetch::<TaskDefinition>(task);
        task.boxed_status().into_iter().for_each(fetch);
    };
    walk(all, parts, |task| {
        fetch(task.name.as_str());
        fetch(task.info.as_bytes());
        fetch(&*task.resources);
        if let Some(status) = task.boxed_status() {
            fetch(status.wire.as_bytes());
        }
    })
}

/// Prefetches agents and the fields that rendering reads.
pub(crate) fn agents<'a>(
    all: impl IntoIterator<Item = &'a Arc<Agent>>,
) -> impl ExactSizeIterator<Item = &'a Arc<Agent>> {
    let parts = |agent: &Agent| {
        fetch(agent.id.as_str());
        fetch(&*agent.info);
    };
    walk(all, parts, |Agent { info, .. }| {
        fetch(info.hostname.as_str());
        fetch(info.host.as_str());
        fetch(info.version.as_str());
        fetch(&*info.resources);
    })
}

/// Yields the records in order, prefetching in three stages: the record, its pointees, and theirs.
/// Each stage runs ahead of the next, which needs the addresses it loads.
fn walk<'a, T: 'a>(
    all: impl IntoIterator<Item = &'a Arc<T>>,
    fetch_parts: impl Fn(&T),
    fetch_nested: impl Fn(&T),
) -> impl ExactSizeIterator<Item = &'a Arc<T>> {
    let all: Vec<_> = all.into_iter().collect();
    all.iter().take(3 * DISTANCE).for_each(|record| fetch::<T>(record));
    all.iter().take(2 * DISTANCE).for_each(|record| fetch_parts(record));
    all.iter().take(DISTANCE).for_each(|record| fetch_nested(record));
    (0..all.len()).map(move |index| {
        if let Some(record) = all.get(index + 3 * DISTANCE) {
            fetch::<T>(record);
        }
        if let Some(record) = all.get(index + 2 * DISTANCE) {
            fetch_parts(record);
        }
        if let Some(record) = all.get(index + DISTANCE) {
            fetch_nested(record);
        }
        all[index]
    })
}

/// Prefetches a value without waiting for it.
#[inline(always)]
fn fetch<T: ?Sized>(value: &T) {
    let begin = ptr::from_ref(value).cast::<u8>();
    let end = begin.wrapping_add(size_of_val(value).min(PART_BYTES_MAX));
    let mut line = begin.wrapping_sub(begin.addr() % LINE_BYTES);
    while line < end {
        prefetch_read_data::<_, NEAREST_CACHE>(line);
        line = line.wrapping_add(LINE_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_each_record_once_in_order() {
        for count in 0..=4 * DISTANCE {
            let all: Vec<_> = (0..count).map(Arc::new).collect();
            assert!(records(&all).eq(&all), "{count}");
        }
    }
}
