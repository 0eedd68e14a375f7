//! The reasons for which the state rejects a command. A rejection is deterministic and part of the
//! replicated response; only the API layer maps its class to a status code. Each variant carries
//! the object, the requested and available amounts, and any blockers.
//!
//! Some `Display` texts are quoted by `message/frozen.rs`, which explains how to reword them.
//!
//! - `refusals.rs`: detailed reasons for agents, frameworks, quota and maintenance
//! - `subject.rs`: the class of each rejection, and the agent, resources and tasks involved
//! - `details/`: explanations and hints for users

mod details;
mod refusals;
mod subject;

use resources::resource::Resource;
use resources::types::id::{AgentId, ClusterId, FrameworkId, LogIndex, OperationId, Seq, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::limits::{PENDING_ORDERS_MAX, TRANSACTION_OPERATIONS_MAX};
use super::service::ServiceRefusal;
use super::service::secret::{SecretId, SecretRefusal};
use crate::command::Message;
pub use crate::values::list;
use crate::values::{
    DrillRefusal, IdempotencyKey, KeyQuota, PrincipalRefusal, SafeguardKind, TaskName, TeamRefusal,
    TokenRefusal,
};

pub use self::subject::Class;
pub(crate) use self::subject::{AlarmAction, InUse};

pub use self::refusals::{
    ActivationRefusal, FrameworkRefusal, MaintenanceRefusal, QuotaRefusal, ReconcileRefusal,
    RegistrationRefusal,
};

/// The reason that a command was rejected. It is part of the replicated response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum Rejection {
    /// No such agent is registered.
    #[error("no agent '{agent_id}'")]
    UnknownAgent {
        /// The requested id.
        agent_id: AgentId,
    },
    /// The operation is malformed. `resources::operation` has the rules.
    #[error("invalid {operation} operation on agent {agent_id}: {reason}")]
    Invalid {
        /// The target agent.
        agent_id: AgentId,
        /// Mesos' name of the operation, such as `RESERVE`.
        operation: String,
        /// The violated rule.
        reason: Message,
    },
    /// CREATE of a volume id that its role already uses on this agent.
    #[error("role '{role}' has a volume '{volume_id}' already on agent {agent_id}: {existing}")]
    VolumeExists {
        /// The target agent.
        agent_id: AgentId,
        /// The volume's reservation role.
        role: Role,
        /// The duplicate volume id.
        volume_id: VolumeId,
        /// The existing volume.
        existing: Box<Resource>,
    },
    /// The named volumes do not exist on this agent.
    #[error(
        "persistent volumes not found on agent {agent_id}: {}, available {}",
        list(volumes),
        list(available)
    )]
    VolumesNotFound {
        /// The target agent.
        agent_id: AgentId,
        /// The volumes that were not found.
        volumes: Vec<Resource>,
        /// Volumes of the same role and id that differ in size or reservation.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        available: Vec<Resource>,
    },
    /// The agent lacks free resources that the operation consumes.
    #[error(
        "wanted {}, available {}{}{}{}",
        list(wanted),
        list(available),
        blocked(blocked_by),
        under(volumes),
        used(tasks)
    )]
    Insufficient {
        /// The target agent.
        agent_id: AgentId,
        /// The requested resources that are not available.
        wanted: Vec<Resource>,
        /// The free resources of the same kinds.
        available: Vec<Resource>,
        /// Unconfirmed operations that consumed some of the requested resources.
        blocked_by: Vec<OperationId>,
        /// Volumes that occupy the requested disk.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        volumes: Vec<Resource>,
        /// Tasks that use some of the requested resources.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tasks: Vec<TaskName>,
    },
    /// DESTROY of a volume that a task or an executor uses.
    #[error("persistent volumes in use on agent {agent_id}: {}{}", list(volumes), used(tasks))]
    VolumesInUse {
        /// The target agent.
        agent_id: AgentId,
        /// The volumes in use.
        volumes: Vec<Resource>,
        /// Tasks that use them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tasks: Vec<TaskName>,
    },
    /// A volume is protected or in the trash.
    #[error("persistent volumes {guard} on agent {agent_id}: {}", list(volumes))]
    VolumesGuarded {
        /// The target agent.
        agent_id: AgentId,
        volumes: Vec<Resource>,
        /// The safeguard that blocks the request.
        guard: SafeguardKind,
    },
    /// DESTROY of a shared volume that has other shares outstanding.
    #[error("volume {volume} on agent {agent_id} has {shares} more shares out")]
    SharesRemain {
        /// The target agent.
        agent_id: AgentId,
        /// The shared volume.
        volume: Box<Resource>,
        /// Shares that would be left.
        shares: u64,
    },
    /// The agent has too many unconfirmed orders.
    #[error("agent {agent_id} has {pending} unconfirmed orders, {PENDING_ORDERS_MAX} at most")]
    Overloaded {
        /// The target agent.
        agent_id: AgentId,
        /// Number of unconfirmed orders.
        pending: u64,
    },
    /// The agent's disk is behind its confirmed orders and needs reconciliation.
    #[error("agent {agent_id} is at order {applied_seq} and had confirmed {confirmed_seq}")]
    Regressed {
        /// The target agent.
        agent_id: AgentId,
        /// The last order on the agent's disk.
        applied_seq: Seq,
        /// The last order that the agent had confirmed.
        confirmed_seq: Seq,
    },
    /// The agent's disk differs from the log and needs reconciliation.
    #[error("agent {agent_id} holds other resources than the log says")]
    Diverged {
        /// The target agent.
        agent_id: AgentId,
    },
    /// The agent's resource version does not match the caller's precondition.
    #[error("agent {agent_id} is at version {found}, wanted {wanted}")]
    #[serde(rename = "VersionMoved")]
    VersionMismatch {
        /// The agent named in the precondition.
        agent_id: AgentId,
        /// The version that the caller saw.
        wanted: u64,
        /// The current version.
        found: u64,
    },
    /// An operation with this id already exists.
    #[error("operation '{operation_id}' exists already")]
    DuplicateOperation {
        /// The duplicate id.
        operation_id: OperationId,
    },
    /// The idempotency key was already used for a different command.
    #[error("key '{key}' was used at index {index} for another command")]
    KeyReused {
        /// The reused key.
        key: IdempotencyKey,
        /// Index of the log entry that first used it.
        index: LogIndex,
    },
    /// The idempotency key table is full, and no key is old enough to expire.
    #[error("{quota}: {keys} keys with {bytes} bytes are kept, {keys_max} and {bytes_max} at most")]
    KeyTableFull {
        /// The limit that was reached.
        quota: KeyQuota,
        /// Number of stored keys.
        keys: u64,
        /// Maximum number of keys.
        keys_max: u64,
        /// Encoded size of the stored entries.
        bytes: u64,
        /// Maximum encoded size.
        bytes_max: u64,
    },
    /// The command does not fit a log entry.
    #[error("command has {bytes} bytes, more than {bytes_max}")]
    TooLarge {
        /// The command's encoded size.
        bytes: u64,
        /// The size limit.
        bytes_max: u64,
    },
    /// A transaction is empty or has too many operations.
    #[error("transaction has {operations} operations, must have 1 to {TRANSACTION_OPERATIONS_MAX}")]
    TransactionSize { operations: u64 },
    /// One operation of a transaction was rejected, and with it the whole transaction.
    #[error("operation {position} of the transaction: {rejection}")]
    Member {
        /// Position of the operation, from 0.
        position: u64,
        /// The operation's rejection.
        rejection: Box<Self>,
    },
    /// The state has changed since a desired state was planned. The leader plans it again.
    #[error("the plan is outdated")]
    PlanOutdated,
    /// The cluster already has an id.
    #[error("cluster is '{cluster_id}' already")]
    ClusterFormed {
        /// The existing id.
        cluster_id: ClusterId,
    },
    /// An agent confirmed orders that were never issued.
    #[error("agent {agent_id} reports order {upto}, last given {given}")]
    #[serde(rename = "NeverGiven")]
    NeverIssued {
        /// The reporting agent.
        agent_id: AgentId,
        /// The last order that the agent reported.
        upto: Seq,
        /// The last order issued.
        given: Seq,
    },
    /// An operator's reconciliation was rejected.
    #[error("agent {agent_id} is not reconciled: {refusal}")]
    Reconcile {
        /// The target agent.
        agent_id: AgentId,
        refusal: ReconcileRefusal,
    },
    /// The agent may not register.
    #[error("registration refused: {0}")]
    Registration(RegistrationRefusal),
    /// A framework's call is not allowed.
    #[error("{refusal}")]
    Framework {
        /// The calling framework.
        framework_id: FrameworkId,
        refusal: FrameworkRefusal,
    },
    /// A quota update was rejected.
    #[error("quota of role '{role}': {refusal}")]
    Quota { role: Role, refusal: QuotaRefusal },
    /// A command on a service was rejected.
    #[error("service '{name}' {refusal}")]
    Service {
        /// The service's name.
        name: String,
        refusal: ServiceRefusal,
    },
    /// A join token was refused.
    #[error("{refusal}")]
    Token { refusal: TokenRefusal },
    /// A change to a principal was rejected.
    #[error("principal '{name}' {refusal}")]
    Principal {
        /// The principal.
        name: String,
        refusal: PrincipalRefusal,
    },
    /// A team's record or quota refuses a command.
    #[error("team '{role}' {refusal}")]
    Team {
        /// The team's role.
        role: Role,
        refusal: TeamRefusal,
    },
    /// A command on a secret was rejected.
    #[error("secret {id} {refusal}")]
    Secret { id: SecretId, refusal: SecretRefusal },
    /// A live drill may not start or go on.
    #[error("{refusal}")]
    Drill { refusal: DrillRefusal },
    /// The agent cannot be reactivated or drained.
    #[error("agent {agent_id} {refusal}")]
    Activation {
        /// The target agent.
        agent_id: AgentId,
        refusal: ActivationRefusal,
    },
    /// A maintenance update was rejected.
    #[error("maintenance: {refusal}")]
    Maintenance { refusal: MaintenanceRefusal },
    /// The command would have broken an invariant, which indicates a bug. The state is unchanged.
    #[error("fault at index {index}: {what}")]
    Fault {
        /// Index of the log entry.
        index: LogIndex,
        /// Description of the violation.
        what: Message,
    },
    /// The masters of another incarnation have the agents.
    #[error("these masters are not the cluster: the agents follow the masters at {address}")]
    NotTheCluster {
        /// The public address of one of the other masters.
        address: String,
    },
}

fn blocked(operations: &[OperationId]) -> String {
    if operations.is_empty() {
        return String::new();
    }
    let ids: Vec<&str> = operations.iter().map(OperationId::as_str).collect();
    format!(", held by unconfirmed {}", ids.join(" "))
}

fn under(volumes: &[Resource]) -> String {
    if volumes.is_empty() { String::new() } else { format!(", under volumes {}", list(volumes)) }
}

fn used(tasks: &[TaskName]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let names: Vec<String> = tasks.iter().map(ToString::to_string).collect();
    format!(", used by tasks {}", names.join(" "))
}
