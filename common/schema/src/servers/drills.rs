//! Live drills: their steps, their results and their schedule.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One step of a live drill.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// A number that the caller chooses for the whole drill.
    pub id: u32,
    /// The step.
    pub action: DrillAction,
    /// For `transfer` and `isolate` only, the leader's term.
    pub term: Option<u64>,
}

string_enum! {
    /// `end` purges the reservations with the label `holdfast.drill`. The others restart the lease.
    DrillAction {
        Start = "start",
        Renew = "renew",
        Transfer = "transfer",
        Isolate = "isolate",
        End = "end",
    }
}

/// The state of live drills.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DrillStatus {
    /// The drill that holds the lease, if any.
    pub running: Option<RunningDrill>,
    /// The leader's id.
    pub leader: u64,
    /// The leader's term.
    pub term: u64,
    /// The time for which this master would isolate itself.
    pub isolation_seconds: f64,
}

/// A drill that holds the lease.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunningDrill {
    /// The number that it chose.
    pub id: u32,
    /// The principal that started it.
    pub principal: Option<String>,
    /// The number of its steps so far.
    pub steps: u64,
    /// The seconds until it ends, unless it takes another step.
    pub expires_in: f64,
}

string_enum! {
    /// The outcome of a live drill. `unknown` means that it ended without recording a result.
    DrillOutcome {
        Passed = "passed",
        Failed = "failed",
        Skipped = "skipped",
        Running = "running",
        Unknown = "unknown",
    } else Unknown
}

/// Records the result of a live drill.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RecordDrill {
    /// The drill's number, or a new one if the drill never started.
    pub id: u32,
    /// `passed`, `failed` or `skipped`.
    pub outcome: DrillOutcome,
    /// Required for `failed` and `skipped`. The first 1,000 bytes are kept.
    pub reason: Option<String>,
    /// The longest pause of writes. Required for `passed`.
    #[schema(minimum = 0)]
    pub failover_seconds: Option<f64>,
}

/// States how often a live drill should pass. The masters do not run it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DrillSchedule {
    /// At most ten years. With null, no drill is ever overdue.
    #[schema(minimum = 1)]
    pub interval_seconds: Option<u64>,
}

/// The recent live drills.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DrillResults {
    /// Up to 50 drills, newest first.
    pub results: Vec<DrillResult>,
    /// The last drill that passed.
    pub last_passed: Option<DrillResult>,
    /// The last drill that failed, unless a later one has passed.
    pub failing: Option<DrillResult>,
    /// The interval of the schedule, if there is one.
    pub interval_seconds: Option<u64>,
    /// Unix time 1.25 intervals after the last pass or, if that is later, the schedule's start.
    pub overdue_at: Option<f64>,
    /// Whether that time has passed.
    pub overdue: bool,
    /// The number of unplanned elections since the masters began to record causes.
    pub unplanned_elections: u64,
}

/// One live drill. `principal` and `reason` need the permission `run_drills` or `manage_servers`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DrillResult {
    /// The number that it chose.
    pub id: u32,
    /// Its outcome.
    pub outcome: DrillOutcome,
    /// Unix time of its end, or of its start while it runs.
    pub time: f64,
    /// The principal that ran it.
    pub principal: Option<String>,
    /// The reason why it did not pass.
    pub reason: Option<String>,
    /// The longest pause of writes that it measured.
    pub failover_seconds: Option<f64>,
    /// The number of elections that it caused.
    pub elections: u32,
}
