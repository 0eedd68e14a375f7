//! The settings that a client keeps current, and the timers that have not done so.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The settings that a client needs in order to connect later.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConnectionSettings {
    /// The number of the newest authority.
    pub generation: u64,
    /// The authorities to trust, in PEM form. Empty unless the masters have rotated them.
    pub authorities: String,
    /// The authority that the last rotation replaces, in PEM form.
    pub retired: String,
    /// The masters' addresses after an announced change. Empty if no change is pending.
    pub announced: Vec<String>,
    /// Whether the caller is a timer, and should report what it has saved.
    pub wants_report: bool,
}

/// The settings that a timer has saved for its next run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReportTimer {
    /// The name of its host, in at most 64 bytes.
    pub host: String,
    /// The number of the newest authority that it trusts.
    pub generation: u64,
    /// The masters' addresses that it knows. Null if it uses only a shared address.
    pub masters: Option<Vec<String>>,
}

/// A timer of the package on one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TimerStatus {
    /// The principal as which it runs.
    pub principal: String,
    /// The name of its systemd units, without `.timer` or `.service`.
    pub unit: String,
    /// The name of its context's file in `/etc/holdfast`.
    pub file: String,
    /// Null if no host has reported with the principal's current secret.
    pub host: Option<String>,
    /// The reason that it has not caught up, or null.
    pub problem: Option<String>,
    /// Whether it can no longer connect, and needs a new file.
    pub cut_off: bool,
}

/// A request to tell clients the masters' next addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AnnounceAddresses {
    /// The next name or IP address of each master, by its id. The ports stay.
    pub hosts: BTreeMap<String, String>,
}
