//! Errors and the results of dry runs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::resource::Resource;

/// An error, as sent for a request with `Holdfast-Errors: json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// The gRPC name of the status, such as `FailedPrecondition`.
    pub code: String,
    /// The text that the plain form has.
    pub message: String,
    /// The agent concerned.
    pub agent_id: Option<String>,
    /// The amounts that the call needs.
    pub wanted: Option<Vec<String>>,
    /// The amounts that there are, if the caller may view them.
    pub available: Option<Vec<String>>,
    /// The tasks, volumes or operations that prevent the call.
    pub blocked_by: Option<Vec<String>>,
    /// A suggested next step.
    pub hint: String,
    /// The position of the invalid element in the request's list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

/// The result of a dry run. At most one of `changes` and `failing` is non-empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DryRun {
    /// Always true.
    pub dry_run: bool,
    /// Whether every check passes.
    pub would_be_accepted: bool,
    /// The effect on each agent.
    pub changes: Vec<ResourceChange>,
    /// The checks that fail.
    pub failing: Vec<CheckFailure>,
    /// The number of further failing checks that did not fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_omitted: Option<usize>,
    /// For settings: the values that would be replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Vec<String>>,
    /// For settings: the new values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<String>>,
    /// For calls on a whole agent or framework: the number of tasks that would end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<usize>,
}

/// The resources that an agent would lose and gain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ResourceChange {
    /// The agent.
    pub agent_id: String,
    /// The current version, for use in `If-Match`.
    pub resource_version: u64,
    /// The resources consumed.
    pub removed: Vec<Resource>,
    /// The resources produced.
    pub added: Vec<Resource>,
}

/// A failing check, as the error that the real call could return.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CheckFailure {
    /// The HTTP status.
    pub status: u16,
    /// The error.
    #[serde(flatten)]
    pub report: ErrorBody,
}
