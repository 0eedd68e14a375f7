//! Reports the teams that are not confined, and the roles above their quota. Both are notes,
//! because an operator may have chosen them.

use schema::RemedyTopic;

use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> impl Iterator<Item = Finding> {
    let finding = |it: &schema::Remedy| {
        let (role, detail) = (&it.subject, &it.detail);
        let (kind, message) = match it.topic {
            RemedyTopic::UnconfinedTeam => {
                (Kind::TeamUnconfined, format!("team {role} is not confined: {detail}"))
            }
            RemedyTopic::OverQuota => (Kind::QuotaExceeded, format!("role {role} {detail}")),
            _ => return None,
        };
        Some(Finding::new(Severity::Note, kind, Subject::Services, message, it.steps.clone()))
    };
    survey.diagnostics.remedies.iter().flatten().filter_map(finding)
}
