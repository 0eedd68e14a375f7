//! Secrets, and the masters' keys for them. No response has a value.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ServiceChange;

/// Creates a secret or changes its value.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSecret {
    /// The name, which is unique in the role.
    pub name: String,
    /// The role whose services may use it.
    pub role: String,
    /// The value, of at most 64 KiB, in standard base64.
    pub value_base64: String,
}

impl fmt::Debug for SetSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, role, .. } = self;
        f.debug_struct("SetSecret").field("name", name).field("role", role).finish_non_exhaustive()
    }
}

/// A secret, without its value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SecretStatus {
    /// The name.
    pub name: String,
    /// The role.
    pub role: String,
    /// Starts at 1, and increases with each new value.
    pub version: u64,
    /// The Unix time at which the value was set.
    pub updated_at: f64,
    /// The key under which it is encrypted.
    pub key_id: String,
    /// The services that use it.
    pub used_by: Vec<String>,
}

/// The result of setting or deleting a secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SecretResponse {
    /// The name.
    pub name: String,
    /// The role.
    pub role: String,
    /// The effect on the secret.
    pub change: ServiceChange,
    /// Its version.
    pub version: u64,
    /// The updates that the new value has started.
    pub updates: Vec<SecretUpdate>,
    /// Whether nothing was executed.
    pub dry_run: bool,
}

/// The update of a service to a new value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SecretUpdate {
    /// The service's name.
    pub service: String,
    /// Its new revision.
    pub revision: u64,
}

/// The result of encrypting the secrets under the leader's first key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RekeyResponse {
    /// The number of values that were under another key.
    pub rekeyed: usize,
    /// Whether nothing was executed.
    pub dry_run: bool,
}

/// The keys of one master.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SecretKeys {
    /// The ids of the keys in its file. It encrypts with the first.
    pub key_ids: Vec<String>,
    /// Why its file is unusable or it cannot decrypt all secrets, with the remedy.
    pub error: Option<String>,
}
