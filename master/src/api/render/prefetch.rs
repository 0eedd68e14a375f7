//! A walk over more records than a processor keeps at hand. They lie far apart, and so do their
//! parts: to wait for each in its turn takes as long as to print it. So the processor is told
//! which ones come next. Must not change what is walked over. Next: `lists.rs`.

use std::ptr;
use std::sync::Arc;

use branches::prefetch_read_data;

use crate::state::frameworks::tasks::TaskKind;
use crate::state::{Agent, Task};

/// Records that are worked on while memory answers.
const LEAD: usize = 3;
/// What a processor fetches at a time.
const LINE_BYTES: usize = 64;
/// What is fetched of one part. The processor sees by itself that a longer one is read.
const PART_BYTES_MAX: usize = 16 * LINE_BYTES;
/// The nearest cache.
const NEAREST: i32 = 0;

/// Records of which no part is read that lies elsewhere.
pub(crate) fn records<'a, T: 'a>(
    all: impl IntoIterator<Item = &'a Arc<T>>,
) -> impl ExactSizeIterator<Item = &'a Arc<T>> {
    walk(all, |_| {}, |_| {})
}

/// Tasks that are shown.
pub(crate) fn tasks<'a>(
    all: impl IntoIterator<Item = &'a Arc<Task>>,
) -> impl ExactSizeIterator<Item = &'a Arc<Task>> {
    let parts = |task: &Task| {
        fetch(task.task_id.as_str());
        fetch(task.agent_id.as_str());
        fetch::<TaskKind>(task);
        task.status_apart().into_iter().for_each(fetch);
    };
    walk(all, parts, |task| {
        fetch(task.name.as_str());
        fetch(task.info.as_bytes());
        fetch(&*task.resources);
        if let Some(status) = task.status_apart() {
            fetch(status.wire.as_bytes());
        }
    })
}

/// Agents that are shown.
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

/// The same records in the same order. Where a part lies is known once its record is there, and so
/// on: each of the three steps goes ahead of the next one.
fn walk<'a, T: 'a>(
    all: impl IntoIterator<Item = &'a Arc<T>>,
    fetch_parts: impl Fn(&T),
    fetch_theirs: impl Fn(&T),
) -> impl ExactSizeIterator<Item = &'a Arc<T>> {
    let all: Vec<_> = all.into_iter().collect();
    all.iter().take(3 * LEAD).for_each(|record| fetch::<T>(record));
    all.iter().take(2 * LEAD).for_each(|record| fetch_parts(record));
    all.iter().take(LEAD).for_each(|record| fetch_theirs(record));
    (0..all.len()).map(move |place| {
        if let Some(record) = all.get(place + 3 * LEAD) {
            fetch::<T>(record);
        }
        if let Some(record) = all.get(place + 2 * LEAD) {
            fetch_parts(record);
        }
        if let Some(record) = all.get(place + LEAD) {
            fetch_theirs(record);
        }
        all[place]
    })
}

/// Asks for the bytes of a value, and does not wait for them.
#[inline(always)]
fn fetch<T: ?Sized>(value: &T) {
    let begin = ptr::from_ref(value).cast::<u8>();
    let end = begin.wrapping_add(size_of_val(value).min(PART_BYTES_MAX));
    let mut line = begin.wrapping_sub(begin.addr() % LINE_BYTES);
    while line < end {
        prefetch_read_data::<_, NEAREST>(line);
        line = line.wrapping_add(LINE_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_comes_once_and_in_its_turn() {
        for count in 0..=4 * LEAD {
            let all: Vec<_> = (0..count).map(Arc::new).collect();
            assert!(records(&all).eq(&all), "{count}");
        }
    }
}
