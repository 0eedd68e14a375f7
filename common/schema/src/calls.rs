//! The calls that Holdfast adds to Mesos' `POST /api/v1`. The master decodes them as the protobuf
//! messages of `proto/proto/mesos/v1/master/master.proto`; these types are their JSON form.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operations::Operation;
use crate::resource::{Id, Resource};

/// One of Holdfast's own operator calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OperatorCall {
    /// Finds the first failing check on each agent. Changes nothing.
    Explain {
        /// The arguments.
        explain: Explain,
    },
    /// Protects, unprotects, trashes or restores volumes.
    SafeguardVolumes {
        /// The arguments.
        safeguard_volumes: SafeguardVolumes,
    },
    /// Turns the owner guard of a role on or off.
    GuardRole {
        /// The arguments.
        guard_role: GuardRole,
    },
    /// Restarts the leases of reservations.
    RenewReservations {
        /// The arguments.
        renew_reservations: RenewReservations,
    },
}

/// Asks about either `operations` or `framework_id`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explain {
    /// Up to 16 RESERVE and CREATE operations, evaluated together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<Operation>,
    /// A framework that gets no offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub framework_id: Option<Id>,
    /// Examines only this role of the framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Examines only this agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub agent_id: Option<Id>,
}

/// Changes the safeguard of all these volumes or of none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SafeguardVolumes {
    /// Their agent.
    pub agent_id: Id,
    /// The volumes.
    pub volumes: Vec<Resource>,
    /// The change.
    pub change: SafeguardChange,
    /// The time for which they can be restored. Required with `TRASH`, and otherwise refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub grace_period: Option<DurationInfo>,
}

string_enum! {
    /// A protected volume cannot be destroyed. A trashed one is destroyed after a grace period.
    SafeguardChange {
        Protect = "PROTECT",
        Unprotect = "UNPROTECT",
        Trash = "TRASH",
        Restore = "RESTORE",
    }
}

/// A duration in a Mesos message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DurationInfo {
    /// The length.
    pub nanoseconds: i64,
}

/// In a guarded role, frameworks are not offered what another principal reserved or created.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GuardRole {
    /// The role.
    pub role: String,
    /// The new setting.
    pub guarded: bool,
}

/// Names reservations that have the label `holdfast.ttl`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RenewReservations {
    /// Their agent.
    pub agent_id: Id,
    /// Any resource of each reservation. The amounts are ignored.
    pub resources: Vec<Resource>,
}

/// The response to EXPLAIN.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ExplainResponse {
    /// Always `EXPLAIN`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The result.
    pub explain: Explanation,
}

/// The findings that the caller may view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// One for each agent and role.
    #[serde(default)]
    pub findings: Vec<Finding>,
}

/// The first failing check on an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// Absent if the finding applies to every agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub agent_id: Option<Id>,
    /// The agent's host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The framework's role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Unusual states of the agent, such as `DRAINED`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub agent_state: Vec<String>,
    /// The check, such as `RESOURCES` or `QUOTA`. Absent if all pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// A description of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The amounts needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wanted: Vec<String>,
    /// The amounts free.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub available: Vec<String>,
    /// The reserved amounts, with their roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<String>,
    /// The operations, volumes, tasks, offers and quotas that hold the rest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_by: Vec<String>,
    /// A suggested next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}
