//! The inputs and outputs of the state machine, all plain data. Commands are stored in the Raft
//! log, so fields may only be added, with `#[serde(default)]`, and serialized names never change.
//!
//! - `accept.rs`: the body of an ACCEPT command
//! - `refusal.rs`: the parts of an ACCEPT that did not run, and their causes
//! - `service/`: commands on services
//! - `moves.rs`: the commands of moves
//! - `backup/`: the commands of backups, restores and recoveries of instances
//! - `healing.rs`: the steps of `holdfast heal`
//! - `restore.rs`: an operator's decisions after a restore
//! - `response.rs`, `rejection/`: replicated results
//! - `message/`: the codes that results and records hold, and their sentences
//! - `effect.rs`, `notice.rs`: messages and events that the leader sends afterwards
//! - `records/`: the records of operations and tasks, which effects carry
//! - `audit.rs`: data for the audit log
//! - `level.rs`, `limits.rs`: feature levels and size limits
//! - `display.rs`: one-line formatting

pub mod accept;
pub mod audit;
pub mod backup;
mod display;
pub mod effect;
pub mod healing;
pub mod level;
pub mod limits;
pub mod message;
pub mod moves;
pub mod notice;
pub mod records;
pub mod refusal;
pub mod rejection;
mod response;
pub mod restore;
pub mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use agent_protocol::message::{ExecutorExit, Registration};
use resources::cluster::members::MemberChange;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::StatusUpdate;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{
    AgentId, ClusterId, FrameworkId, Incarnation, MasterId, OperationId, Principal, Seq, TaskId,
    Term, UpdateId,
};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::accept::Accept;
pub use self::audit::{EdgeOutcome, EdgeRequest};
use self::backup::BackupCommand;
pub use self::effect::{Change, Effect};
pub use self::message::{Code, Message};
use self::moves::MoveCommand;
pub use self::notice::{FeedbackState, Notice, OperationStatus};
pub use self::rejection::{RegistrationRefusal, Rejection};
pub use self::response::{Response, SyncStatus};
use self::restore::RestoreCommand;
use self::service::ServiceCommand;
use self::service::secret::SecretCommand;
pub use super::values::{IdempotencyKey, KeyDetails, VolumeCommand};
use crate::values::{
    Away, ChangeId, Choice, Declaration, DiskState, DrillCommand, DrillLogCommand, ElectionCause,
    Member, Outcome, PurgeId, Rule, SafeguardAction, Scope, TokenCommand, TransactionId,
    VolumeName,
};

/// The origin of a command: the caller's `address:port`, or the name of an internal component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceAddr(pub SharedStr);

impl fmt::Display for SourceAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One command of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The caller. `None` if authentication is off or the command is internal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// The command's origin, for the audit log.
    pub source: SourceAddr,
    /// The caller's idempotency key. A retry gets the stored response and is not executed again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<IdempotencyKey>,
    /// Precondition: the resource version that each listed agent must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The requested change.
    pub kind: CommandKind,
    /// The data that is stored with the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<KeyDetails>>,
}

/// The change that a command requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandKind {
    /// Set the cluster id. This is the first command in the log.
    FormCluster {
        /// A random id.
        cluster_id: ClusterId,
    },
    /// Record the leader and its address. This is the first command of each term.
    #[serde(rename = "TakeOffice")]
    AnnounceLeader {
        /// The leader's id.
        master_id: MasterId,
        /// The leader's public address.
        advertise: String,
        /// The leader's Raft term.
        term: Term,
    },
    /// Admit a new agent or update a known one.
    RegisterAgent(Box<Registration>),
    /// Run an operation on an agent.
    Operate {
        /// The target agent.
        agent_id: AgentId,
        /// A new, unique id for the operation.
        operation_id: OperationId,
        /// The operation to run.
        operation: Operation,
    },
    /// Protect, unprotect, trash or restore volumes, atomically.
    Safeguard {
        /// The agent that has the volumes.
        agent_id: AgentId,
        /// The volumes to change.
        volumes: Vec<Resource>,
        /// The change to make.
        #[serde(rename = "care")]
        action: SafeguardAction,
    },
    /// Destroy a volume whose retention time in the trash has passed.
    EmptyTrash {
        /// The agent that has the volume.
        agent_id: AgentId,
        /// A new, unique id for the DESTROY operation.
        operation_id: OperationId,
        /// The volume's role and id.
        volume: VolumeName,
        /// The expected deadline. The command is ignored if the volume now has another.
        until: Timestamp,
    },
    /// Restart the leases of reservations.
    Renew {
        /// The agent that has the reservations.
        agent_id: AgentId,
        /// A resource from each reservation. Amounts are ignored.
        resources: Vec<Resource>,
    },
    /// Destroy and unreserve everything that is currently in a scope, as each object becomes idle.
    Purge {
        /// Selects the reservations and volumes.
        scope: Scope,
    },
    /// Stop a purge.
    CancelPurge {
        /// The purge to stop.
        purge_id: PurgeId,
    },
    /// Run the lease and purge steps that are due on an agent.
    Reclaim {
        /// The target agent.
        agent_id: AgentId,
        /// A new, unique prefix for the ids of the resulting operations.
        name: OperationId,
    },
    /// Start, advance or end a move of volumes.
    Move(MoveCommand),
    /// Start, advance or end a job that writes or reads backups.
    Backup(BackupCommand),
    /// Run several operations on one or more agents, atomically.
    Transact {
        /// A new, unique id for the transaction.
        transaction_id: TransactionId,
        /// The operations, in order.
        members: Vec<Member>,
    },
    /// Apply the plan for a desired state, unless it is outdated.
    Declare {
        /// A new, unique id for its transaction.
        transaction_id: TransactionId,
        /// The operations, if any.
        members: Vec<Member>,
        /// The rest of the plan.
        declaration: Box<Declaration>,
    },
    /// Record that an agent has executed its orders through `upto`.
    Confirm {
        /// The reporting agent.
        agent_id: AgentId,
        /// The last executed order. Confirmation is cumulative.
        upto: Seq,
        /// The orders that failed, with the agent's error messages.
        exceptions: BTreeMap<Seq, String>,
    },
    /// Record the differences between the log and an agent that is out of sync.
    RecordDivergence {
        /// The regressed or diverged agent.
        agent_id: AgentId,
        /// Resources on the agent that the log lacks.
        foreign: Vec<Resource>,
        /// Resources in the log that the agent lacks.
        missing: Vec<Resource>,
        /// The disk state that the lists were computed from.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        held: Option<DiskState>,
    },
    /// Resolve the differences between an agent and the log. Nothing on its disk is deleted.
    Reconcile {
        /// The regressed or diverged agent.
        agent_id: AgentId,
        /// The disk state that the operator saw. The command is rejected if it has changed.
        held: DiskState,
        /// One choice per differing object.
        choices: Vec<Choice>,
    },
    /// Start a new incarnation after a restore from a backup, which lost all later entries.
    NewIncarnation {
        /// The new number, higher than all earlier ones.
        incarnation: Incarnation,
    },
    /// Lift holds that a restore has set.
    Restore(RestoreCommand),
    /// Activate a feature level that all masters support.
    RaiseLevel {
        /// The new level, higher than the active one.
        level: u32,
    },
    /// Add a framework or record its resubscription, which cancels its failover timeout.
    Subscribe {
        /// The framework's existing id, which need not come from this cluster. `None` assigns one.
        framework_id: Option<FrameworkId>,
        /// The framework's info and offer settings.
        subscription: Box<Subscription>,
    },
    /// Replace the info of a subscribed framework.
    UpdateFramework {
        /// The framework to update.
        framework_id: FrameworkId,
        /// The new info and offer settings.
        subscription: Box<Subscription>,
    },
    /// Set the roles for which a framework wants no offers.
    SetSuppressed {
        /// The framework to update.
        framework_id: FrameworkId,
        /// The complete new set of suppressed roles.
        suppressed: BTreeSet<Role>,
    },
    /// Start the failover timeout of frameworks whose streams ended. A framework that has
    /// resubscribed since has a newer epoch and is skipped.
    Disconnect {
        /// Each framework with the epoch of the stream that ended.
        frameworks: Vec<(FrameworkId, u64)>,
        /// Minimum failover timeout. A leader change ends the streams of healthy frameworks, which
        /// need time to reconnect.
        #[serde(default)]
        grace: Duration,
    },
    /// Remove a framework on TEARDOWN or when its failover timeout expires.
    RemoveFramework {
        /// The framework to remove.
        framework_id: FrameworkId,
        /// The absence that timed out; the command is ignored if it has ended. `None` for TEARDOWN.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[serde(rename = "witness")]
        expected: Option<Absence>,
    },
    /// Use offered resources.
    Accept {
        /// A new, unique prefix for the ids of the resulting orders.
        name: OperationId,
        /// The offered resources and the operations on them.
        accept: Box<Accept>,
    },
    /// Kill a task. The kill is resent to its agent until the task has ended.
    Kill {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task to kill.
        task_id: TaskId,
        /// The kill grace period. `None` uses the task's kill policy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        grace: Option<Duration>,
    },
    /// Record task status updates and executor exits from an agent.
    UpdateTasks {
        /// The reporting agent.
        agent_id: AgentId,
        /// Status updates, in order.
        updates: Vec<StatusUpdate>,
        /// Executors that ended.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        exited: Vec<ExecutorExit>,
    },
    /// Record the acknowledgement of a task status. A terminal one completes the task.
    AcknowledgeTask {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task whose status is acknowledged.
        task_id: TaskId,
        /// The UUID of the status update.
        uuid: UpdateId,
    },
    /// Record the acknowledgement of an operation's final status.
    AcknowledgeOperation {
        /// The operation's framework.
        framework_id: FrameworkId,
        /// The framework-assigned operation id.
        #[serde(rename = "own_id")]
        framework_operation_id: OperationId,
        /// The UUID of the status update.
        uuid: UpdateId,
    },
    /// Change a cluster-wide setting.
    SetRule(Box<Rule>),
    /// Create, change or delete a service.
    Service(Box<ServiceCommand>),
    /// Set or delete a secret, or change the key of some.
    Secret(Box<SecretCommand>),
    /// Mark agents as away after a ping timeout. Agents that are already absent are skipped, except
    /// that from `level::ABSENCES` on an away agent takes an earlier deadline.
    #[serde(rename = "Depart")]
    MarkAway {
        /// Each agent with the cluster time at which it becomes unreachable.
        agents: Vec<(AgentId, Timestamp)>,
        /// The cluster time at which each fell silent. Empty below `level::ABSENCES`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        since: Vec<Timestamp>,
    },
    /// End the absence of an agent that is responding again.
    #[serde(rename = "Return")]
    MarkPresent {
        /// The agent that returned.
        agent_id: AgentId,
        /// The epoch of the absence. The command is ignored if it is not the current one.
        epoch: u64,
    },
    /// Mark an agent unreachable after its absence has timed out.
    MarkUnreachable {
        /// The absent agent.
        agent_id: AgentId,
        /// The absence that timed out. The command is ignored if it has ended.
        #[serde(rename = "witness")]
        expected: Away,
    },
    /// Record an agent's graceful shutdown. Its reservations and volumes are kept.
    Unregister {
        /// The agent that is shutting down.
        agent_id: AgentId,
    },
    /// Remove an agent permanently, with its reservations and volumes.
    MarkGone {
        /// The agent to remove.
        agent_id: AgentId,
    },
    /// Garbage-collect long-absent agents. Any that has returned or has state to lose is skipped.
    Forget {
        /// Each agent with the start of its absence, in wall time.
        agents: Vec<(AgentId, Timestamp)>,
    },
    /// Stop offering an agent's resources.
    Deactivate {
        /// The agent to deactivate.
        agent_id: AgentId,
    },
    /// Resume offering a deactivated or drained agent.
    Reactivate {
        /// The agent to reactivate.
        agent_id: AgentId,
    },
    /// Create, use or revoke a join token.
    Token(Box<TokenCommand>),
    /// Bind an agent to the principal of its session, unless it is bound already.
    BindAgent {
        agent_id: AgentId,
        /// The principal that it authenticated as.
        principal: Principal,
    },
    /// Move an agent to another principal.
    SetAgentPrincipal {
        agent_id: AgentId,
        /// The new principal; none removes the binding.
        principal: Option<Principal>,
    },
    /// Take back an agent that was marked gone, with its reservations and volumes.
    AdoptGone {
        /// The gone agent.
        agent_id: AgentId,
    },
    /// Deactivate an agent and kill its tasks.
    Drain {
        /// The agent to drain.
        agent_id: AgentId,
        /// Upper bound on each task's kill grace period. `None` leaves it to the task's kill
        /// policy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max_grace: Option<Duration>,
        /// Whether to mark the agent gone when the drain completes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        mark_gone: bool,
    },
    /// Complete the drain of an agent that has no tasks left.
    CompleteDrain {
        /// The draining agent.
        agent_id: AgentId,
    },
    /// Queue a Raft membership change for the leader to execute.
    ChangeMembers(MemberChange),
    /// Record the result of a membership change.
    EndMemberChange {
        /// The change that ended.
        change_id: ChangeId,
        /// Success, or the error.
        outcome: Outcome,
    },
    /// Start, continue or end a live drill.
    Drill(DrillCommand),
    /// Add denied requests and dry runs to the audit log.
    RecordRequests {
        /// The requests, with identical ones merged.
        requests: Vec<EdgeRequest>,
        /// Number of further requests that were dropped.
        #[serde(default)]
        omitted: u64,
    },
    /// Record an alarm that was detected outside `apply`.
    RaiseAlarm {
        /// The affected agent, if there is exactly one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        agent_id: Option<AgentId>,
        /// Description of the problem.
        text: String,
    },
    /// Record the result of a live drill, or set the schedule.
    DrillLog(DrillLogCommand),
    /// Announce that the leader is about to give up its term.
    PlanElection {
        /// The leader's term.
        term: Term,
        /// The reason. `Unplanned` withdraws an earlier plan.
        cause: ElectionCause,
    },
    /// Record or take a step of healing.
    Heal(Box<healing::HealCommand>),
    /// Confirm the loss of a volume, or note its backup.
    Volume(VolumeCommand),
    /// Record a timer's report, or announce new addresses of the masters.
    Client(Box<crate::values::ClientCommand>),
}

impl CommandKind {
    /// Returns the feature level that introduced this command. Every new kind of command must be
    /// listed here, so that it is not proposed before all masters support it.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "all others exist at the first level")]
    pub fn required_level(&self) -> u32 {
        match self {
            Self::SetRule(rule) => rule.required_level(),
            Self::Service(command) => command.required_level(),
            Self::RecordRequests { requests, .. }
                if requests.iter().any(|it| it.outcome == EdgeOutcome::Started) =>
            {
                level::OWNERSHIP
            }
            Self::Move(command) => command.required_level(),
            Self::Backup(command) => command.required_level(),
            Self::RegisterAgent(it) if !it.unavailable_bits.is_empty() => level::FAILED_DISKS,
            Self::RegisterAgent(it) if it.imported.is_some() => level::MESOS_IMPORT,
            Self::RegisterAgent(agent) if agent.info.domain.is_some() => level::DOMAINS,
            Self::RecordRequests { .. } => level::SECURITY,
            Self::Safeguard { .. } | Self::EmptyTrash { .. } => level::SAFEGUARDS,
            Self::Renew { .. }
            | Self::Purge { .. }
            | Self::CancelPurge { .. }
            | Self::Reclaim { .. } => level::OWNERSHIP,
            Self::ChangeMembers(_) | Self::EndMemberChange { .. } => level::MEMBERS,
            Self::Volume(_) => level::VOLUME_RECORDS,
            Self::Declare { declaration: it, .. } if !it.confirmed_losses.is_empty() => {
                level::VOLUME_RECORDS
            }
            Self::Declare { declaration: it, .. }
                if it.names_owners || !it.placements.is_empty() =>
            {
                level::PLACEMENTS
            }
            Self::Declare { declaration: it, .. } if !it.imports.is_empty() => level::IMPORTS,
            Self::Declare { .. } => level::DESIRED_STATE,
            Self::AdoptGone { .. } => level::ADOPTION,
            Self::Heal(_) => level::HEALING,
            Self::Client(_) => level::CLIENT_RECORDS,
            Self::Secret(_) => level::SECRETS,
            Self::Drill(_) => level::LIVE_DRILLS,
            Self::DrillLog(_) | Self::PlanElection { .. } => level::DRILL_RESULTS,
            Self::Restore(RestoreCommand::Concede(_) | RestoreCommand::Claim { .. }) => {
                level::RIVAL_STATUS
            }
            Self::Restore(_) => level::RESTORE_HOLDS,
            Self::Token(command) if command.needs_self_management() => level::SELF_MANAGEMENT,
            Self::Token(_) => level::JOIN_TOKENS,
            Self::BindAgent { .. } | Self::SetAgentPrincipal { .. } => level::HARDENING,
            _ => level::FIRST,
        }
    }
}

impl Rule {
    /// Returns the feature level that introduced this rule.
    #[must_use]
    pub fn required_level(&self) -> u32 {
        match self {
            Self::Quota(_) | Self::Weights(_) | Self::Maintenance(_) => level::FIRST,
            Self::Settings(_) => level::SELF_MANAGEMENT,
            Self::Principal(update) if update.is_for_files() => level::ROTATED_SECRETS,
            Self::Principal(update) if update.is_for_frameworks() => level::SELF_MANAGEMENT,
            Self::Principal(update) if update.is_for_drills() => level::DRILL_PRINCIPALS,
            Self::Principal(update) if update.is_for_healing() => level::HEALING,
            Self::Principal(update) if update.more_roles.is_empty() => level::PRINCIPALS,
            Self::Principal(_) | Self::Team(_) => level::TEAMS,
            Self::Acls(_) => level::SECURITY,
            Self::Guard(_) => level::OWNER_GUARD,
        }
    }
}

/// The data that a framework sends when it subscribes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The framework's name, principal, roles and capabilities.
    pub info: FrameworkInfo,
    /// Roles for which the framework wants no offers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub suppressed: BTreeSet<Role>,
    /// The encoded `mesos.v1.scheduler.OfferConstraints`, or empty.
    #[serde(default, skip_serializing_if = "RawMessage::is_empty")]
    pub constraints: RawMessage,
}

/// One period in which a framework is disconnected. A timeout that was proposed for a different
/// period is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The epoch of the subscription that ended.
    pub epoch: u64,
    /// Cluster time at which the framework is removed.
    pub deadline: Timestamp,
}
