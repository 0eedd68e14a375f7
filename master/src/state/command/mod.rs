//! What the log can ask of the state, and what comes back: commands, responses and effects,
//! all plain data. Log entries are a wire format: fields are only ever added, with
//! `#[serde(default)]`. Must not know who leads or how bytes travel. Next:
//! `command/response.rs`, `command/display.rs`, `effect.rs`.

pub mod accept;
pub mod audit;
pub mod audit_diff;
mod display;
pub mod effect;
pub mod level;
pub mod limits;
pub mod notice;
pub mod rejection;
mod response;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use resources::cluster::members::MemberChange;
use resources::cluster::message::{ExecutorExit, Registration};
use resources::operation::Operation;
use resources::resource::Resource;
use resources::task::StatusUpdate;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{
    AgentId, ClusterId, FrameworkId, Incarnation, MasterId, OperationId, Principal, Seq, TaskId,
    Term, UpdateId,
};
use resources::types::raw_message::Opaque;
use resources::types::role::Role;
use resources::types::shared_str::Text;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::accept::Accept;
pub use self::audit::{EdgeOutcome, EdgeRequest};
pub use self::effect::{Change, Effect};
pub use self::notice::{FeedbackState, Notice, OperationStatus};
pub use self::rejection::{RegistrationRefusal, Rejection};
pub use self::response::{Response, Standing};
use super::agents::presence::Away;
use super::agents::reconcile::{Choice, Held};
use super::cluster::members::{ChangeId, Outcome};
use super::cluster::rules::Rule;
pub use super::operations::idempotency::IdempotencyKey;
use super::operations::transactions::{Member, TransactionId};
use super::reservations::ownership::purges::{PurgeId, Scope};
use super::reservations::safeguards::{Care, VolumeName};

/// Where a command came from: `address:port` of the caller, or the name of this program's part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceAddr(pub Text);

impl fmt::Display for SourceAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One command of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Who asks; none when authentication is off or the cluster itself asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// Where it came from, for the audit.
    pub source: SourceAddr,
    /// The caller's own name for it: a repeat is answered and not executed again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<IdempotencyKey>,
    /// Versions that agents must not have moved from.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub if_versions: BTreeMap<AgentId, u64>,
    /// What is asked.
    pub kind: CommandKind,
}

/// What a command asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandKind {
    /// Give the cluster its id; the first command ever.
    FormCluster {
        /// A random id.
        cluster_id: ClusterId,
    },
    /// The first command of a term: who leads and where clients find it.
    TakeOffice {
        /// The leader.
        master_id: MasterId,
        /// Its public address.
        advertise: String,
        /// Its term.
        term: Term,
    },
    /// Admit an agent, or take note of what changed about a known one.
    RegisterAgent(Box<Registration>),
    /// Run an operation on an agent.
    Operate {
        /// Where.
        agent_id: AgentId,
        /// Its fresh name.
        operation_id: OperationId,
        /// What.
        operation: Operation,
    },
    /// Change what stands between volumes and their end: of all of them or of none.
    Safeguard {
        /// Where.
        agent_id: AgentId,
        /// Which.
        volumes: Vec<Resource>,
        /// How.
        care: Care,
    },
    /// Destroy a volume whose time in the trash is over.
    EmptyTrash {
        /// Where.
        agent_id: AgentId,
        /// The operation's fresh name.
        operation_id: OperationId,
        /// Which.
        volume: VolumeName,
        /// Only while it is this time that is over.
        until: Timestamp,
    },
    /// Begin the time to live of reservations anew.
    Renew {
        /// Where.
        agent_id: AgentId,
        /// Anything of each; amounts do not count.
        resources: Vec<Resource>,
    },
    /// Destroy and unreserve everything that is there now of a scope, as soon as each can be.
    Purge {
        /// What.
        scope: Scope,
    },
    /// Stop a purge.
    CancelPurge {
        /// Which.
        purge_id: PurgeId,
    },
    /// Do what leases and purges ask for on an agent by now.
    Reclaim {
        /// Where.
        agent_id: AgentId,
        /// A fresh name, after which its operations are named.
        name: OperationId,
    },
    /// Run several operations on one or many agents, all or none.
    Transact {
        /// Its fresh name.
        transaction_id: TransactionId,
        /// The operations, in order.
        members: Vec<Member>,
    },
    /// An agent has carried out its orders up to `upto`.
    Confirm {
        /// Who.
        agent_id: AgentId,
        /// Cumulative.
        upto: Seq,
        /// Those which failed, with the agent's words.
        exceptions: BTreeMap<Seq, String>,
    },
    /// How an agent whose digest differed differs, for the record.
    RecordDivergence {
        /// Who.
        agent_id: AgentId,
        /// What it holds and the log does not know.
        foreign: Vec<Resource>,
        /// What the log knows and it does not hold.
        missing: Vec<Resource>,
        /// What it holds, as a digest, and at which order.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        held: Option<Held>,
    },
    /// What becomes of each object that an agent holds otherwise than the log says. Nothing on
    /// its disk is touched.
    Reconcile {
        /// Who.
        agent_id: AgentId,
        /// What the operator saw: void when the agent holds something else by now.
        held: Held,
        /// One for each object that differs.
        choices: Vec<Choice>,
    },
    /// The masters were restored from a backup: what agents did after it is not in this log.
    NewIncarnation {
        /// Higher than every one before.
        incarnation: Incarnation,
    },
    /// Bring a feature level into force that all masters know.
    RaiseLevel {
        /// Higher than the one in force.
        level: u32,
    },
    /// Admit a framework, or take note of its new subscription. Ends an absence.
    Subscribe {
        /// The id that it was given, or any of the right form; none for a new one.
        framework_id: Option<FrameworkId>,
        /// What it says of itself.
        subscription: Box<Subscription>,
    },
    /// Take another info of a subscribed framework.
    UpdateFramework {
        /// Which.
        framework_id: FrameworkId,
        /// What it says of itself now.
        subscription: Box<Subscription>,
    },
    /// Change the roles that a framework wants no offers for.
    SetSuppressed {
        /// Which.
        framework_id: FrameworkId,
        /// All of them from now on.
        suppressed: BTreeSet<Role>,
    },
    /// Frameworks whose streams ended: the time of their failover begins. One that has
    /// subscribed again since, by its epoch, is left alone.
    Disconnect {
        /// Which, and the epoch of the stream that ended.
        frameworks: Vec<(FrameworkId, u64)>,
        /// Least time that each is given, whatever its own says: a new leader ends the streams
        /// of frameworks that did not leave.
        #[serde(default)]
        grace: Duration,
    },
    /// Remove a framework: TEARDOWN, or the end of its failover time.
    RemoveFramework {
        /// Which.
        framework_id: FrameworkId,
        /// Only while its absence is still this one; none for TEARDOWN.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        witness: Option<Absence>,
    },
    /// Use offered resources.
    Accept {
        /// Its fresh name.
        name: OperationId,
        /// What is accepted.
        accept: Box<Accept>,
    },
    /// End a task. It is asked of its agent until the task has ended.
    Kill {
        /// Whose.
        framework_id: FrameworkId,
        /// Which.
        task_id: TaskId,
        /// How long it may take to end by itself; its own policy when none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        grace: Option<Duration>,
    },
    /// What tasks and executors of an agent came to.
    UpdateTasks {
        /// Which agent.
        agent_id: AgentId,
        /// Changes of state, in order.
        updates: Vec<StatusUpdate>,
        /// Executors that ended.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        exited: Vec<ExecutorExit>,
    },
    /// The framework has a terminal status: the task may be forgotten.
    AcknowledgeTask {
        /// Whose.
        framework_id: FrameworkId,
        /// Which.
        task_id: TaskId,
        /// Which status.
        uuid: UpdateId,
    },
    /// The framework has the final status of its operation.
    AcknowledgeOperation {
        /// Whose.
        framework_id: FrameworkId,
        /// The framework's own name for it.
        own_id: OperationId,
        /// Which status.
        uuid: UpdateId,
    },
    /// Set what holds for the whole cluster.
    SetRule(Box<Rule>),
    /// Agents that were silent for one ping timeout. One that is not here is left alone.
    Depart {
        /// Which, and the cluster time at which each is unreachable.
        agents: Vec<(AgentId, Timestamp)>,
    },
    /// An agent is there although the log says that it is away.
    Return {
        /// Which.
        agent_id: AgentId,
        /// Only while it is away for this time.
        epoch: u64,
    },
    /// An agent has been away for too long.
    MarkUnreachable {
        /// Which.
        agent_id: AgentId,
        /// Only while its absence is still this one.
        witness: Away,
    },
    /// An agent has ended its tasks and leaves. What it holds waits for its return.
    Unregister {
        /// Which.
        agent_id: AgentId,
    },
    /// Give an agent up for good, with everything that it holds.
    MarkGone {
        /// Which.
        agent_id: AgentId,
    },
    /// Forget agents that nobody has seen for long and that nothing hangs on. One that is there
    /// again, or that something hangs on, is left alone.
    Forget {
        /// Which, and since when each is absent, in wall time.
        agents: Vec<(AgentId, Timestamp)>,
    },
    /// Offer nothing of an agent any longer.
    Deactivate {
        /// Which.
        agent_id: AgentId,
    },
    /// Offer an agent again that was deactivated or drained.
    Reactivate {
        /// Which.
        agent_id: AgentId,
    },
    /// Bind an agent to the principal of its session, unless it is bound already.
    BindAgent {
        /// The agent.
        agent_id: AgentId,
        /// The principal that it authenticated as.
        principal: Principal,
    },
    /// Move an agent to another principal.
    SetAgentPrincipal {
        /// The agent.
        agent_id: AgentId,
        /// The new principal; none removes the binding.
        principal: Option<Principal>,
    },
    /// Deactivate an agent and end its tasks.
    Drain {
        /// Which.
        agent_id: AgentId,
        /// How long a task may take to end by itself, at most; its own policy when none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max_grace: Option<Duration>,
        /// Whether it is marked gone once nothing is left.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        mark_gone: bool,
    },
    /// Nothing is left on a draining agent.
    CompleteDrain {
        /// Which.
        agent_id: AgentId,
    },
    /// Have whoever leads change the members, after the changes before this one.
    ChangeMembers(MemberChange),
    /// A change of the members is complete, or refused.
    EndMemberChange {
        /// Which.
        change_id: ChangeId,
        /// How it ended.
        outcome: Outcome,
    },
    /// Keep in the log what edges refused or only tried.
    RecordRequests {
        /// Of each kind one.
        requests: Vec<EdgeRequest>,
        /// How many more there were than are kept.
        #[serde(default)]
        omitted: u64,
    },
    /// Keep an alarm that was noticed outside of `apply`.
    RaiseAlarm {
        /// Whom it is about, if it is one agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        agent_id: Option<AgentId>,
        /// What was seen.
        text: String,
    },
}

impl CommandKind {
    /// The feature level with which this kind of command came: a kind that is new in a level names
    /// it here, so that it is not proposed before every master knows it.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "all others were there from the start")]
    pub fn needs(&self) -> u32 {
        match self {
            Self::SetRule(rule) => rule.needs(),
            Self::RecordRequests { requests, .. }
                if requests.iter().any(|it| it.outcome == EdgeOutcome::Begun) =>
            {
                level::TENURE
            }
            Self::RecordRequests { .. } => level::SECURITY,
            Self::Safeguard { .. } | Self::EmptyTrash { .. } => level::SAFEGUARDS,
            Self::Renew { .. }
            | Self::Purge { .. }
            | Self::CancelPurge { .. }
            | Self::Reclaim { .. } => level::TENURE,
            Self::ChangeMembers(_) | Self::EndMemberChange { .. } => level::MEMBERS,
            Self::BindAgent { .. } | Self::SetAgentPrincipal { .. } => level::HARDENING,
            _ => level::FIRST,
        }
    }
}

/// What a framework says when it subscribes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// Who it is.
    pub info: FrameworkInfo,
    /// Roles that it wants no offers for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub suppressed: BTreeSet<Role>,
    /// `mesos.v1.scheduler.OfferConstraints` as it was given; empty for none.
    #[serde(default, skip_serializing_if = "Opaque::is_empty")]
    pub constraints: Opaque,
}

/// A framework's absence: a timer that names another one is void.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// Of its subscriptions, which one ended.
    pub epoch: u64,
    /// Cluster time at which the framework is removed.
    pub deadline: Timestamp,
}
