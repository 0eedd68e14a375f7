//! Records a run of drills: responses per second, outages, faults, leaders, and the results of
//! invariant checks. The invariants are listed in `invariant.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::outcome::Outcome;

pub mod invariant;

use self::invariant::Invariant;

/// Shortest time without an accepted call that counts as an outage.
const GAP_MIN: Duration = Duration::from_millis(100);

/// Maximum number of violation messages kept per invariant.
const MESSAGES_MAX: usize = 20;

/// A shared handle to a run's recording.
#[derive(Debug, Clone)]
pub struct Record(Arc<Mutex<Recording>>);

/// The recorded data. Times are relative to the start of the run.
#[derive(Debug, Clone)]
pub struct Recording {
    /// Start of the run.
    pub started_at: Instant,
    /// Response counts for each second.
    pub seconds: Vec<Counts>,
    /// Outages: periods under load without an accepted call.
    pub gaps: Vec<Span>,
    /// The injected faults.
    pub faults: Vec<Fault>,
    /// The observed leaderships.
    pub leaderships: Vec<Leadership>,
    /// Check results by invariant.
    pub checks: BTreeMap<Invariant, Checks>,
    /// Whether the run was cancelled.
    pub is_cancelled: bool,
    /// Time of the last accepted call; `None` without load.
    accepted_at: Option<Duration>,
    /// Number of leading `leaderships` from before the masters' directories were replaced.
    obsolete_leaderships: usize,
}

/// A time interval within a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Start, relative to the start of the run.
    pub from: Duration,
    /// End, relative to the start of the run.
    pub until: Duration,
}

impl Span {
    /// Returns the interval's duration.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }
}

/// Response counts of one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls that were accepted.
    pub accepted: u32,
    /// Calls that were refused.
    pub refused: u32,
    /// Calls with unknown outcome.
    pub unknown: u32,
    /// Successful reads.
    pub read: u32,
}

/// An injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Name of the affected process, or `clients`.
    pub target: String,
    /// Short name of the fault, such as `killed`.
    pub kind: String,
    /// The fault's interval; its end is valid once the fault is healed.
    pub span: Span,
    /// Whether the fault is still active.
    pub is_active: bool,
}

/// One master's leadership in one term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// The master's id.
    pub master: u64,
    /// The term.
    pub term: u64,
    /// From the first observation to the last.
    pub span: Span,
}

/// The check results of one invariant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    /// Number of checks.
    pub count: u64,
    /// Number of failed checks.
    pub violated: u64,
    /// Messages of the first failures.
    pub messages: Vec<String>,
}

impl Default for Record {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Recording {
            started_at: Instant::now(),
            seconds: Vec::new(),
            gaps: Vec::new(),
            faults: Vec::new(),
            leaderships: Vec::new(),
            checks: BTreeMap::new(),
            is_cancelled: false,
            accepted_at: None,
            obsolete_leaderships: 0,
        })))
    }
}

impl Record {
    /// Returns a copy of the data recorded so far.
    #[must_use]
    pub fn snapshot(&self) -> Recording {
        self.0.lock().clone()
    }

    /// Returns the time since the start of the run.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.0.lock().started_at.elapsed()
    }

    /// Cancels the run: drills stop injecting faults, run their checks and clean up.
    pub fn cancel(&self) {
        self.0.lock().is_cancelled = true;
    }

    /// Returns whether the run has not been cancelled.
    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.0.lock().is_cancelled
    }

    /// Yields the round numbers from 1 to `count`, stopping if the run is cancelled.
    pub fn rounds(&self, count: usize) -> impl Iterator<Item = usize> + use<> {
        let record = self.clone();
        (1..=count).take_while(move |_| record.is_running())
    }

    /// Records the outcome of a mutating call.
    pub fn record_outcome(&self, outcome: &Outcome) {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        match outcome {
            Outcome::Accepted => {
                recording.second(now).accepted += 1;
                recording.accepted(now);
            }
            Outcome::Refused { .. } => recording.second(now).refused += 1,
            Outcome::Unknown { .. } => recording.second(now).unknown += 1,
            Outcome::NotExecuted { .. } => {}
        }
    }

    /// Records a successful read.
    pub fn read(&self) {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        recording.second(now).read += 1;
    }

    /// Marks the start of continuous load; from now on, time without an accepted call is an outage.
    pub fn load_started(&self) {
        let mut recording = self.0.lock();
        recording.accepted_at = Some(recording.started_at.elapsed());
    }

    /// Marks the end of the load.
    pub fn load_ended(&self) {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        recording.accepted(now);
        recording.accepted_at = None;
    }

    /// Records the start of a fault.
    pub fn fault_started(&self, target: &str, kind: &str) {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        let (target, kind) = (target.to_owned(), kind.to_owned());
        let span = Span { from: now, until: now };
        recording.faults.push(Fault { target, kind, span, is_active: true });
    }

    /// Records the end of the matching fault.
    pub fn fault_ended(&self, target: &str, kind: &str) {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        let is_match =
            |fault: &&mut Fault| fault.is_active && fault.target == target && fault.kind == kind;
        if let Some(fault) = recording.faults.iter_mut().rfind(is_match) {
            fault.span.until = now;
            fault.is_active = false;
        }
    }

    /// Records that the masters' directories were replaced, so that terms may repeat.
    pub fn reset_history(&self) {
        let mut recording = self.0.lock();
        recording.obsolete_leaderships = recording.leaderships.len();
    }

    /// Records that `master` leads `term`. Returns any other master seen leading the same term.
    pub fn observe_leader(&self, master: u64, term: u64) -> Option<u64> {
        let mut recording = self.0.lock();
        let now = recording.started_at.elapsed();
        let first = recording.obsolete_leaderships;
        if let Some(leadership) =
            recording.leaderships[first..].iter_mut().rfind(|leadership| leadership.term == term)
        {
            leadership.span.until = now;
            return (leadership.master != master).then_some(leadership.master);
        }
        recording.leaderships.push(Leadership {
            master,
            term,
            span: Span { from: now, until: now },
        });
        None
    }

    /// Records `count` checks of an invariant, of which `violations` failed.
    pub fn record_checks(&self, invariant: Invariant, count: usize, violations: &[String]) {
        let mut recording = self.0.lock();
        let checks = recording.checks.entry(invariant).or_default();
        checks.count += count as u64;
        checks.violated += violations.len() as u64;
        let capacity = MESSAGES_MAX.saturating_sub(checks.messages.len());
        checks.messages.extend(violations.iter().take(capacity).cloned());
    }
}

impl Recording {
    fn second(&mut self, now: Duration) -> &mut Counts {
        let index = usize::try_from(now.as_secs()).unwrap_or(usize::MAX - 1);
        if self.seconds.len() <= index {
            self.seconds.resize(index + 1, Counts::default());
        }
        &mut self.seconds[index]
    }

    fn accepted(&mut self, now: Duration) {
        if let Some(before) = self.accepted_at {
            let gap = Span { from: before, until: now };
            if gap.length() >= GAP_MIN {
                self.gaps.push(gap);
            }
            self.accepted_at = Some(now);
        }
    }

    /// Returns the response counts of the whole run.
    #[must_use]
    pub fn totals(&self) -> Counts {
        self.seconds.iter().fold(Counts::default(), |sum, second| Counts {
            accepted: sum.accepted + second.accepted,
            refused: sum.refused + second.refused,
            unknown: sum.unknown + second.unknown,
            read: sum.read + second.read,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_matched_and_duplicate_leaders_detected() {
        let record = Record::default();
        record.fault_started("master 1", "killed");
        record.fault_started("master 2", "killed");
        record.fault_ended("master 1", "killed");
        record.fault_ended("master 1", "stopped");
        assert_eq!(record.observe_leader(1, 5), None);
        assert_eq!(record.observe_leader(1, 5), None);
        assert_eq!(record.observe_leader(2, 5), Some(1));
        assert_eq!(record.observe_leader(2, 6), None);
        let recording = record.snapshot();
        let open: Vec<bool> = recording.faults.iter().map(|fault| fault.is_active).collect();
        assert_eq!(open, [false, true]);
        assert_eq!(recording.leaderships.len(), 2);
    }

    #[test]
    fn answers_and_violations_are_counted() {
        let record = Record::default();
        record.record_outcome(&Outcome::Accepted);
        record.record_outcome(&Outcome::NotExecuted { leader: None });
        record.read();
        let totals = record.snapshot().totals();
        assert_eq!((totals.accepted, totals.read, totals.unknown), (1, 1, 0));
        record.record_checks(Invariant::MastersAgree, 3, &["no".to_owned()]);
        record.record_checks(Invariant::MastersAgree, 1, &[]);
        let checks = &record.snapshot().checks[&Invariant::MastersAgree];
        assert_eq!((checks.count, checks.violated, checks.messages.len()), (4, 1, 1));
    }
}
