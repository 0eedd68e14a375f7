//! Describes why an agent does not serve, for the key `absence` of agents and volumes.

use master_leader::leader::types::absence;
use master_leader::leader::types::view::View;
use master_leader::state::Agent;
use resources::types::time::Timestamp;
use schema::{Absence, AbsenceCause, AbsenceKind, build};

/// Returns why an agent does not serve, or `None` if it does.
pub fn render(view: &View, agent: &Agent) -> Option<Absence> {
    let found = view.absence(agent)?;
    Some(build!(Absence {
        agent_id: agent.id.to_string(),
        hostname: agent.info.hostname.clone(),
        kind: match found.kind {
            absence::AbsenceKind::Planned => AbsenceKind::Planned,
            absence::AbsenceKind::Brief => AbsenceKind::Brief,
            absence::AbsenceKind::Lost => AbsenceKind::Lost,
        },
        cause: match found.cause {
            absence::AbsenceCause::Maintenance => AbsenceCause::Maintenance,
            absence::AbsenceCause::Drain => AbsenceCause::Drain,
            absence::AbsenceCause::Shutdown => AbsenceCause::Shutdown,
            absence::AbsenceCause::Disconnected => AbsenceCause::Disconnected,
        },
        connected: found.is_connected,
        since: found.since.since(Timestamp::default()).as_secs_f64(),
        lost_in: found.lost_in.map(|it| it.as_secs_f64()),
    }))
}
