//! The flags that all masters or all agents share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The shared settings, and the agents that do not use them yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SharedSettings {
    /// Rises with each change.
    pub version: u64,
    /// The masters' flags.
    pub master: Vec<SharedSetting>,
    /// The agents' flags.
    pub agent: Vec<SharedSetting>,
    /// Up to 1,000 connected agents that run with other values, by hostname.
    pub pending_agents: BTreeMap<String, PendingSettings>,
    /// The hostnames of up to 1,000 connected agents that have yet to report their values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreported_agents: Vec<String>,
}

/// One shared flag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SharedSetting {
    /// Its name, without the leading dashes.
    pub name: String,
    /// Its value, with an inline secret hidden. Null if a flag of `holdfast init` is unset.
    pub value: Option<String>,
    /// Whether the value comes from the files of `holdfast init`.
    pub from_init: bool,
}

/// The shared settings that a running host does not use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PendingSettings {
    /// The names of the flags.
    pub flags: Vec<String>,
    /// Why it could not use them. Without an error, it awaits a restart.
    pub error: Option<String>,
}

/// A change to the shared settings. Null returns a flag to its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
#[serde(deny_unknown_fields)]
pub struct ChangeSettings {
    /// The masters' flags, by name.
    #[serde(default)]
    pub master: BTreeMap<String, Option<String>>,
    /// The agents' flags, by name.
    #[serde(default)]
    pub agent: BTreeMap<String, Option<String>>,
}
