//! Scheduler calls and events, independent of HTTP. The API layer has already run every check that
//! needs no offers or sessions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::message::AgentInfo;
use resources::cluster::machine::Unavailability;
use resources::set::Resources;
use resources::task::ExecutorName;
use resources::task::framework::FrameworkInfo;
use resources::types::id::{
    AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Principal, StreamId, TaskId, UpdateId,
};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use thiserror::Error;

use super::request::ProposeFailure;
use crate::allocator::obstacle::Finding;
use crate::state::command::accept::{Accept, Step};
use crate::state::command::{Notice, SourceAddr, Subscription};

/// A validated and authorized SUBSCRIBE call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscribeRequest {
    /// The framework's id, if it is resubscribing.
    pub framework_id: Option<FrameworkId>,
    /// The framework info, suppressed roles and constraints.
    pub subscription: Subscription,
    /// The authenticated caller, if any.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// A new id for the stream.
    pub stream_id: StreamId,
}

/// A validated scheduler call other than SUBSCRIBE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchedulerCall {
    /// The calling framework.
    pub framework_id: FrameworkId,
    /// The value of the `Mesos-Stream-Id` header.
    pub stream_id: Option<StreamId>,
    /// The authenticated caller, if any.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// The body of the call.
    pub request: SchedulerRequest,
}

/// The body of a scheduler call. See docs/mesos/scheduler-api.md.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchedulerRequest {
    /// Remove the framework.
    Teardown,
    /// Accept offers.
    Accept {
        /// The offers to accept.
        offer_ids: Vec<OfferId>,
        /// The operations and launches, in order.
        steps: Vec<Step>,
        /// Duration of the filter for unused resources.
        refuse: Duration,
    },
    /// Use reserved resources without an offer. Only the scheduler of services makes this call, for
    /// the reservations of an instance.
    UseReserved(Box<Accept>),
    /// Ask for offers of exactly these resources, at the cost of other frameworks' offers. Only the
    /// scheduler of services makes this call.
    Demand(Vec<Demand>),
    /// Decline offers.
    Decline {
        /// The offers to decline.
        offer_ids: Vec<OfferId>,
        /// Duration of the filter.
        refuse: Duration,
    },
    /// Clear filters and resume offers for these roles; empty means all.
    Revive(BTreeSet<Role>),
    /// Stop offers for these roles; empty means all.
    Suppress(BTreeSet<Role>),
    /// Kill a task.
    Kill {
        /// The task to kill.
        task_id: TaskId,
        /// The task's agent according to the framework.
        agent_id: Option<AgentId>,
        /// Grace period before the task is killed forcibly.
        grace: Option<Duration>,
    },
    /// Shut down an executor.
    Shutdown {
        /// The executor's agent.
        agent_id: AgentId,
        /// The executor to shut down.
        executor_id: ExecutorId,
    },
    /// Acknowledge a task status.
    Acknowledge {
        /// The agent that sent the status.
        agent_id: AgentId,
        /// The task of the status.
        task_id: TaskId,
        /// The id of the status update.
        uuid: UpdateId,
    },
    /// Acknowledge an operation status.
    AcknowledgeOperation {
        /// The id that the framework gave the operation.
        framework_operation_id: OperationId,
        /// The id of the status update.
        uuid: UpdateId,
    },
    /// Reconcile these tasks, each with its agent according to the framework; empty means all.
    Reconcile(Vec<(TaskId, Option<AgentId>)>),
    /// Reconcile these operations; empty means all.
    ReconcileOperations(Vec<(OperationId, Option<AgentId>)>),
    /// Send a message to an executor.
    Message {
        /// The executor's agent.
        agent_id: AgentId,
        /// The receiving executor.
        executor_id: ExecutorId,
        /// The payload.
        data: RawMessage,
    },
    /// Update the framework info.
    Update(Box<Subscription>),
    /// Accept or decline inverse offers.
    RespondToInverseOffers {
        /// The inverse offers.
        offer_ids: Vec<OfferId>,
        /// Whether the framework agrees to vacate the agents.
        is_accepted: bool,
        /// Duration of the filter.
        refuse: Duration,
    },
    /// REQUEST, which is ignored as in Mesos.
    Request,
}

/// The agent, role and resources that one instance of a service needs in an offer.
pub type Demand = (AgentId, Role, Resources);

/// The reason why a scheduler call failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SchedulerError {
    /// No such framework.
    #[error("Framework cannot be found")]
    UnknownFramework,
    /// The framework belongs to another principal.
    #[error("{0}")]
    WrongPrincipal(String),
    /// The framework has no open stream.
    #[error("Framework is not subscribed")]
    NotSubscribed,
    /// The stream id is missing or is not the current one.
    #[error("{0}")]
    WrongStream(String),
    /// The state rejected the call, such as an UPDATE_FRAMEWORK of an immutable field.
    #[error("{0}")]
    Invalid(String),
    /// The call did not reach consensus.
    #[error(transparent)]
    Propose(ProposeFailure),
}

/// An event for a scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchedulerEvent {
    /// The framework is subscribed. Its capabilities determine how later events are encoded.
    Subscribed(FrameworkId, Arc<FrameworkInfo>),
    /// Not sent to the scheduler: later events are encoded for this new info.
    Updated(Arc<FrameworkInfo>),
    /// A periodic keepalive.
    Heartbeat,
    /// New offers.
    Offers(Vec<Offer>),
    /// An offer was rescinded.
    Rescind(OfferId),
    /// Machines that the framework uses are scheduled for maintenance.
    InverseOffers(Vec<InverseOffer>),
    /// An inverse offer was rescinded.
    RescindInverse(OfferId),
    /// A status update, failure or error. The stream closes after an error.
    Notice(Box<Notice>),
    /// A message from an executor.
    Message {
        /// The executor's agent.
        agent_id: AgentId,
        /// The sending executor.
        executor: ExecutorName,
        /// The payload.
        data: RawMessage,
    },
}

/// Resources of an agent that a framework may use, until they are rescinded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The offer's id, which is never reused.
    pub offer_id: OfferId,
    /// The receiving framework.
    pub framework_id: FrameworkId,
    /// The role that the resources are allocated to.
    pub role: Role,
    /// The agent with the resources.
    pub agent_id: AgentId,
    /// The agent's info.
    pub agent: Arc<AgentInfo>,
    /// The resources, in unallocated form. A shared volume appears once.
    pub resources: Resources,
    /// The framework's executors on the agent.
    pub executor_ids: Vec<ExecutorId>,
    /// The agent's scheduled maintenance window, if any.
    pub unavailability: Option<Unavailability>,
}

/// A request that a framework vacate an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InverseOffer {
    /// The inverse offer's id, which is never reused.
    pub offer_id: OfferId,
    /// The receiving framework.
    pub framework_id: FrameworkId,
    /// The agent to vacate.
    pub agent_id: AgentId,
    /// The agent's info.
    pub agent: Arc<AgentInfo>,
    /// The agent's maintenance window.
    pub unavailability: Unavailability,
}

/// A framework's response to an inverse offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InverseOfferResponse {
    /// The agent to vacate.
    pub agent_id: AgentId,
    /// The responding framework.
    pub framework_id: FrameworkId,
    /// Whether the framework accepted.
    pub is_accepted: bool,
    /// Wall time of the response.
    pub at: Timestamp,
}

/// A request to explain why a framework gets no offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainRequest {
    /// The framework to check.
    pub framework_id: FrameworkId,
    /// The agents to check.
    pub agents: Vec<AgentId>,
}

/// The allocator's findings, or the reason why this master cannot answer.
pub type Findings = Result<Vec<Finding>, ProposeFailure>;
