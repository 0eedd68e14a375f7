//! Reads the entries that only the database has, and records where it is damaged.

use std::io;
use std::ops::Range;

use super::LogStore;
use crate::adapter::types::Entry;
use crate::log::damage::DamageRecord;
use crate::log::rows::Prefix;
use crate::machine::Machine;

/// Consecutive entries, and the damage that follows them, if any.
pub(super) type Intact<M> = (Vec<Entry<M>>, Option<io::Error>);

impl<M: Machine> LogStore<M> {
    pub(crate) fn damage(&self) -> &DamageRecord {
        &self.shared.rows.damage
    }

    /// Returns the highest damaged entry that is not purged yet.
    pub(crate) fn damaged_index(&self) -> Option<u64> {
        let cache = self.shared.cache.read();
        cache.damaged.filter(|index| *index >= cache.first())
    }

    /// Reads evicted entries up to a total of `bytes`. The result also ends before an entry that is
    /// damaged, or that was purged or truncated during the read.
    pub(super) async fn read_evicted(
        &self,
        range: Range<u64>,
        bytes: usize,
    ) -> io::Result<Intact<M>> {
        let truncations = self.shared.cache.read().truncations;
        let start = range.start;
        let Prefix { entries, fault } = self.read_rows(range, bytes).await?;
        let Some(fault) = fault else { return Ok((entries, None)) };
        let (index, cache) = (start + entries.len() as u64, self.shared.cache.read());
        let is_retained = cache.truncations == truncations && cache.evicted().contains(&index);
        drop(cache);
        Ok((entries, is_retained.then(|| self.record_damage(index, &fault))))
    }

    /// Reads the database's entries up to `last` to find damage.
    pub(crate) async fn scrub(&self, last: u64) -> io::Result<()> {
        let (mut next, end) = (0, self.shared.rows.end().min(last + 1));
        loop {
            next = self.first_index().max(next);
            if next >= end {
                return Ok(());
            }
            let read = self.read_rows(next..end, self.shared.append_bytes).await?;
            next += read.entries.len() as u64;
            // `last` is committed, so only a purge can have removed an entry.
            if let Some(fault) = read.fault.filter(|_| next >= self.first_index()) {
                return Err(self.record_damage(next, &fault));
            }
        }
    }

    /// Makes the purges so far durable in the database. Until then, a start finds their entries.
    pub(crate) async fn sync_purges(&self) -> io::Result<()> {
        // The write of a metadata row syncs the database, and the store id never changes.
        let id = self.store_id().ok_or_else(|| io::Error::other("the log has no store id"))?;
        self.set_store_id(id).await
    }

    async fn read_rows(&self, range: Range<u64>, bytes: usize) -> io::Result<Prefix<M>> {
        if range.is_empty() {
            return Ok(Prefix { entries: Vec::new(), fault: None });
        }
        let rows = self.shared.rows.clone();
        self.shared.executor.run(move || rows.entries::<M>(range, bytes)).await?
    }

    fn record_damage(&self, index: u64, fault: &str) -> io::Error {
        let mut cache = self.shared.cache.write();
        cache.damaged = cache.damaged.max(Some(index));
        drop(cache);
        self.damage().report(format!("entry {index} cannot be read: {fault}"))
    }
}
