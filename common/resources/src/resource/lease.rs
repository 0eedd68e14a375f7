//! A reservation's time to live. It is a label, so that every way to reserve can ask for it, it is
//! there in the same step as the reservation, and what has one never merges with what has none.
//! Must not know when it runs out. Next: `parse.rs`.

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

/// Why labels name no time to live.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidTtl {
    /// No duration, or too short a one.
    #[error("label {TTL_LABEL} is '{}', and no duration of {TTL_MIN:?} or more", truncate::text(.0))]
    Value(String),
    /// More than one.
    #[error("label {TTL_LABEL} is given twice")]
    Twice,
}

/// The time to live of the top of a stack; none when it lives for ever.
///
/// # Errors
/// When the label is there and says nothing that can be kept to.
pub fn ttl(stack: &[Reservation]) -> Result<Option<Duration>, InvalidTtl> {
    let labels = stack.last().into_iter().flat_map(|top| top.labels.as_slice());
    let mut labels = labels.filter(|label| label.key == TTL_LABEL);
    let Some(label) = labels.next() else { return Ok(None) };
    if labels.next().is_some() {
        return Err(InvalidTtl::Twice);
    }
    let text = label.value.as_deref().unwrap_or_default();
    match parse::duration(text) {
        Ok(ttl) if ttl >= TTL_MIN => Ok(Some(ttl)),
        Ok(_) | Err(_) => Err(InvalidTtl::Value(text.to_owned())),
    }
}

/// Whether an operation reserves something for a limited time.
///
/// # Errors
/// As [`ttl`], for the first resource that is wrong.
pub fn is_asked_by(operation: &Operation) -> Result<bool, InvalidTtl> {
    let Operation::Reserve { resources, .. } = operation else { return Ok(false) };
    // A move lays several reservations at once.
    let stacks = resources.iter().map(|resource| &resource.reservations);
    let mut stacks = stacks.flat_map(|stack| (1..=stack.len()).map(|depth| &stack[..depth]));
    stacks.try_fold(false, |is_so, stack| Ok(ttl(stack)?.is_some() || is_so))
}
