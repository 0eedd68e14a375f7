//! Newtypes for ids. An id is validated when it is parsed and trusted afterwards.

use std::fmt;
use std::hash::Hasher as _;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use twox_hash::XxHash64;

use crate::containers::trie::TrieKey;
use crate::types::shared_str::SharedStr;
use crate::types::truncate;

/// Maximum length of an id: `NAME_MAX` of common file systems.
pub const ID_BYTES_MAX: usize = 255;

/// A malformed id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidId {
    /// The id is the empty string.
    #[error("id is empty")]
    Empty,
    /// The id is longer than [`ID_BYTES_MAX`] bytes.
    #[error("id has {bytes} bytes, more than {ID_BYTES_MAX}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// The id is `.` or `..`.
    #[error("'{0}' is not an id")]
    Dots(String),
    /// The id holds a slash, a backslash or a control character.
    #[error("id '{}' holds the invalid character {character:?}", truncate::text(id))]
    Character {
        /// The rejected id.
        id: String,
        /// The first bad character.
        character: char,
    },
}

fn check(text: &str) -> Result<(), InvalidId> {
    if text.is_empty() {
        return Err(InvalidId::Empty);
    }
    if text.len() > ID_BYTES_MAX {
        return Err(InvalidId::TooLong { bytes: text.len() });
    }
    if text == "." || text == ".." {
        return Err(InvalidId::Dots(text.to_owned()));
    }
    match text.chars().find(|c| c.is_control() || matches!(c, '/' | '\\')) {
        Some(character) => Err(InvalidId::Character { id: text.to_owned(), character }),
        None => Ok(()),
    }
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => { $(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "SharedStr", into = "SharedStr")]
        pub struct $name(SharedStr);

        impl $name {
            /// Parses and validates an id.
            ///
            /// # Errors
            /// Fails if it is empty, too long, `.` or `..`, or contains a slash or control
            /// character.
            pub fn parse(text: impl AsRef<str>) -> Result<Self, InvalidId> {
                check(text.as_ref())?;
                Ok(Self(SharedStr::new(text)))
            }
            /// The text of the id.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl TrieKey for $name {
            type Bytes<'a> = &'a [u8];
            fn bytes(&self) -> &[u8] {
                self.0.as_bytes()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl FromStr for $name {
            type Err = InvalidId;
            fn from_str(text: &str) -> Result<Self, InvalidId> {
                Self::parse(text)
            }
        }
        impl TryFrom<String> for $name {
            type Error = InvalidId;
            fn try_from(text: String) -> Result<Self, InvalidId> {
                Self::parse(text)
            }
        }
        impl TryFrom<SharedStr> for $name {
            type Error = InvalidId;
            fn try_from(text: SharedStr) -> Result<Self, InvalidId> {
                check(&text)?;
                Ok(Self(text))
            }
        }
        impl From<$name> for SharedStr {
            fn from(id: $name) -> Self {
                id.0
            }
        }
        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.0.into()
            }
        }
    )* };
}

ids! {
    /// An agent id: `<cluster id>-S<n>`. Orders and volumes are tied to the [`CheckpointId`].
    AgentId;
    /// A framework id: `<cluster id>-NNNN`.
    FrameworkId;
    /// An offer id: `<cluster id>-O<term>-<n>`.
    OfferId;
    /// An operation id: `<term>-<n>` for operators, otherwise chosen by the framework.
    OperationId;
    /// A task id, chosen by the framework.
    TaskId;
    /// An executor id, chosen by the framework. A command executor uses its task's id.
    ExecutorId;
    /// The id of a scheduler subscription (`Mesos-Stream-Id`).
    StreamId;
    /// `persistence.id` of a volume: unique per reservation role on each agent.
    VolumeId;
    /// The random id of the cluster, committed by its first leader.
    ClusterId;
    /// The random id of an agent's work directory, which owns its reservations and volumes.
    CheckpointId;
    /// `provider_id` of a resource that a resource provider holds.
    ProviderId;
}

impl ExecutorId {
    /// Returns the id of a command task's executor, which equals the task id.
    #[must_use]
    pub fn of_command(task_id: &TaskId) -> Self {
        Self(task_id.0.clone())
    }
}

/// The UUID of a status update: 16 random bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UpdateId(pub [u8; 16]);

impl fmt::Display for UpdateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// Identifies a volume in all its copies. A later volume with the same role and id has another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeUid(pub u64);

impl VolumeUid {
    /// Derives the uid of a volume from its first work directory, its role and id, and numbers that
    /// set it apart from earlier volumes there.
    #[must_use]
    pub fn derive(place: &CheckpointId, role: &str, id: &VolumeId, origin: [u64; 2]) -> Self {
        let mut hasher = XxHash64::with_seed(0);
        for text in [place.as_str(), role, id.as_str()] {
            hasher.write(text.as_bytes());
            hasher.write(&[0]);
        }
        for number in origin {
            hasher.write(&number.to_le_bytes());
        }
        Self(hasher.finish())
    }
}

impl fmt::Display for VolumeUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A malformed [`VolumeUid`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a uid has 16 hexadecimal digits")]
#[non_exhaustive]
pub struct InvalidUid;

impl FromStr for VolumeUid {
    type Err = InvalidUid;
    fn from_str(text: &str) -> Result<Self, InvalidUid> {
        let is_valid = text.len() == 16 && text.bytes().all(|it| it.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_valid).map(Self).ok_or(InvalidUid)
    }
}

/// An authenticated identity. Free text, never empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Principal(SharedStr);

impl Principal {
    /// Creates a principal. Mesos places no restrictions on the name.
    pub fn new(text: impl Into<SharedStr>) -> Self {
        Self(text.into())
    }
    /// The text of the principal.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

macro_rules! numbers {
    ($($(#[$doc:meta])* $name:ident;)*) => { $(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// The next higher one.
            ///
            /// # Panics
            /// At 2^64, which no cluster reaches.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a 64-bit counter does not overflow in practice"))
            }
        }
        impl TrieKey for $name {
            type Bytes<'a> = [u8; 8];
            fn bytes(&self) -> [u8; 8] {
                self.0.to_be_bytes()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    )* };
}

numbers! {
    /// Raft term: one leader at most per term.
    Term;
    /// Position of an entry in the replicated log.
    LogIndex;
    /// The sequence number of an order to one agent. Starts at 1 without gaps; 0 means none yet.
    Seq;
    /// Incremented by every restore from a backup.
    Incarnation;
    /// The id of a master, never reused within a cluster.
    MasterId;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_validation() {
        for good in ["a", "with space", "ümlaut", "-", "a.b", &"x".repeat(255)] {
            assert!(VolumeId::parse(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "a/b", "a\\b", "a\nb", "a\0", &"x".repeat(256)] {
            assert!(VolumeId::parse(bad).is_err(), "{bad}");
        }
        assert!(serde_json::from_str::<VolumeId>("\"a/b\"").is_err());
    }
}
