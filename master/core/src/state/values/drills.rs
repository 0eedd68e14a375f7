//! The commands of live drills, and the reasons to refuse them.

use std::fmt;
use std::time::Duration;

use resources::types::id::{Principal, Term};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// One step of a live drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillCommand {
    /// The number that the drill has chosen for itself.
    pub id: u32,
    /// The step.
    pub step: DrillStep,
}

/// A step of a live drill. The log only admits and records a fault; the leader injects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillStep {
    /// Take the lease.
    Start,
    /// Restart the lease.
    Renew,
    /// The leader of this term transfers leadership.
    Transfer(Term),
    /// The leader of this term isolates itself for this time.
    Isolate(Term, Duration),
    /// Give up the lease and purge the canaries.
    End,
    /// Like `End`, if the lease has run out.
    Expire,
}

impl fmt::Display for DrillCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "drill {} ", self.id)?;
        match self.step {
            DrillStep::Start => f.write_str("start"),
            DrillStep::Renew => f.write_str("renew"),
            DrillStep::Transfer(term) => write!(f, "transfer term={term}"),
            DrillStep::Isolate(term, time) => write!(f, "isolate term={term} for={time:?}"),
            DrillStep::End => f.write_str("end"),
            DrillStep::Expire => f.write_str("expire"),
        }
    }
}

/// The reason why a drill may not start or go on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum DrillRefusal {
    #[error(
        "another drill is already running (drill {id}{})",
        .principal.as_ref().map(|it| format!(" of '{it}'")).unwrap_or_default()
    )]
    Running { id: u32, principal: Option<Principal> },
    #[error("drill {0} is not running: it has ended, or its lease has expired")]
    NotRunning(u32),
    #[error("term {0} is not the leader's term")]
    OtherTerm(Term),
    #[error("the cluster cannot spare a master: a membership change is running")]
    MembersChange,
    #[error("the cluster is degraded: the restore of the masters is not finished")]
    RestoreOpen,
    /// Only the leader can know this, so the sentence is never replicated.
    #[error("the cluster cannot spare a master: {0}")]
    Degraded(String),
}

impl DrillRefusal {
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Running { .. } => "Wait until it has ended",
            Self::NotRunning(_) => "Start a new drill",
            Self::OtherTerm(_) => "Read the drill's status for the current term",
            Self::MembersChange | Self::RestoreOpen | Self::Degraded(_) => {
                "A drill needs a healthy cluster; see `holdfast doctor`"
            }
        }
    }
}
