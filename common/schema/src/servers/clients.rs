//! The settings that a client keeps current, and the reports of timers.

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

/// The start or end of a timer's run. From the first, the masters expect it to keep succeeding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReportTimerRun {
    /// The name of its host, in at most 64 bytes.
    pub host: String,
    /// The time without a success after which it counts as stopped.
    pub overdue_after_seconds: u32,
    /// Whether the run has ended with a success.
    pub succeeded: bool,
}

/// Selects timers that no longer run. At least one of the keys is required.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetireTimers {
    /// Their principal.
    pub principal: Option<String>,
    /// The name of their host.
    pub host: Option<String>,
}

/// The result of reporting a run, or of retiring timers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TimerChange {
    /// Whether the masters' records have changed.
    pub changed: bool,
}

/// A timer of the package on one host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TimerStatus {
    /// The principal as which it runs.
    pub principal: String,
    /// The name of its systemd units, without `.timer` or `.service`.
    pub unit: String,
    /// The name of its context's file in `/etc/holdfast`.
    pub file: String,
    /// Null if the masters know no host on which it runs.
    pub host: Option<String>,
    /// The reason that it has not caught up, or null.
    pub problem: Option<String>,
    /// Whether it can no longer connect, and needs a new file.
    pub cut_off: bool,
    /// The Unix time of its last success. Drills have their own results instead.
    pub succeeded_at: Option<f64>,
    /// Whether it has not succeeded for longer than its unit allows.
    #[serde(default)]
    pub overdue: bool,
}

/// A request to tell clients the masters' next addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AnnounceAddresses {
    /// The next name or IP address of each master, by its id. The ports stay.
    pub hosts: BTreeMap<String, String>,
}
