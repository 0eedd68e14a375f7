//! Decides which volumes to measure, so that measuring takes a bounded share of the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use agent_core::event::VolumeKey;
use agent_protocol::usage::size_bytes;
use resources::resource::Resource;

use super::{Usage, VolumeUsage};

/// Periodic work takes one part in this many of the time.
const SHARE_DIVISOR: u32 = 100;
/// Keeps a stall of the process or the disk from counting as the cost of a few files.
const COOLDOWN_PER_ENTRY_MAX: Duration = Duration::from_millis(10);
/// Keeps figures and limits useful, whatever they cost.
const COOLDOWN_MAX: Duration = Duration::from_secs(300);

/// Returns the time to wait before repeating work that has read this many directory entries.
pub fn cooldown(elapsed: Duration, entries: usize) -> Duration {
    (elapsed * SHARE_DIVISOR).min(times(COOLDOWN_PER_ENTRY_MAX, entries)).min(COOLDOWN_MAX)
}

fn times(each: Duration, count: usize) -> Duration {
    each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
}

/// The result and the cost of measuring one volume.
#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    /// `None` if the directory is missing.
    pub usage: Option<VolumeUsage>,
    pub ended_at: Instant,
    pub cooldown: Duration,
}

/// The occasion of a round, or of one measurement in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    Change,
    Interval,
}

/// The volumes of an agent with their latest measurements.
#[derive(Debug, Default)]
pub struct Schedule(BTreeMap<VolumeKey, Entry>);

#[derive(Debug)]
struct Entry {
    volume: Resource,
    changed_at: SystemTime,
    trigger: Trigger,
    last: Option<Measurement>,
}

impl Schedule {
    /// Notes that a volume is new, has another size or user, or is gone.
    pub fn change(&mut self, key: VolumeKey, volume: Option<Resource>, changed_at: SystemTime) {
        let last = self.0.remove(&key).and_then(|entry| entry.last);
        if let Some(volume) = volume {
            self.0.insert(key, Entry { volume, changed_at, trigger: Trigger::Change, last });
        }
    }

    /// Returns the time from a change to its round. It grows with the volumes, because each report
    /// lists them all.
    pub fn delay(&self) -> Duration {
        times(Duration::from_millis(1), self.0.len()).max(Duration::from_secs(1))
    }

    /// Measures the volumes that are due, and returns the usage of all. `measure` gets the time of
    /// the last change.
    pub fn round(
        &mut self,
        round: Trigger,
        now: Instant,
        mut measure: impl FnMut(&Resource, SystemTime) -> Measurement,
    ) -> Usage {
        let count = self.0.len();
        let total: Duration = self.0.values().filter_map(|it| Some(it.last?.cooldown)).sum();
        for entry in self.0.values_mut() {
            let is_due = entry.last.is_none_or(|last| match (entry.trigger, round) {
                (Trigger::Change, _) => last.ended_at + last.cooldown <= now,
                (Trigger::Interval, Trigger::Change) => false,
                // Either bound alone keeps all volumes within one share, so the lower one keeps
                // them within two. Small volumes then do not wait for a large one.
                (Trigger::Interval, Trigger::Interval) => {
                    last.ended_at + total.min(times(last.cooldown, count)).min(COOLDOWN_MAX) <= now
                }
            });
            if is_due {
                entry.last = Some(measure(&entry.volume, entry.changed_at));
                entry.trigger = Trigger::Interval;
            }
        }
        let usage = self.0.iter().filter_map(|(key, entry)| {
            let limit_bytes = size_bytes(&entry.volume);
            Some((key.clone(), VolumeUsage { limit_bytes, ..entry.last?.usage? }))
        });
        Usage::new(usage.collect())
    }
}
