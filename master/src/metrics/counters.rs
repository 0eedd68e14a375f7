//! Counters that the API increments: responses by class, errors by reason, and operations.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use http::StatusCode;
use parking_lot::Mutex;
use resources::operation::Operation;

use super::Sample;
use super::inputs::{OPERATIONS, kind};

/// HTTP status classes.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// Error reasons by HTTP status. The last entry covers all other statuses from 400 up.
const ERROR_REASONS: [(&str, u16); 11] = [
    ("bad_request", 400),
    ("unauthenticated", 401),
    ("forbidden", 403),
    ("not_found", 404),
    ("conflict", 409),
    ("precondition_failed", 412),
    ("key_reused", 422),
    ("too_many_keys", 429),
    ("unavailable", 503),
    ("outcome_unknown", 504),
    ("other", 0),
];

/// Counters since the process started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    responses: [AtomicU64; CLASSES.len()],
    errors: [AtomicU64; ERROR_REASONS.len()],
    accepted: [AtomicU64; OPERATIONS.len()],
    /// Frameworks' invalid or unauthorized operations, by Mesos name. The log omits their type.
    pub(super) invalid: Mutex<BTreeMap<&'static str, u64>>,
}

impl Counters {
    /// Counts a response.
    pub(crate) fn count(&self, status: StatusCode) {
        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        if let Some(counter) = self.responses.get(class) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if status.as_u16() >= 400 {
            let reason = ERROR_REASONS.iter().position(|(_, code)| *code == status.as_u16());
            let reason = reason.unwrap_or(ERROR_REASONS.len() - 1);
            self.errors[reason].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts an operation that was answered with 202. An idempotent retry counts again.
    pub(crate) fn accepted(&self, operation: &Operation) {
        let kind = kind(operation);
        if let Some(index) = OPERATIONS.iter().position(|known| Some(*known) == kind) {
            self.accepted[index].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn invalid_operation(&self, name: &'static str) {
        *self.invalid.lock().entry(name).or_default() += 1;
    }

    /// Returns the current values.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let count = |family, help, (name, label), counter: &AtomicU64| {
            Sample::counter(family, help, counter.load(Ordering::Relaxed)).label(name, label)
        };
        let responses = CLASSES.into_iter().zip(&self.responses).map(|(class, counter)| {
            count(
                "master_http_responses_total",
                "HTTP responses by class.",
                ("class", class),
                counter,
            )
        });
        let errors = ERROR_REASONS.into_iter().zip(&self.errors).map(|((reason, _), counter)| {
            count(
                "master_http_refusals_total",
                "HTTP errors by reason.",
                ("reason", reason),
                counter,
            )
        });
        let accepted = OPERATIONS.into_iter().zip(&self.accepted).map(|(kind, counter)| {
            let help = "Operations answered with 202.";
            count("master_operations_accepted_total", help, ("operation", kind), counter)
        });
        responses.chain(errors).chain(accepted).chain(edge::capacity::samples()).collect()
    }
}
