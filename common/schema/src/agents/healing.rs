//! The calls of `holdfast heal`. The leader decides each step, and the caller does only what the
//! masters cannot: it probes a host, and cycles its power.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Asks for the next step of healing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HealRequest {
    /// A random number that all calls of one run share.
    pub run: u32,
    /// The time to wait for a lost agent, before the power cycle and again after it.
    pub after_seconds: u32,
    /// The time within which the caller reports the result of a power cycle.
    pub cycle_timeout_seconds: u32,
    /// The services to recover, each with the greatest age of its proven backup, in seconds.
    #[serde(default)]
    pub recover: BTreeMap<String, u32>,
    /// The number of power cycles within a week after which a machine is left alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_cycles: Option<u32>,
    /// The id of a drained agent whose power cycle is to be tested instead.
    pub test: Option<String>,
    /// The result of the step that the last response asked for.
    pub result: Option<HealResult>,
}

/// The result of a step `probe` or `cycle`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HealResult {
    /// The step.
    pub step: HealStep,
    /// Its agent.
    pub agent_id: String,
    /// Null if the probed host is silent, or if the power cycle has succeeded.
    pub error: Option<String>,
}

string_enum! {
    /// The state of healing after a call.
    HealStep {
        /// There is nothing to heal.
        Idle = "idle",
        /// It is too early for the next step, or another run takes it.
        Wait = "wait",
        /// Check that `address` does not answer, and call again with the result.
        Probe = "probe",
        /// Cycle the power of `hostname`, and call again with the result.
        Cycle = "cycle",
        /// The leader has replaced or recovered an instance. Call again.
        Acted = "acted",
        /// The absence is planned, or healing is paused.
        Skipped = "skipped",
        /// The next step is not safe, or is left to an operator.
        Refused = "refused",
        /// A step or a test has failed.
        Failed = "failed",
        /// The test has passed.
        Passed = "passed",
    } else Refused
}

/// The leader's decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HealStatus {
    /// The state of healing.
    pub step: HealStep,
    /// The action or reason, for people.
    pub text: String,
    /// The agent concerned.
    pub agent_id: Option<String>,
    /// Its host name.
    pub hostname: Option<String>,
    /// The `host:port` of its HTTP API.
    pub address: Option<String>,
}

/// Pauses or resumes healing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HealPause {
    /// The length of the pause. 0 ends it, dismisses the findings, and allows another power cycle
    /// after a failed one.
    pub seconds: u32,
}

/// The part of healing that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HealingReport {
    /// The Unix time at which the current pause ends.
    pub paused_until: Option<f64>,
    /// The reason of the current refusal.
    pub refused: Option<String>,
    /// The reason of the current failure.
    pub failed: Option<String>,
    /// The recoveries that have given up writes, until they are dismissed.
    pub losses: Vec<String>,
    /// The number of power cycles in the last week, by the id of each agent that has had several.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub repeated_cycles: BTreeMap<String, u32>,
}
