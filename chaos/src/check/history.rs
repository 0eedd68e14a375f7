//! Records a drill's calls and outcomes, and derives which objects must exist.

use std::collections::BTreeMap;

use crate::client::Outcome;

/// An object that a drill creates and removes. Each has a unique name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// A reservation of [`MARK`] under its own label.
    Mark {
        /// The label.
        label: String,
    },
    /// Reserved disk of [`POOL_MILLI`] under its own label; volumes are cut from it.
    Pool {
        /// The label.
        label: String,
    },
    /// A volume cut from a pool.
    Volume {
        /// Label of the pool.
        pool: String,
        /// `persistence.id`.
        id: String,
        /// Size in thousandths of a MB.
        milli: i64,
    },
}

/// The resources of a mark, in thousandths. There are two, so that a partial write is detected.
pub const MARK: [(&str, i64); 2] = [("disk", 1), ("mem", 1)];

/// Size of a pool in thousandths of a MB.
pub const POOL_MILLI: i64 = 16_000;

/// The expected state of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expectation {
    /// The object must not exist.
    Absent,
    /// The object must exist completely, exactly once.
    Present,
    /// Either of the above, because a call on it has an unknown outcome.
    Either,
}

/// Whether a call creates or removes its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// RESERVE or CREATE.
    Create,
    /// DESTROY or UNRESERVE.
    Remove,
}

/// An object and the index of its agent.
pub type Subject = (usize, Object);

/// The expectations from all calls so far.
#[derive(Debug, Clone, Default)]
pub struct History {
    expectations: BTreeMap<Subject, Expectation>,
    /// Calls answered with 202.
    pub acknowledged: usize,
    /// Calls whose outcome is unknown.
    pub unknown: usize,
    /// Unexpected rejections, with their responses.
    pub refused: Vec<String>,
}

impl History {
    /// Records a completed call.
    pub fn record(&mut self, subject: &Subject, change: Change, outcome: &Outcome) {
        let expectation = match (outcome, change) {
            (Outcome::Accepted, Change::Create) => {
                self.acknowledged += 1;
                Expectation::Present
            }
            (Outcome::Accepted, Change::Remove) => {
                self.acknowledged += 1;
                Expectation::Absent
            }
            (Outcome::Unknown { reason }, _) => {
                tracing::debug!("outcome of {change:?} {:?} is unknown: {reason}", subject.1);
                self.unknown += 1;
                Expectation::Either
            }
            (Outcome::Refused { status, text }, _) => {
                self.refused.push(format!("{change:?} {:?}: {status} {text}", subject.1));
                return;
            }
            (Outcome::NotExecuted { .. }, _) => return,
        };
        self.expectations.insert(subject.clone(), expectation);
    }

    /// Returns the expected state of `subject`.
    #[must_use]
    pub fn expectation(&self, subject: &Subject) -> Expectation {
        self.expectations.get(subject).copied().unwrap_or(Expectation::Absent)
    }

    /// Iterates over all objects with their expected states.
    pub fn iter(&self) -> impl Iterator<Item = (&Subject, Expectation)> {
        self.expectations.iter().map(|(subject, expectation)| (subject, *expectation))
    }

    /// Resolves unknown outcomes to the observed states.
    pub fn resolve_unknown(&mut self, settled: Vec<(Subject, Expectation)>) {
        self.expectations.extend(settled);
    }

    /// Returns the number of objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.expectations.len()
    }

    /// Returns whether no call was recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.expectations.is_empty()
    }
}
