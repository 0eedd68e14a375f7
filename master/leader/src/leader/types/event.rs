//! The events that the core receives and the actions that it returns.

use std::collections::BTreeMap;
use std::fmt;

use agent_protocol::backup::BackupReport;
use agent_protocol::message::{AgentMessage, MasterMessage, Registration};
use agent_protocol::rivals::{Side, Sighting};
use agent_protocol::transfer::{Scheme, TransferReport};
use agent_protocol::usage::UsageReport;
use resources::cluster::capability::Features;
use resources::containers::trie::Trie;
use resources::resource::Resource;
use resources::types::id::{AgentId, FrameworkId, OperationId, Principal, Seq, StreamId, Term};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::request::{ProposeFailure, Request, RequestError, WaitError};
use super::scheduler::{
    ExplainRequest, Findings, SchedulerCall, SchedulerError, SchedulerEvent, SubscribeRequest,
};
use crate::leader::types::confirmation::Confirmation;
use crate::state::agents::reconcile::DiskState;
use crate::state::command::accept::Accept;
use crate::state::command::{CommandKind, Effect, Response, SourceAddr};
use crate::state::operations::OperationRecord;
use crate::state::reservations::safeguards::VolumeName;

macro_rules! tickets {
    ($($(#[$doc:meta])* $name:ident $letter:literal;)*) => { $(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($letter, "{}"), self.0)
            }
        }
    )* };
}

tickets! {
    /// Identifies a pending operator call within this process.
    CallId "c";
    /// Identifies a wait for an operation within this process.
    WaiterId "w";
    /// Identifies an agent stream within this process.
    SessionId "s";
    /// Identifies a pending scheduler call or explain request within this process.
    RequestId "a";
}

/// The origin of a proposal, which receives its outcome.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// An operator call.
    Call(CallId),
    /// A registering session.
    Session(SessionId),
    /// An agent's order confirmations.
    Report(AgentId),
    /// An agent's task status updates.
    Tasks(AgentId),
    /// A SUBSCRIBE call.
    Subscribe(RequestId),
    /// A scheduler call that is answered once it is applied.
    Scheduler(RequestId),
    /// A SUPPRESS or REVIVE call, also answered once it is applied.
    Suppress(RequestId, FrameworkId),
    /// An ACCEPT call.
    Accept(RequestId),
    /// The disconnection of frameworks whose streams closed.
    Disconnects,
    /// The alarm about an agent that has followed a later term.
    LaterTerm,
    /// Marking silent agents away.
    MarkAway,
    /// An agent's return, unreachability or completed drain.
    Presence(AgentId),
    /// An agent's unregistration.
    Unregister(SessionId),
    /// The removal of a framework after its failover timeout.
    Removal(FrameworkId),
    /// The first commands of a term.
    TermStart,
    /// The leader itself, which does not need the outcome.
    Internal,
}

/// A command that the core wants to propose. The proposer adds ids and timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proposal {
    /// Assign the cluster id.
    FormCluster,
    /// Announce the leader.
    AnnounceLeader,
    /// Register an agent.
    Register {
        /// Authenticated identity of the agent.
        principal: Option<Principal>,
        /// The agent's source address.
        source: SourceAddr,
        /// The registration message.
        registration: Box<Registration>,
    },
    /// Execute an operator request.
    Request(Box<Request>),
    /// Accept offers, under a new operation id.
    Accept {
        /// Authenticated identity of the scheduler.
        principal: Option<Principal>,
        /// The scheduler's source address.
        source: SourceAddr,
        /// The offered resources and the steps.
        accept: Box<Accept>,
    },
    /// Destroy a volume whose time in the trash has expired, under a new operation id.
    EmptyTrash {
        /// The volume's agent.
        agent_id: AgentId,
        /// The volume to destroy.
        volume: VolumeName,
        /// The deadline that expired.
        until: Timestamp,
    },
    /// Reclaim resources for expired leases and purges, under a new operation id.
    Reclaim {
        /// The agent to reclaim from.
        agent_id: AgentId,
    },
    /// Any other command that needs no operation id.
    Command {
        /// Authenticated identity of the caller.
        principal: Option<Principal>,
        /// The caller's source address, or `None` for the leader itself.
        source: Option<SourceAddr>,
        /// The command.
        kind: Box<CommandKind>,
    },
    /// Confirm an agent's orders.
    Confirm {
        /// The reporting agent.
        agent_id: AgentId,
        /// All orders up to this sequence number were processed.
        upto: Seq,
        /// The failed orders, with their errors.
        exceptions: BTreeMap<Seq, String>,
    },
    /// Record how an agent differs from the log.
    RecordDivergence {
        /// The diverged agent.
        agent_id: AgentId,
        /// Resources on the agent that the log lacks.
        foreign: Vec<Resource>,
        /// Resources in the log that the agent lacks.
        missing: Vec<Resource>,
        /// The state that the agent reported.
        held: DiskState,
    },
    /// Raise an alarm for operators.
    RaiseAlarm {
        /// The affected agent, if there is exactly one.
        agent_id: Option<AgentId>,
        /// The alarm message.
        text: String,
    },
}

/// An input to the core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This master became leader and has applied all entries of earlier terms.
    BecameLeader {
        /// The new term.
        term: Term,
        /// Wall time, for the statuses that the leader generates.
        wall: Timestamp,
    },
    /// This master lost leadership or is shutting down.
    SteppedDown,
    /// An operator call arrived.
    CallArrived {
        /// The id to reply to.
        call_id: CallId,
        /// The call.
        request: Box<Request>,
    },
    /// A caller started to wait for an operation.
    WaitArrived {
        /// The id to reply to.
        waiter_id: WaiterId,
        /// The operation.
        operation_id: OperationId,
    },
    /// A caller stopped waiting for an operation.
    WaitEnded {
        /// The id of the wait.
        waiter_id: WaiterId,
        /// The operation.
        operation_id: OperationId,
    },
    /// A proposal was committed and applied.
    Decided {
        /// The origin of the proposal.
        origin: Origin,
        /// The result of applying it.
        response: Response,
    },
    /// A proposal was not made, or its outcome is unknown.
    Undecided {
        /// The origin of the proposal.
        origin: Origin,
        /// The cause.
        failure: ProposeFailure,
    },
    /// An entry was applied.
    Applied {
        /// The entry's effects, in log order.
        effects: Vec<Effect>,
    },
    /// The requested read barrier completed.
    BarrierEnded {
        /// Whether this master was still the leader when the barrier started.
        passed: bool,
    },
    /// An agent opened a stream.
    SessionOpened {
        /// The new session.
        session_id: SessionId,
        /// Authenticated identity.
        principal: Option<Principal>,
        /// The agent's source address.
        address: SourceAddr,
    },
    /// An agent sent a message.
    AgentMessage {
        /// The agent's session.
        session_id: SessionId,
        /// The message.
        message: AgentMessage,
    },
    /// An agent stream closed or its queue overflowed.
    SessionClosed {
        /// The closed session.
        session_id: SessionId,
    },
    /// A SUBSCRIBE call arrived, and its stream is open.
    SubscribeArrived {
        /// The id to reply to.
        request_id: RequestId,
        /// The request.
        request: Box<SubscribeRequest>,
    },
    /// Any other scheduler call arrived.
    SchedulerCallArrived {
        /// The id to reply to.
        request_id: RequestId,
        /// The call.
        call: Box<SchedulerCall>,
    },
    /// An operator asked why a framework gets no offers.
    ExplainArrived {
        /// The id to reply to.
        request_id: RequestId,
        /// The framework and agents to check.
        request: Box<ExplainRequest>,
    },
    /// A scheduler stream closed or its queue overflowed.
    StreamEnded {
        /// The closed stream.
        stream_id: StreamId,
    },
    /// All pending input was delivered, so batched work can be flushed.
    InboxDrained,
    /// All masters support a feature level above the active one, which needs no operator to rise.
    LevelSupported {
        /// The highest level that all masters support.
        level: u32,
    },
    /// The public addresses of the masters, as the leader knows them now.
    MastersKnown {
        /// `host:port`, in the order of the masters' ids.
        addresses: Vec<String>,
    },
    /// These agents' sessions are in doubt, and are to be tested outside the schedule of pings.
    PingsRequested(Vec<AgentId>),
    /// An agent has met the masters of another incarnation.
    Sighted(Box<Sighting>),
    /// The leader's latest knowledge of members with another lineage.
    LineageKnown {
        /// Whether a member says that it was restored or recovered without this master.
        has_departed_member: bool,
    },
    /// The periodic timer fired.
    Tick {
        /// Whether a quorum answered within the longest election timeout.
        has_quorum: bool,
    },
}

/// An output of the core. The runtime executes actions in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Add a proposal to the next batch.
    Propose(Origin, Proposal),
    /// Answer an operator call. A rejection is an error, never an `Ok` response.
    Answer(CallId, Result<Response, RequestError>),
    /// Answer a wait for an operation.
    AnswerWait(WaiterId, Box<Result<OperationRecord, WaitError>>),
    /// Send a message to an agent.
    Send(SessionId, Box<MasterMessage>),
    /// Close an agent stream after its queued messages.
    Close(SessionId),
    /// Put this term, which the agent has already followed, in the fence of a session's messages.
    RaiseFence(SessionId, Term),
    /// Start a read barrier.
    StartBarrier,
    /// Answer a scheduler's call.
    AnswerScheduler(RequestId, Result<(), SchedulerError>),
    /// Answer an explain request.
    AnswerExplain(RequestId, Findings),
    /// Send an event to a scheduler.
    SendEvent(StreamId, Box<SchedulerEvent>),
    /// Close a scheduler stream after its queued events.
    EndStream(StreamId),
    /// Write a warning to the master's log.
    Warn(String),
}

/// An agent's live session, as readers see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionView {
    /// The protocol with which the agent serves transfers; `None` if its release has none.
    #[serde(skip)]
    pub transfer_scheme: Option<Scheme>,
    /// The features that the agent supports.
    #[serde(skip)]
    pub features: Features,
    /// The agent's latest reports of running moves.
    #[serde(skip)]
    pub transfers: Vec<TransferReport>,
    /// The agent's latest reports of running backup jobs.
    #[serde(skip)]
    pub backups: Vec<BackupReport>,
    /// The agent's Unix time minus the cluster time, at its heartbeats.
    #[serde(skip)]
    pub clock_offset_ms: Option<i64>,
    /// The roots of the disks whose last CREATE has failed, each with the cluster time of that.
    #[serde(skip)]
    pub failed_creates: Vec<(Option<String>, Timestamp)>,
    /// Cluster time at which the session became live.
    pub connected_at: Timestamp,
    /// The agent's source address.
    pub address: SourceAddr,
}

/// The agents that are or were connected to this leader. Clones share structure.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionViews {
    /// Live sessions.
    pub live: Trie<AgentId, SessionView>,
    /// Agents that have registered with this leader, live or not.
    pub registered: Trie<AgentId, Confirmation>,
    /// The last report of volume usage in each live session.
    pub usage: Trie<AgentId, UsageReport>,
    /// Whether an agent was ahead of the log at a feature level that cannot record that.
    pub are_deletions_paused: bool,
    /// The last contacts with silent agents.
    pub contacts: super::absence::LastContacts,
    /// The other incarnations that agents have reported in this term.
    pub rivals: Vec<Rival>,
}

/// The masters of another incarnation, as agents have reported them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rival {
    /// Their incarnation and address.
    pub side: Side,
    /// Cluster time of the last report.
    pub seen_at: Timestamp,
    /// The agents that follow them.
    pub agents: Trie<AgentId, ()>,
}
