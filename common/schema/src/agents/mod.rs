//! Agents, their reconciliation with the masters' state, and their tasks.
//!
//! - `absence.rs`: the reason that an agent does not serve
//! - `healing.rs`: the calls of `holdfast heal`
//! - `restore.rs`: what waits after a restore of the masters
//! - `rivals.rs`: the masters of another incarnation
//! - `tokens.rs`: join tokens
//! - `with_absence.rs`: the key `absence` of agents and volumes
//! - `with_attributes.rs`: the key `attributes` of agents

mod absence;
mod healing;
mod restore;
mod rivals;
mod tokens;
mod with_absence;
mod with_attributes;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::absence::*;
pub use self::healing::*;
pub use self::restore::*;
pub use self::rivals::*;
pub use self::tokens::*;
pub use self::with_absence::*;
pub use self::with_attributes::*;
use crate::outcome::CheckFailure;
use crate::resource::Resource;

/// A registered agent, connected or not.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Agent {
    /// The agent's id.
    pub id: String,
    /// The id of its work directory, which survives a change of the agent's id.
    pub checkpoint_id: String,
    /// The only principal that may register it.
    pub principal: Option<String>,
    /// Its host name.
    pub hostname: String,
    /// The `host:port` of its HTTP API.
    pub address: String,
    /// The version that it reports.
    pub version: String,
    /// `REGISTERED`, or a summary of `discrepancy`.
    pub status: String,
    /// Whether it has a session with the responding master.
    pub connected: bool,
    /// Its reachability.
    pub presence: AgentPresence,
    /// Seconds until a disconnected agent is marked unreachable.
    pub unreachable_in: Option<f64>,
    /// The Unix time at which the agent became unreachable or unregistered.
    pub absent_since: Option<f64>,
    /// Whether its resources are offered.
    pub activation: AgentActivation,
    /// Set while it is draining or drained.
    pub drain: Option<Drain>,
    /// The number of its tasks.
    pub tasks: usize,
    /// Grows with each change of its resources; see `If-Match`.
    pub resource_version: u64,
    /// The sequence number of the last order that it has confirmed.
    pub confirmed_seq: u64,
    /// The sequence number of the last order issued to it.
    pub last_seq: u64,
    /// The number of unconfirmed orders.
    pub pending: usize,
    /// Volumes whose directory is missing or was replaced.
    pub unavailable: Vec<Resource>,
    /// All its resources, including the effect of unconfirmed orders.
    pub total: Vec<Resource>,
    /// The differences between the agent's disk and the log, if any.
    pub discrepancy: Option<Discrepancy>,
}

string_enum! {
    /// An agent is `AWAY` from the loss of its connection until it is marked `UNREACHABLE`.
    AgentPresence {
        Here = "HERE",
        Away = "AWAY",
        Unreachable = "UNREACHABLE",
        Unregistered = "UNREGISTERED",
        Gone = "GONE",
    } else Away
}

string_enum! {
    /// Only the resources of an `ACTIVE` agent are offered.
    AgentActivation {
        Active = "ACTIVE",
        Deactivated = "DEACTIVATED",
        Draining = "DRAINING",
        Drained = "DRAINED",
    } else Deactivated
}

/// The settings of a running or finished drain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Drain {
    /// The start, in Unix seconds.
    pub since: f64,
    /// The cap on the grace period of tasks.
    pub max_grace_secs: Option<f64>,
    /// Whether the agent is marked gone at the end.
    pub mark_gone: bool,
}

/// An agent that was marked gone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GoneAgent {
    /// The agent's id.
    pub id: String,
    /// The id of its work directory.
    pub checkpoint_id: String,
    /// Its host name.
    pub hostname: String,
    /// Its last address.
    pub address: String,
    /// Always `GONE`.
    pub presence: AgentPresence,
    /// The Unix time at which it was marked.
    pub absent_since: f64,
    /// The agent's last reservations and volumes. Kept only for recently removed agents.
    pub held: Vec<Resource>,
}

/// The differences between an agent's disk and the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Discrepancy {
    /// `REGRESSED` if the agent has lost confirmed orders, otherwise `DIVERGED`.
    #[serde(rename = "standing")]
    pub sync_status: String,
    /// The last order applied on the agent's disk. Null until the agent has reported its resources.
    pub applied_seq: Option<u64>,
    /// Identifies the agent's report.
    pub digest: Option<String>,
    /// Resources that the agent has and the log does not.
    pub foreign: Vec<DifferingObject>,
    /// Resources that the log has and the agent does not.
    pub missing: Vec<DifferingObject>,
    /// Whether the lists are truncated.
    #[serde(rename = "is_cut")]
    pub is_truncated: bool,
    /// Advice for the operator.
    pub next_step: String,
}

/// A resource that only one side has.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DifferingObject {
    /// Its name in a reconcile request, such as `missing-2`.
    pub name: String,
    /// The possible choices.
    pub next_step: String,
    /// The resource.
    pub resource: Resource,
}

/// Resolves a discrepancy. Objects are given by `name`, or as `role/id` for volumes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReconcileRequest {
    /// Rejects the call if the discrepancy no longer has this digest.
    pub digest: Option<String>,
    /// Adopts all other foreign objects and forgets all other missing ones.
    pub accept: bool,
    /// Like `accept`, but recreates missing volumes.
    // Older masters refuse the key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep: bool,
    /// Foreign objects to record as they are.
    pub adopt: Vec<String>,
    /// Missing objects to drop.
    pub forget: Vec<String>,
    /// Missing objects to create again.
    pub recreate: Vec<String>,
}

/// The result of a reconciliation or of its dry run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReconcileResponse {
    /// The agent.
    pub agent_id: String,
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// Resources added to the masters' state.
    pub adopted: Vec<Resource>,
    /// Resources removed from the masters' state.
    pub forgotten: Vec<Resource>,
    /// Resources that the agent is ordered to create again.
    pub recreated: Vec<Resource>,
    /// Whether the differences were truncated. The agent is then asked to report again.
    #[serde(rename = "is_cut")]
    pub is_truncated: bool,
    /// The checks that fail in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<CheckFailure>,
}

/// Binds an agent to a principal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentPrincipal {
    /// The new principal. Null removes the binding.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    pub principal: Option<String>,
}

/// Kills a task of any framework.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KillTask {
    /// The task's framework.
    pub framework_id: String,
    /// The task.
    pub task_id: String,
    /// Replaces the grace period of the task's kill policy.
    #[schema(examples("30s"))]
    pub grace: Option<String>,
}
