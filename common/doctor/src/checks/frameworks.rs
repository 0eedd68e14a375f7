//! Reports the frameworks that are down, repeat a refused call, or hold offers for long.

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
        _ if fault.outage.is_some() => Kind::FrameworkDown,
        _ => Kind::Unchecked,
    };
    let (subject, message) = if id.is_empty() {
        (Subject::Masters, format!("scheduler '{name}': {detail}"))
    } else {
        (Subject::Framework(id.clone()), format!("framework {} '{name}': {detail}", short(id)))
    };
    Finding::new(Severity::Warning, kind, subject, message, steps.clone())
}
