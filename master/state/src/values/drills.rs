//! The commands of live drills, the reasons to refuse them, and the causes of elections.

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

/// A change to the history of drills.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillLogCommand {
    /// Record a runner's result.
    Report {
        id: u32,
        /// `Passed`, `Failed` or `Skipped`.
        outcome: DrillOutcome,
        /// The longest pause of writes.
        failover: Option<Duration>,
    },
    /// Expect a pass at this interval, or no longer.
    Schedule(Option<Duration>),
}

impl fmt::Display for DrillLogCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Report { id, outcome, .. } => write!(f, "drill {id} {outcome}"),
            Self::Schedule(Some(interval)) => write!(f, "drill schedule every={interval:?}"),
            Self::Schedule(None) => f.write_str("drill schedule off"),
        }
    }
}

/// The outcome of a drill. The masters set the first three, and its runner reports the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillOutcome {
    /// It holds the lease.
    Running,
    /// It has given up the lease.
    Unreported,
    /// Its lease has run out, which counts as a failure.
    Expired,
    /// It has shown that failover works.
    Passed,
    /// It failed for this reason.
    Failed(String),
    /// It has shown nothing, for this reason.
    Skipped(String),
}

impl fmt::Display for DrillOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Unreported => "unreported",
            Self::Expired => "expired",
            Self::Passed => "passed",
            Self::Failed(_) => "failed",
            Self::Skipped(_) => "skipped",
        })
    }
}

/// The reason why the previous leader's term ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionCause {
    /// The cluster is new, or its masters were restored.
    First,
    /// An operator transferred leadership.
    Transfer,
    /// The leader was shut down.
    Stop,
    /// The leader was removed, replaced or moved.
    Membership,
    /// A live drill injected a fault, or the successor gave the lead back.
    Drill,
    /// Anything else, including a handover by a leader that is unfit or has a bad disk.
    Unplanned,
}

/// The reason why a drill may not start, go on or record a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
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
    #[error("drill {0} already has another result, or its lease has expired")]
    OtherResult(u32),
    #[error("drill {0} cannot have passed: the masters have recorded no election that it caused")]
    NoElection(u32),
}

impl DrillRefusal {
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Running { .. } => "Wait until it has ended",
            Self::NotRunning(_) | Self::OtherResult(_) | Self::NoElection(_) => "Start a new drill",
            Self::OtherTerm(_) => "Read the drill's status for the current term",
            Self::MembersChange | Self::RestoreOpen | Self::Degraded(_) => {
                "A drill needs a healthy cluster; see `holdfast doctor`"
            }
        }
    }
}
