//! The reason that an agent does not serve.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of an agent that does not serve.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Absence {
    /// The agent.
    pub agent_id: String,
    /// Its host name.
    pub hostname: String,
    /// Whether it is expected back.
    pub kind: AbsenceKind,
    /// The reason that it does not serve.
    pub cause: AbsenceCause,
    /// Whether it answers the leader, as a drained agent may.
    pub connected: bool,
    /// The Unix time of the start of its drain, or else of the last contact.
    pub since: f64,
    /// Seconds after which a brief absence becomes a loss, at the earliest.
    pub lost_in: Option<f64>,
}

string_enum! {
    /// Whether an agent is expected back. No step gives up its data unless it is lost.
    AbsenceKind {
        /// An operator has taken it out of service.
        Planned = "planned",
        /// It is within its timeout.
        Brief = "brief",
        /// It has outlasted its timeout.
        Lost = "lost",
    } else Brief
}

string_enum! {
    /// The reason that an agent does not serve.
    AbsenceCause {
        /// Its machine is down for maintenance.
        Maintenance = "maintenance",
        /// It is draining or drained.
        Drain = "drain",
        /// It has unregistered, or its maintenance has ended.
        Shutdown = "shutdown",
        /// It has no session, or does not answer.
        Disconnected = "disconnected",
    } else Disconnected
}

impl Absence {
    /// Returns a phrase such as "lost for 3 h", as of the Unix time `now`.
    #[must_use]
    pub fn describe(&self, now: f64) -> String {
        let state = match (self.cause, self.kind) {
            (AbsenceCause::Maintenance, _) => "in maintenance",
            (AbsenceCause::Drain, _) => "in a drain",
            (AbsenceCause::Shutdown, AbsenceKind::Lost) => "shut down",
            (_, AbsenceKind::Lost) => "lost",
            (_, AbsenceKind::Brief | AbsenceKind::Planned) => "briefly away",
        };
        format!("{state} for {}", rounded_duration(now - self.since))
    }
}

/// Writes a number of seconds in one unit, such as "5 min".
#[must_use]
pub fn rounded_duration(seconds: f64) -> String {
    match Duration::try_from_secs_f64(seconds).unwrap_or_default().as_secs() {
        it @ ..120 => format!("{it} s"),
        it @ 120..7_200 => format!("{} min", it / 60),
        it @ 7_200..172_800 => format!("{} h", it / 3_600),
        it => format!("{} days", it / 86_400),
    }
}
