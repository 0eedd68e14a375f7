//! Changes to the records of teams, and the refusals that follow from those records.

use std::fmt;

use agent_protocol::team::{Misplaced, Team};
use resources::resource::value::Scalar;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A change to the record of one role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamUpdate {
    pub role: Role,
    /// The new record, or `None` to remove it.
    pub team: Option<Team>,
    /// Whether to proceed although a service could then not restart or be backed up.
    pub force: bool,
}

impl fmt::Display for TeamUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.team {
            Some(team) => write!(f, "set-team {} {team}", self.role),
            None => write!(f, "delete-team {}", self.role),
        }
    }
}

/// A cluster-wide limit of which a team has a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum SharedLimit {
    #[error("secrets")]
    Secrets,
    #[error("services")]
    Services,
    #[error("instances")]
    Instances,
    #[error("running backup jobs")]
    Backups,
}

/// The reason that a team's record refuses a command. The text follows the role's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum TeamRefusal {
    #[error("has no record")]
    Unknown,
    #[error("would exceed the limit of {0} teams")]
    TooMany(usize),
    #[error("cannot have the user '{0}', which belongs to team '{1}'")]
    UserTaken(String, Role),
    #[error("cannot have that backup directory, which overlaps the one of team '{0}'")]
    DirectoryTaken(Role),
    #[error("cannot have these users, because service '{0}' could no longer start as '{1}'")]
    StopsService(String, String),
    #[error("cannot have that backup directory, because the backups of service '{0}' would fail")]
    StopsBackups(String),
    #[error("may not store backups in {0}: {1}")]
    Misplaced(String, Misplaced),
    #[error("would exceed its limit of {1} {0}")]
    Share(SharedLimit, usize),
    #[error("would consume {0}:{1}, above its quota limit of {2}")]
    QuotaLimit(String, Scalar, Scalar),
    #[error("can reserve only {0}:{1}; the rest is guaranteed to other roles")]
    Guaranteed(String, Scalar),
}

impl TeamRefusal {
    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown | Self::TooMany(_) => "See `holdfast team list`",
            Self::UserTaken(..) | Self::DirectoryTaken(_) => "Give each team its own",
            Self::StopsService(..) => {
                "First change the service's user, while its team has both the old and the new one"
            }
            Self::StopsBackups(_) => {
                "First change its `backup.to`, if needed after `holdfast team set --backup-dir ''`"
            }
            Self::Misplaced(..) => {
                "Change `backup.to` or the service's name; see `holdfast team list`"
            }
            Self::Share(..) => {
                "Use fewer, or ask an administrator for `holdfast team set --share PERCENT`"
            }
            Self::QuotaLimit(..) | Self::Guaranteed(..) => {
                "Reserve less, or ask an administrator for `holdfast quota set`"
            }
        }
    }
}
