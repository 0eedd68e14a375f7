//! The messages between master and agent, as domain types. Their wire format is in
//! `holdfast/agent.proto`; `docs/develop/agent-protocol.md` describes the protocol.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use resources::cluster::attribute::Attribute;
use resources::cluster::capability::Features;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::{ExecutorName, StatusUpdate, TaskReport};
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, FrameworkId, Incarnation, OperationId, Seq, TaskId, Term,
    UpdateId,
};
use resources::types::raw_message::RawMessage;
use serde::{Deserialize, Serialize};

use crate::backup::{BackupReport, BackupWork};
use crate::copy::{CopyReport, Stamping, VolumeFacts};
use crate::disk::FailedDisk;
use crate::heartbeat::Heartbeat;
use crate::transfer::{JOB_PREFIX, Scheme, Transfer, TransferReport};
use crate::usage::UsageReport;

/// A fencing token that identifies a leader, compared field by field. An agent rejects a lower
/// fence, and persists a higher one before it acts on the session's first message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fence {
    /// Always equal in comparisons: an agent of another cluster is rejected before fencing.
    pub cluster_id: ClusterId,
    /// Incremented by each restore from backup.
    pub incarnation: Incarnation,
    /// The leader's term.
    pub term: Term,
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.cluster_id, self.incarnation, self.term)
    }
}

/// An operation for one agent to execute. Sequence numbers have no gaps per agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The sequence number.
    pub seq: Seq,
    /// The id of the operation.
    pub operation_id: OperationId,
    /// The operation to execute.
    pub operation: Operation,
    /// What to record about its volumes. Older masters send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamping: Option<Box<Stamping>>,
    /// The volumes that have a uid to record or files to keep. Older masters send none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub facts: Vec<VolumeFacts>,
}

impl Order {
    /// Creates an order without a stamping or facts.
    #[must_use]
    pub const fn new(seq: Seq, operation_id: OperationId, operation: Operation) -> Self {
        Self { seq, operation_id, operation, stamping: None, facts: Vec::new() }
    }

    /// Returns whether it has the id that a job of the masters gives its orders, which ends with
    /// the order's own number. A caller may choose any id, so this is no proof of its origin.
    #[must_use]
    pub fn is_from_job(&self) -> bool {
        let id = self.operation_id.as_str();
        id.starts_with(JOB_PREFIX) && id.ends_with(&format!(".{}", self.seq.0))
    }
}

/// The result of an order. An order can fail on the agent, for example a CREATE or a launch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Executed and checkpointed.
    Finished,
    /// Failed without changing the disk.
    Failed {
        /// The agent's error message.
        reason: String,
    },
}

/// An order that the agent has executed and the master has not yet acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderResult {
    /// The order's sequence number.
    pub seq: Seq,
    /// The id of its operation.
    pub operation_id: OperationId,
    /// The result.
    pub outcome: Outcome,
}

/// An agent's self-description. It changes only on restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentInfo {
    /// Name shown to users and frameworks.
    pub hostname: String,
    /// Host of its HTTP address.
    pub host: String,
    /// Port of its HTTP address.
    pub port: u16,
    /// Software version.
    pub version: String,
    /// Attributes for placement.
    pub attributes: Vec<Attribute>,
    /// The resources from the command line, without dynamic reservations or volumes.
    pub resources: Arc<[Resource]>,
    /// The part of `resources` that the machine no longer has. It stays declared because it was
    /// reserved or in use at the agent's start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shortfall: Vec<Resource>,
    /// The fault domain, if one is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Box<Domain>>,
}

/// The fault domain of a master or an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    /// The region, such as a data centre.
    pub region: String,
    /// The zone within the region, such as a rack.
    pub zone: String,
}

/// The first message of a session: the agent's identity and progress. Idempotent on
/// `checkpoint_id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Identifies the work directory, which owns the reservations and volumes.
    pub checkpoint_id: CheckpointId,
    /// Incremented at each agent start. Distinguishes a restart from a cloned disk.
    pub boot_counter: u64,
    /// The previously assigned agent id, if any.
    pub agent_id: Option<AgentId>,
    /// The highest fence it has stored.
    pub fence: Option<Fence>,
    /// The agent's self-description.
    pub info: AgentInfo,
    /// The last executed order.
    pub applied_seq: Seq,
    /// `Resources::reported_digest` of the agent's total at `applied_seq`.
    pub resources_digest: u128,
    /// Unacknowledged results, in ascending order.
    pub settled: Vec<OrderResult>,
    /// Volumes whose directory is missing, has been replaced or is on a failed disk, sorted by
    /// role and id.
    pub unavailable: Vec<Resource>,
    /// The leader logs this instead of a long `unavailable`: a bit for each volume of the total at
    /// `applied_seq`, lowest bit first. Agents never send it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_bits: Vec<u8>,
    /// Disks that return errors or are read-only. Older agents send none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_disks: Vec<FailedDisk>,
    /// Running tasks and unacknowledged terminal tasks, sorted by framework and task id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskReport>,
    /// Running executors, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub executors: Vec<ExecutorName>,
    /// The reservations and volumes that the agent has imported from Mesos, until a cluster has
    /// admitted it. `agent_id` is then its id in Mesos.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<Vec<Resource>>,
    /// The stamps of all volumes, sorted by role and id. Older agents send none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<CopyReport>,
    /// The last resource version that a leader of the fence's incarnation has sent it. It is logged
    /// only together with `ahead_of`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_version: Option<u64>,
    /// The term of a leader that has found the agent ahead of its log. Agents never send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ahead_of: Option<Term>,
    /// A random number that distinguishes this process from one started on a copy of its work
    /// directory. Only the leader needs it, so it is not logged. Older agents send none.
    #[serde(skip)]
    pub process_nonce: Option<u64>,
    /// The protocol with which the agent serves transfers; `None` if its release has none. Only the
    /// leader needs it.
    #[serde(skip)]
    pub transfer_scheme: Option<Scheme>,
    /// The features that the agent supports. Only the leader needs them.
    #[serde(skip)]
    pub features: Features,
}

/// The masters' record of an agent, from which it rebuilds a lost checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRecord {
    /// The registration that the rebuilt checkpoint should lead to. It has no tasks.
    pub registration: Registration,
    /// All resources at the registration's `applied_seq`.
    pub total: Vec<Resource>,
    /// The last order that the agent may have executed.
    pub issued_seq: Seq,
}

/// A message from an agent to the master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentMessage {
    /// Opens the session.
    Register(Box<Registration>),
    /// Orders up to `upto` are durable; those in `exceptions` failed.
    Report {
        /// The last durable order; covers all earlier ones.
        upto: Seq,
        /// Orders that failed since the last acknowledgement, with their errors.
        exceptions: BTreeMap<Seq, String>,
    },
    /// Requests retransmission after a gap in the sequence.
    Resend {
        /// First missing order.
        from: Seq,
    },
    /// The agent's full resources, in reply to `SendTotal`.
    Total {
        /// The last order included in the total.
        applied_seq: Seq,
        /// All resources, operations applied.
        resources: Vec<Resource>,
    },
    /// Reply to a ping.
    Pong,
    /// Task status updates. Each is retried until acknowledged, one at a time per task.
    Statuses(Vec<StatusUpdate>),
    /// The progress of a transfer. Sent only for a transfer that a master has assigned.
    Transfer(TransferReport),
    /// The progress of backup work. Sent only for work that a master has assigned.
    Backup(Box<BackupReport>),
    /// Executors that exited.
    Exited(Vec<ExecutorExit>),
    /// A message from an executor to its scheduler, delivered at most once.
    FrameworkMessage {
        /// The sender.
        executor: ExecutorName,
        /// The payload.
        data: RawMessage,
    },
    /// The agent is leaving, and has reported all its tasks as terminal. Retried until confirmed.
    Unregister,
    /// The usage of all measured volumes. Replaces the previous report of the session.
    Usage(UsageReport),
    /// Confirms the last statuses of the agent's instances, with these exceptions.
    Heartbeat(Box<Heartbeat>),
}

/// An executor exit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorExit {
    /// The executor that exited.
    pub executor: ExecutorName,
    /// The exit status, as returned by `wait(2)`.
    pub status: i32,
}

/// The reason for stopping an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// It will start again on the same volumes.
    #[default]
    Restart,
    /// It will start on another agent, with its data.
    Move,
    /// It leaves the service, or is replaced by an empty one.
    Remove,
}

impl StopReason {
    /// Returns the value of `HOLDFAST_STOP`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Move => "move",
            Self::Remove => "remove",
        }
    }
}

/// The input of an instance's stop command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopNotice {
    /// The value of `HOLDFAST_STOP`.
    pub reason: StopReason,
    /// The value of `HOLDFAST_INSTANCES` at the time of the stop.
    pub instances: u32,
}

impl fmt::Display for StopNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} instances", self.reason.as_str(), self.instances)
    }
}

/// One attempt at a service's `members.join` or `members.leave`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCommand {
    /// Increases with each attempt. A task runs each number once.
    pub number: u64,
    /// The shell command.
    pub script: String,
    /// The variables that describe its subject, in addition to those of the task.
    pub environment: BTreeMap<String, String>,
    /// The time after which it has failed.
    pub timeout: Duration,
}

/// A request from the leader that is not a sequenced order. It may be delivered more than once, and
/// a new leader can derive it from the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Instruction {
    /// Kills a task.
    Kill {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task to kill.
        task_id: TaskId,
        /// The grace period. `None` uses the task's own kill policy.
        grace: Option<Duration>,
        /// For an instance. `None` means a restart, with the count that the task started with.
        stop: Option<StopNotice>,
    },
    /// Runs a command in an instance, whose status then has the result.
    RunMemberCommand {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task to run it in.
        task_id: TaskId,
        /// The command.
        command: Box<MemberCommand>,
    },
    /// Shuts down an executor and its tasks.
    ShutDownExecutor(ExecutorName),
    /// Shuts down everything of a removed framework. Its statuses need no acknowledgement.
    ShutDownFramework(FrameworkId),
    /// Updates a framework's info.
    UpdateFramework {
        /// The framework that changed.
        framework_id: FrameworkId,
        /// The new `mesos.v1.FrameworkInfo`, including its id.
        info: RawMessage,
    },
    /// Acknowledges a status update, so that the agent can send the next.
    AcknowledgeStatus {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task of the update.
        task_id: TaskId,
        /// The acknowledged update.
        uuid: UpdateId,
    },
    /// Asks for a task's last status, which the masters lack although it was acknowledged.
    RepeatStatus {
        /// The task's framework.
        framework_id: FrameworkId,
        /// The task of the status.
        task_id: TaskId,
    },
    /// A message from a scheduler to an executor, delivered at most once.
    ExecutorMessage {
        /// The recipient.
        executor: ExecutorName,
        /// The payload.
        data: RawMessage,
    },
}

impl fmt::Display for Instruction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill { framework_id, task_id, grace, stop } => {
                write!(f, "kill {framework_id}/{task_id}")?;
                stop.map_or(Ok(()), |stop| write!(f, " ({stop})"))?;
                grace.map_or(Ok(()), |grace| write!(f, " within {grace:?}"))
            }
            Self::RunMemberCommand { framework_id, task_id, command } => {
                write!(f, "run member command {} in {framework_id}/{task_id}", command.number)
            }
            Self::ShutDownExecutor(name) => write!(f, "shut down executor {name}"),
            Self::ShutDownFramework(id) => write!(f, "shut down framework {id}"),
            Self::UpdateFramework { framework_id, info: _ } => {
                write!(f, "update framework {framework_id}")
            }
            Self::AcknowledgeStatus { framework_id, task_id, uuid } => {
                write!(f, "acknowledge {framework_id}/{task_id} #{uuid}")
            }
            Self::RepeatStatus { framework_id, task_id } => {
                write!(f, "repeat the status of {framework_id}/{task_id}")
            }
            Self::ExecutorMessage { executor, data } => {
                write!(f, "message to {executor}, {} bytes", data.as_bytes().len())
            }
        }
    }
}

/// A message from the master to an agent. Each is sent with the leader's fence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MasterMessage {
    /// The agent is registered under this id.
    Welcome {
        /// The assigned agent id.
        agent_id: AgentId,
        /// Time between pings.
        ping_interval: Duration,
        /// Number of missed pings after which the agent looks for another leader.
        pings_missed_max: u32,
    },
    /// The registration is rejected.
    Refused {
        /// The reason, for the agent's log.
        reason: String,
        /// Whether the agent should retry or exit.
        retry: Retry,
        /// Whether the agent is permanently gone and must kill its tasks.
        end_tasks: bool,
        /// Minimum delay before the next attempt. `None` uses the agent's own backoff.
        retry_after: Option<Duration>,
    },
    /// Orders to execute in sequence.
    Orders(Vec<Order>),
    /// The results are replicated, so the agent may discard them.
    Acknowledge {
        /// The last acknowledged order; covers all earlier ones.
        upto: Seq,
    },
    /// Requests the agent's full resources after a digest mismatch.
    SendTotal,
    /// An instruction, to be handled after the orders sent before it.
    Instruct(Instruction),
    /// The unregistration is replicated, so the agent may exit.
    Unregistered,
    /// An operator has accepted the agent's resources as authoritative. If its total has this
    /// digest, the agent continues the sequence from `applied_seq`. Sent before any later order,
    /// possibly repeatedly.
    Adopt {
        /// The last order that counts as executed.
        applied_seq: Seq,
        /// Digest of the accepted total, for `Resources::has_digest`.
        digest: u128,
    },
    /// All transfers of the agent. It stops any other. Sent only if the agent supports them.
    Transfers(Vec<Transfer>),
    /// All backup work of the agent. It stops any other. Sent only if the agent supports it.
    Backups(Vec<BackupWork>),
    /// The masters' progress, by which the agent can later show that they went back in time. Sent
    /// only if the agent supports it.
    Position {
        /// The leader's Raft term. After a rollback of the masters, the fence may have a later one.
        term: Term,
        /// The agent's resource version, which follows the log index of its last change.
        version: u64,
    },
    /// A liveness check.
    Ping,
    /// A ping that also lists the public addresses of all masters. Sent after the welcome and
    /// whenever the list changes.
    Masters(Vec<String>),
    /// A ping before which the agent checks these volumes. If one has become unavailable, it
    /// registers again instead of answering. An agent of 0.6.0 only answers.
    CheckVolumes(Vec<Resource>),
}

/// The action that a rejected agent takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Back off and try again.
    Later,
    /// Exit with status 1.
    Never,
    /// Another process serves a copy of this work directory: exit, and refuse to start again.
    Duplicate,
}
