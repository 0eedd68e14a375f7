//! Idempotency keys and their limits, and the digest and size of an encoded value.

use std::fmt;
use std::str::FromStr;

use resources::types::id::Principal;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use thiserror::Error;

/// Bytes of an idempotency key.
pub const KEY_BYTES_MAX: usize = 128;

/// A caller-chosen key that makes a command safe to retry. It has 1 to [`KEY_BYTES_MAX`]
/// bytes without control characters, and is scoped to the principal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// Validates a key.
    ///
    /// # Errors
    /// Fails if the text is empty, too long or contains a control character.
    pub fn parse(text: impl Into<String>) -> Result<Self, InvalidKey> {
        let text = text.into();
        if text.is_empty() {
            return Err(InvalidKey::Empty);
        }
        if text.len() > KEY_BYTES_MAX {
            return Err(InvalidKey::TooLong { bytes: text.len() });
        }
        match text.chars().find(|c| c.is_control()) {
            Some(character) => Err(InvalidKey::Character { character }),
            None => Ok(Self(text)),
        }
    }
    /// Returns the key as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for IdempotencyKey {
    type Err = InvalidKey;
    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        Self::parse(text)
    }
}

impl TryFrom<String> for IdempotencyKey {
    type Error = InvalidKey;
    fn try_from(text: String) -> Result<Self, InvalidKey> {
        Self::parse(text)
    }
}

impl From<IdempotencyKey> for String {
    fn from(key: IdempotencyKey) -> Self {
        key.0
    }
}

/// Data that is stored with a key, because the first call changes the state that it was built from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyDetails {
    /// SHA-256 of the API request. An equal request is a retry, whichever command it yields now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<[u8; 32]>,
    /// The caller's own text, from which it can build the same request again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The body of a successful API response, if it does not follow from the command's response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply: Option<String>,
}

/// The reason that a string is not a valid key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidKey {
    /// The key is empty.
    #[error("idempotency key is empty")]
    Empty,
    /// The key is too long.
    #[error("idempotency key has {bytes} bytes, more than {}", KEY_BYTES_MAX)]
    TooLong {
        /// The length in bytes.
        bytes: usize,
    },
    /// The key contains a control character.
    #[error("idempotency key contains the control character {character:?}")]
    Character {
        /// The first control character.
        character: char,
    },
}

/// The scope of a limit on idempotency keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyQuota {
    /// All callers together.
    Cluster,
    /// One principal, or with `None` all unauthenticated callers.
    Caller(Option<Principal>),
}

impl fmt::Display for KeyQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("all callers together"),
            Self::Caller(Some(principal)) => write!(f, "caller '{principal}'"),
            Self::Caller(None) => f.write_str("callers without a principal"),
        }
    }
}

/// The size of a set of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyUsage {
    pub keys: u64,
    /// The encoded size of their entries.
    pub bytes: u64,
}

/// Limits of the key table.
#[derive(Debug, Clone, Copy)]
pub struct KeyLimits {
    /// The usage from which keys expire after `limits::KEY_RETENTION_MIN`. It is below the other
    /// two limits, so that only younger keys can fill the table.
    pub crowded: Option<KeyUsage>,
    /// The usage from which new keys of one principal, or of all unauthenticated callers, are
    /// rejected.
    pub principal: KeyUsage,
    /// The usage from which all new keys are rejected.
    pub cluster: KeyUsage,
}

/// Returns the SHA-256 of a value's encoding.
pub(crate) fn digest(value: &impl Serialize) -> [u8; 32] {
    Sha256::digest(msgpack::encode(value)).into()
}

/// Returns the size of a value's encoding.
pub fn encoded_bytes(value: &impl Serialize) -> u64 {
    msgpack::encode(value).len() as u64
}
