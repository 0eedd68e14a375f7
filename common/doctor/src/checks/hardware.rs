//! Reports machines that have less CPU, memory or disk than is reserved or in use.

use schema::Remedy;

use super::short;
use crate::finding::{Finding, Kind, Severity, Subject};

pub(super) fn shortfall(remedy: &Remedy) -> Finding {
    let (id, detail) = (short(&remedy.subject), &remedy.detail);
    let message = format!("agent {id} has less than is reserved or in use: {detail}");
    let subject = Subject::Agent(remedy.subject.clone());
    Finding::new(Severity::Warning, Kind::AgentShortfall, subject, message, remedy.steps.clone())
}
