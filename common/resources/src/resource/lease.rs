//! The time to live of a reservation. It is stored as a label, so every API that reserves can set
//! it atomically with the reservation, and leased resources never merge with permanent ones.

use std::time::Duration;

use thiserror::Error;

use crate::format::parse;
use crate::operation::Operation;
use crate::resource::Reservation;
use crate::types::truncate;

/// Key of the label; its value is a duration such as `10mins`.
pub const TTL_LABEL: &str = "holdfast.ttl";
/// Shortest time to live.
pub const TTL_MIN: Duration = Duration::from_secs(1);

/// An invalid TTL label.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidTtl {
    /// The value is not a duration, or is below [`TTL_MIN`].
    #[error(
        "label {TTL_LABEL} is '{}', and no duration of {TTL_MIN:?} or more",
        truncate::text(.0)
    )]
    Value(String),
    /// The label occurs more than once.
    #[error("label {TTL_LABEL} is given twice")]
    Duplicate,
}

/// Returns the TTL of the top reservation, or `None` if it never expires.
///
/// # Errors
/// Fails if the label is repeated, malformed or too short.
pub fn ttl(stack: &[Reservation]) -> Result<Option<Duration>, InvalidTtl> {
    let labels = stack.last().into_iter().flat_map(|top| top.labels.as_slice());
    let mut labels = labels.filter(|label| label.key == TTL_LABEL);
    let Some(label) = labels.next() else { return Ok(None) };
    if labels.next().is_some() {
        return Err(InvalidTtl::Duplicate);
    }
    let text = label.value.as_deref().unwrap_or_default();
    match parse::stored_duration(text) {
        Some(ttl) if ttl >= TTL_MIN => Ok(Some(ttl)),
        Some(_) | None => Err(InvalidTtl::Value(text.to_owned())),
    }
}

/// Returns whether an operation makes a reservation with a TTL.
///
/// # Errors
/// Fails like [`ttl`] on the first invalid resource.
pub fn is_requested_by(operation: &Operation) -> Result<bool, InvalidTtl> {
    let Operation::Reserve { resources, .. } = operation else { return Ok(false) };
    // A move can push several reservations at once.
    let stacks = resources.iter().map(|resource| &resource.reservations);
    let mut stacks = stacks.flat_map(|stack| (1..=stack.len()).map(|depth| &stack[..depth]));
    stacks.try_fold(false, |has_ttl, stack| Ok(ttl(stack)?.is_some() || has_ttl))
}
