//! The states of a volume's copy. `restore/copy_state.rs` derives them.

pub use super::ownership::holds::Doubt;

/// What a copy is to its volume. Of several states that apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// Restored masters cannot tell whether it is current.
    InDoubt(Doubt),
    /// It is in the trash or on its way there, or an ended job has left it.
    Trashed,
    /// A job has yet to switch to it.
    Filling,
    /// A recovery has replaced it. It may be newer than the backup, so an operator must choose.
    Superseded,
    /// It would be current, but its agent cannot use its directory.
    Lost,
    /// Tasks may start on it.
    Current,
}

impl CopyState {
    /// Returns whether the volume's user is meant to do without this copy.
    #[must_use]
    pub const fn is_given_up(self) -> bool {
        match self {
            Self::Trashed | Self::Filling | Self::Superseded => true,
            Self::InDoubt(_) | Self::Lost | Self::Current => false,
        }
    }

    /// Returns why no task may start on the copy, as a predicate of it.
    pub(crate) const fn start_obstacle(self) -> Option<&'static str> {
        match self {
            Self::InDoubt(_) => Some("may be outdated"),
            Self::Trashed => Some("was given up"),
            Self::Filling => Some("is being filled"),
            Self::Superseded => Some("was replaced by a recovery"),
            Self::Lost => Some("is unavailable"),
            Self::Current => None,
        }
    }
}
