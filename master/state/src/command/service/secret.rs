//! Commands on secrets. The API layer encrypts a value before it becomes part of a command, so the
//! state machine has neither values nor keys. `addons/services/secrets.rs` applies them.

use std::fmt;

use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use crate::values::Encrypted;

/// Maximum size of a value. Linux limits an environment variable to twice this.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// A secret's name, which is unique in its role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretId {
    /// The role whose services may use the secret.
    pub role: Role,
    /// The name by which they refer to it.
    pub name: String,
}

impl SecretId {
    /// Names a secret.
    #[must_use]
    pub fn new(role: &Role, name: &str) -> Self {
        Self { role: role.clone(), name: name.to_owned() }
    }
}

impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' of role '{}'", self.name, self.role)
    }
}

/// A change to secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretCommand {
    /// Create a secret, or change its value and update the services that use it.
    Set {
        id: SecretId,
        /// The new value.
        value: Encrypted,
        /// The value's fingerprints under all keys, to recognize it during a rotation.
        fingerprints: Vec<RawMessage>,
        /// Whether the value is UTF-8 without NUL.
        is_text: bool,
    },
    /// Delete a secret that nothing uses.
    Delete(SecretId),
    /// Like `Delete`, even if it is the password of listed backups.
    ForceDelete(SecretId),
    /// Replace the values that still have these fingerprints by their encryption under a new key.
    Rekey(Vec<(SecretId, RawMessage, Encrypted)>),
}

impl fmt::Display for SecretCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { id, .. } => write!(f, "set-secret {id}"),
            Self::Delete(id) => write!(f, "delete-secret {id}"),
            Self::ForceDelete(id) => write!(f, "delete-secret {id} forced"),
            Self::Rekey(values) => {
                f.write_str("rekey-secrets")?;
                values.iter().try_for_each(|(id, _, new)| write!(f, " [{id} to {}]", new.key_id))
            }
        }
    }
}

/// The reason that a command on a secret is rejected. The text follows the secret's id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum SecretRefusal {
    /// The role has no secret of this name.
    #[error("does not exist")]
    Unknown,
    /// This service uses the secret.
    #[error("is used by service '{0}'")]
    InUse(String),
    /// The backups of this service cannot be read without the secret.
    #[error("is the password of the backups of service '{0}'")]
    OpensBackups(String),
    /// This service needs the value as text.
    #[error("must be UTF-8 without NUL, because service '{0}' uses it outside 'files'")]
    NotText(String),
    /// The cluster has this many secrets.
    #[error("would exceed the limit of {0} secrets")]
    TooMany(usize),
    /// The leader's key file is unusable. Only the API layer returns this, so it is never stored.
    #[error("cannot be encrypted: {0}")]
    Key(String),
    /// Like `Key`, for the forced restart of this instance.
    #[error("cannot be decrypted, so {0} would not start again: {1}")]
    Undecryptable(String, String),
}

impl SecretRefusal {
    /// Returns what the request needs in order to succeed.
    pub(crate) const fn wanted(&self) -> &'static str {
        match self {
            Self::Unknown => "an existing secret",
            Self::InUse(_) | Self::OpensBackups(_) => "a secret that nothing uses",
            Self::NotText(_) => "a text value",
            Self::TooMany(_) => "room for another secret",
            Self::Key(_) | Self::Undecryptable(..) => "a leader with the cluster's key",
        }
    }

    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown => "List the secrets with `holdfast secret list`",
            Self::InUse(_) => "Remove it from the service, and wait for its update and backup jobs",
            Self::OpensBackups(_) => "If you have a copy of it or give up the backups, use --force",
            Self::NotText(_) => "Save the value as UTF-8, or encode it as base64",
            Self::TooMany(_) => "Delete the secrets that `holdfast secret list` shows as unused",
            Self::Key(_) | Self::Undecryptable(..) => {
                "Check the keys of all masters with `holdfast doctor`"
            }
        }
    }
}
