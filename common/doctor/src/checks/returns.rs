//! Reports the machines that were marked gone and could bring their volumes back.

use schema::Remedy;

use super::short;
use crate::finding::{Finding, Kind, Severity, Subject};

pub(super) fn finding(it: &Remedy) -> Finding {
    let message = format!("the gone agent {} has started on {}", short(&it.subject), it.detail);
    let subject = Subject::Agent(it.subject.clone());
    Finding::new(Severity::Warning, Kind::AgentReturned, subject, message, it.steps.clone())
}
