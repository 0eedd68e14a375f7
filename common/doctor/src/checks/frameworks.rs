//! Reports the frameworks that repeat a refused operation, or hold offers for long.

use schema::{FrameworkFault, FrameworkFaultKind};

use super::short;
use crate::finding::{Finding, Kind, Severity, Subject};

/// Rates a fault that the leader has found.
#[must_use]
pub fn finding(fault: &FrameworkFault) -> Finding {
    let FrameworkFault { framework_id: id, name, detail, steps, .. } = fault;
    let kind = match fault.kind {
        FrameworkFaultKind::Refused => Kind::OperationRefused,
        FrameworkFaultKind::OffersHeld => Kind::OffersHeld,
        FrameworkFaultKind::ReservationSplit => Kind::ReservationSplit,
        _ => Kind::Unchecked,
    };
    let message = format!("framework {} '{name}': {detail}", short(id));
    Finding::new(Severity::Warning, kind, Subject::Framework(id.clone()), message, steps.clone())
}
