//! Converts individual fields of scheduler calls. The master assembles the calls.

use std::collections::BTreeSet;
use std::time::Duration;

use resources::types::id::{AgentId, ExecutorId, FrameworkId, OfferId, OperationId, TaskId};
use resources::types::role::Role;

use crate::convert::InvalidWire;
use crate::mesos::v1;
use crate::mesos::v1::scheduler::Call;

/// Default duration of a decline filter.
const REFUSE_DEFAULT: Duration = Duration::from_secs(5);
/// Maximum duration of a decline filter.
const REFUSE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Returns the duration of a decline filter. A missing, negative or NaN value gives the default.
#[must_use]
pub fn refuse_duration(filters: Option<&v1::Filters>) -> Duration {
    let Some(seconds) = filters.and_then(|filters| filters.refuse_seconds) else {
        return REFUSE_DEFAULT;
    };
    if seconds.is_nan() || seconds < 0.0 {
        return REFUSE_DEFAULT;
    }
    Duration::try_from_secs_f64(seconds).map_or(REFUSE_MAX, |refuse| refuse.min(REFUSE_MAX))
}

/// Returns the grace period of a kill policy. A negative value becomes zero.
#[must_use]
pub fn grace(policy: Option<&v1::KillPolicy>) -> Option<Duration> {
    let grace = policy?.grace_period.as_ref()?;
    Some(Duration::from_nanos(u64::try_from(grace.nanoseconds).unwrap_or_default()))
}

/// Parses the roles of REVIVE or SUPPRESS. Returns `None` if one is invalid; the call is then
/// ignored.
#[must_use]
pub fn roles(texts: &[String]) -> Option<BTreeSet<Role>> {
    texts.iter().map(|text| Role::parse(text.as_str()).ok()).collect()
}

/// Parses offer ids. A malformed id becomes a placeholder that matches no offer.
#[must_use]
pub fn offer_ids(wire: &[v1::OfferId]) -> Vec<OfferId> {
    let placeholder = || OfferId::parse("no offer").expect("the constant is a valid id");
    wire.iter()
        .map(|id| OfferId::parse(id.value.as_str()).unwrap_or_else(|_| placeholder()))
        .collect()
}

/// Returns the call's framework id, or `None` if it is missing or malformed.
#[must_use]
pub fn framework_id(call: &Call) -> Option<FrameworkId> {
    FrameworkId::parse(call.framework_id.as_ref()?.value.as_str()).ok()
}

/// Parses an agent id.
///
/// # Errors
/// Fails if it is malformed.
pub fn agent_id(wire: &v1::AgentId) -> Result<AgentId, InvalidWire> {
    AgentId::parse(wire.value.as_str()).map_err(InvalidWire::AgentId)
}

/// Parses an optional agent id.
///
/// # Errors
/// As [`agent_id`].
pub fn optional_agent_id(wire: Option<&v1::AgentId>) -> Result<Option<AgentId>, InvalidWire> {
    wire.map(agent_id).transpose()
}

/// Parses a task id.
///
/// # Errors
/// Fails if it is malformed.
pub fn task_id(wire: &v1::TaskId) -> Result<TaskId, InvalidWire> {
    let id = TaskId::parse(wire.value.as_str());
    id.map_err(|source| InvalidWire::Id { field: "task_id", source })
}

/// Parses an executor id.
///
/// # Errors
/// Fails if it is malformed.
pub fn executor_id(wire: &v1::ExecutorId) -> Result<ExecutorId, InvalidWire> {
    let id = ExecutorId::parse(wire.value.as_str());
    id.map_err(|source| InvalidWire::Id { field: "executor_id", source })
}

/// Parses a framework's operation id.
///
/// # Errors
/// Fails if it is malformed.
pub fn operation_id(wire: &v1::OperationId) -> Result<OperationId, InvalidWire> {
    let id = OperationId::parse(wire.value.as_str());
    id.map_err(|source| InvalidWire::Id { field: "operation_id", source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decline_filter_durations() {
        #[track_caller]
        fn check(seconds: Option<f64>, expected: Duration) {
            let filters = v1::Filters { refuse_seconds: seconds };
            assert_eq!(refuse_duration(Some(&filters)), expected);
        }
        assert_eq!(refuse_duration(None), REFUSE_DEFAULT);
        check(None, REFUSE_DEFAULT);
        check(Some(0.0), Duration::ZERO);
        check(Some(0.25), Duration::from_millis(250));
        for bad in [-1.0, f64::NAN, f64::NEG_INFINITY] {
            check(Some(bad), REFUSE_DEFAULT);
        }
        for long in [4e7, 1e300, f64::INFINITY] {
            check(Some(long), REFUSE_MAX);
        }
    }

    #[test]
    fn malformed_fields() {
        let wire = |value: &str| v1::OfferId { value: value.to_owned() };
        let ids = offer_ids(&[wire("a/b"), wire("o1")]);
        assert_eq!(ids[1].as_str(), "o1");
        assert_ne!(ids[0], ids[1]);
        assert_eq!(roles(&["a".to_owned(), "/".to_owned()]), None);
        assert_eq!(roles(&[]), Some(BTreeSet::new()));
        let negative = v1::KillPolicy { grace_period: Some(v1::DurationInfo { nanoseconds: -5 }) };
        assert_eq!(grace(Some(&negative)), Some(Duration::ZERO));
        assert_eq!(grace(None), None);
    }
}
