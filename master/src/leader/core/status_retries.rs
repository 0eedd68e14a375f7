//! Retry timers for terminal operation statuses that a framework has not acknowledged. The statuses
//! themselves are in the replicated state; the delay doubles from 10 seconds up to 10 minutes.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::{FrameworkId, OperationId};
use resources::types::time::Timestamp;

/// Delay before the first retry.
const FIRST: Duration = Duration::from_secs(10);
/// Maximum delay between retries.
const LONGEST: Duration = Duration::from_secs(600);

/// Retry timers of connected frameworks.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    waits: BTreeMap<FrameworkId, BTreeMap<OperationId, Wait>>,
    due: BTreeSet<(Timestamp, FrameworkId, OperationId)>,
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    until: Timestamp,
    lasts: Duration,
}

impl Repeats {
    /// Records that a status was sent and schedules its next retry.
    pub(crate) fn said(
        &mut self,
        framework_id: &FrameworkId,
        own_id: &OperationId,
        now: Timestamp,
    ) {
        let own = self.waits.entry(framework_id.clone()).or_default();
        let before = own.get(own_id).copied();
        let lasts = before.map_or(FIRST, |wait| (wait.lasts * 2).min(LONGEST));
        let wait = Wait { until: now + lasts, lasts };
        own.insert(own_id.clone(), wait);
        if let Some(before) = before {
            self.due.remove(&(before.until, framework_id.clone(), own_id.clone()));
        }
        self.due.insert((wait.until, framework_id.clone(), own_id.clone()));
    }
    /// Returns the statuses that are due for a retry.
    pub(super) fn due(&self, now: Timestamp) -> Vec<(FrameworkId, OperationId)> {
        let due = self.due.iter().take_while(|(until, ..)| *until <= now);
        due.map(|(_, framework_id, own_id)| (framework_id.clone(), own_id.clone())).collect()
    }
    /// Removes a queued retry from the due set but keeps its delay for the next backoff step.
    pub(super) fn taken(&mut self, framework_id: &FrameworkId, own_id: &OperationId) {
        let own = self.waits.get(framework_id).and_then(|own| own.get(own_id));
        if let Some(wait) = own {
            self.due.remove(&(wait.until, framework_id.clone(), own_id.clone()));
        }
    }
    /// Cancels the retries of one status.
    pub(super) fn over(&mut self, framework_id: &FrameworkId, own_id: &OperationId) {
        let Some(own) = self.waits.get_mut(framework_id) else { return };
        if let Some(wait) = own.remove(own_id) {
            self.due.remove(&(wait.until, framework_id.clone(), own_id.clone()));
        }
        if own.is_empty() {
            self.waits.remove(framework_id);
        }
    }
    /// Drops a framework's timers when it disconnects or resubscribes, which resets the backoff.
    pub(super) fn forget(&mut self, framework_id: &FrameworkId) {
        for (own_id, wait) in self.waits.remove(framework_id).unwrap_or_default() {
            self.due.remove(&(wait.until, framework_id.clone(), own_id));
        }
    }
}
