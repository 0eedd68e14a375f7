//! Errors and the results of dry runs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::resource::Resource;

/// An idempotency key under which the masters have an outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct StoredKey {
    /// The `Holdfast-Key-Note` header of the first call with this key.
    pub note: Option<String>,
}

impl StoredKey {
    /// The request header that carries a note.
    pub const NOTE_HEADER: &str = "holdfast-key-note";
    /// The maximum size of a note. Common proxies accept a header of 8 KiB.
    pub const NOTE_BYTES_MAX: usize = 6 << 10;
}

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

/// An error with its reason.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErrorReport {
    /// The cause, for programs to act on.
    #[serde(default)]
    pub reason: ErrorReason,
    /// The details.
    #[serde(flatten)]
    pub body: ErrorBody,
}

impl ErrorReport {
    /// Adds a reason to an error.
    #[must_use]
    pub const fn new(reason: ErrorReason, body: ErrorBody) -> Self {
        Self { reason, body }
    }
}

open_enum! {
    /// The cause of an error. Unlike a message, it is never reworded.
    ErrorReason {
        InvalidRequest = "INVALID_REQUEST": "The request is malformed or breaks a rule.",
        Unauthenticated = "UNAUTHENTICATED": "The credentials are missing, wrong or revoked.",
        PermissionDenied = "PERMISSION_DENIED": "The caller lacks a permission.",
        UnknownRoute = "UNKNOWN_ROUTE": "This master has no such path.",
        Unsupported = "UNSUPPORTED": "The method, media type or call is not supported.",
        TooLarge = "TOO_LARGE": "The request exceeds a limit.",
        NotFound = "NOT_FOUND": "The object does not exist, or the caller may not view it.",
        AlreadyExists = "ALREADY_EXISTS": "The name is taken.",
        Conflict = "CONFLICT": "The state forbids the call, and no other reason applies.",
        AgentNotFound = "AGENT_NOT_FOUND": "No agent has this id.",
        AgentDiverged = "AGENT_DIVERGED": "The agent's disk differs from the masters' state.",
        AgentFailed = "AGENT_FAILED": "The operation was committed, and failed on its agent.",
        VolumeExists = "VOLUME_EXISTS": "The role has a volume with this id on the agent.",
        VolumeNotFound = "VOLUME_NOT_FOUND": "The agent has no such volume.",
        VolumeInUse = "VOLUME_IN_USE": "A task uses the volume.",
        VolumeProtected = "VOLUME_PROTECTED": "The volume is protected.",
        VolumeLocked = "VOLUME_LOCKED": "The volume is in the trash, or a job holds it.",
        InsufficientResources = "INSUFFICIENT_RESOURCES": "The resources are absent or not free.",
        QuotaExceeded = "QUOTA_EXCEEDED": "A quota limit or guarantee would be broken.",
        DataLoss = "DATA_LOSS": "The change gives up data, and needs `allow_data_loss`.",
        DisruptionBudget = "DISRUPTION_BUDGET": "Too many instances would be unavailable.",
        Busy = "BUSY": "Another change has to end first.",
        VersionMismatch = "VERSION_MISMATCH": "The object has changed since it was read.",
        KeyReused = "KEY_REUSED": "The idempotency key was used for a different call.",
        CursorExpired = "CURSOR_EXPIRED": "The cursor is too old, or from before a restore.",
        NoLeader = "NO_LEADER": "The call has not reached a leader. Nothing was changed.",
        Overloaded = "OVERLOADED": "The masters cannot take the call yet. Nothing was changed.",
        DiskFull = "DISK_FULL": "The masters' disks are full. Nothing was changed.",
        OutcomeUnknown = "OUTCOME_UNKNOWN": "The call may take effect. Repeat it with its key.",
        WaitTimeout = "WAIT_TIMEOUT": "The call is committed, but not yet confirmed by its agents.",
        Internal = "INTERNAL": "The master has met a bug.",
        AgentUnreachable = "AGENT_UNREACHABLE": "The agent is absent. Try again when it is back.",
        AgentInactive = "AGENT_INACTIVE":
            "The agent is deactivated or draining. Try again when it is active.",
        VolumeUnavailable = "VOLUME_UNAVAILABLE":
            "The volume's directory is missing. Try again when it is back.",
        RestoreOpen = "RESTORE_OPEN": "Try again when the restore of the masters is finished.",
        UpgradeUnfinished = "UPGRADE_UNFINISHED": "Try again after `holdfast upgrade finish`.",
        InvalidItem = "INVALID_ITEM":
            "An item cannot be applied as the file has it. Waiting does not help.",
    }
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
