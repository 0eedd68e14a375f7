//! The effects of a command: messages for the leader to send, and changes for event subscribers.

use std::fmt;
use std::sync::Arc;

use agent_protocol::message::Instruction;
use resources::cluster::machine::MachineId;
use resources::resource::Resource;
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, FrameworkId, MasterId, OperationId, Seq, Term,
};
use resources::types::role::Role;

use super::notice::{FeedbackState, Notice};
use crate::command::records::{OperationRecord, Task};
use crate::values::{
    CopyChange, LeaseWarning, Loss, OperationState, Presence, PurgeId, SafeguardChange, Scope,
    TransactionId, TransactionState, describe,
};

/// An action for the leader to take after a command. Effects are not stored: a new leader derives
/// what it must resend from the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this operation's order to its agent.
    Order(Arc<OperationRecord>),
    /// Acknowledge to the agent that its outcomes through this order are replicated.
    Acknowledge(AgentId, Seq),
    /// Send a connected agent its changed sync status.
    Resync(AgentId),
    /// Send an instruction to the agent, after all earlier orders.
    Instruct(AgentId, Box<Instruction>),
    /// Send a notice to the framework.
    Notify(FrameworkId, Box<Notice>),
    /// Count a framework's operation of this type that ended without an order.
    CountRefusal(&'static str, FeedbackState),
    /// Update the allocator, because the agent's total or free resources changed.
    CapacityChanged(AgentId),
    /// Publish a change to event subscribers.
    Change(Change),
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Order(record) => {
                let OperationRecord { agent_id, seq, operation, .. } = &**record;
                write!(f, "order {agent_id} #{seq} {}", describe(operation))
            }
            Self::Acknowledge(agent_id, upto) => write!(f, "acknowledge {agent_id} upto {upto}"),
            Self::Resync(agent_id) => write!(f, "resync {agent_id}"),
            Self::Instruct(agent_id, instruction) => write!(f, "instruct {agent_id} {instruction}"),
            Self::Notify(framework_id, notice) => write!(f, "notify {framework_id} {notice}"),
            Self::CountRefusal(name, state) => write!(f, "count {name} {state}"),
            Self::CapacityChanged(agent_id) => write!(f, "capacity of {agent_id} changed"),
            Self::Change(change) => change.fmt(f),
        }
    }
}

/// A state change that is published to event subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The cluster id was set.
    ClusterFormed(ClusterId),
    /// A leader started its term.
    LeaderAnnounced(MasterId, Term),
    /// A new agent registered.
    AgentAdded(AgentId, CheckpointId),
    /// An agent's record changed.
    AgentUpdated(AgentId),
    /// An agent continues under a new id.
    AgentSuperseded {
        /// The previous id.
        old: AgentId,
        new: AgentId,
    },
    /// An agent exceeded its ping timeout.
    AgentAway(AgentId),
    /// An agent returned from the given absence.
    AgentReturned(AgentId, Presence),
    /// An agent's absence timed out.
    AgentUnreachable(AgentId),
    /// An agent shut down gracefully.
    AgentUnregistered(AgentId),
    /// An agent was marked gone. Follows the events for its reservations and volumes.
    AgentGone(AgentId),
    /// An absent agent was garbage-collected.
    AgentForgotten(AgentId),
    /// A reservation was dropped because its agent was marked gone.
    ReservationGone {
        /// The gone agent.
        agent_id: AgentId,
        /// The reserved resource.
        resource: Box<Resource>,
    },
    /// A volume was dropped because its agent was marked gone.
    VolumeGone {
        /// The gone agent.
        agent_id: AgentId,
        /// The volume.
        resource: Box<Resource>,
    },
    /// An operation reached a terminal state.
    OperationSettled(OperationId, OperationState),
    /// A transaction changed state because one of its operations settled.
    TransactionUpdated(TransactionId, TransactionState),
    /// A framework subscribed or resubscribed.
    FrameworkSubscribed(FrameworkId),
    /// A framework's info or suppressed roles changed.
    FrameworkUpdated(FrameworkId),
    /// A framework's stream ended.
    FrameworkDisconnected(FrameworkId),
    /// A framework was removed.
    FrameworkRemoved(FrameworkId),
    /// A task was launched.
    TaskAdded(Arc<Task>),
    /// A task changed state.
    TaskUpdated(Arc<Task>),
    /// UPDATE_QUOTA or REMOVE_QUOTA changed the quotas of these roles.
    QuotaUpdated(Vec<Role>),
    /// SET_QUOTA gave these roles a quota.
    QuotaSet(Vec<Role>),
    /// The maintenance schedule was replaced, which affects these agents.
    MaintenanceScheduled(Vec<AgentId>),
    /// An agent's machine went down. Its tasks are lost, and it cannot register until the machine
    /// is up.
    AgentShutDown(AgentId),
    /// Machines are up again.
    MachinesUp(Vec<MachineId>),
    /// The weights of these roles changed.
    WeightsUpdated(Vec<Role>),
    /// The access control lists changed.
    AclsReplaced,
    /// The role guard of a role was turned on or off.
    GuardUpdated(Role),
    /// Volumes were protected, unprotected, trashed or restored.
    SafeguardChanged(Box<SafeguardChange>),
    /// The state of a volume's copy changed.
    CopyChanged(Box<CopyChange>),
    /// A volume's current copy went while it could not be used.
    LossRecorded(Arc<Loss>),
    /// A loss was confirmed, or the volume has a current copy again.
    LossCleared(Arc<Loss>),
    /// A reservation's lease expires soon unless it is renewed.
    LeaseExpiring(Box<LeaseWarning>),
    /// A purge started.
    PurgeStarted(PurgeId, Arc<Scope>),
    /// A purge finished on one agent.
    PurgeAgentFinished(PurgeId, AgentId),
    /// A purge was cancelled.
    PurgeCancelled(PurgeId),
    /// An alarm was raised.
    AlarmRaised(String),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterFormed(id) => write!(f, "cluster {id} formed"),
            Self::LeaderAnnounced(id, term) => write!(f, "master {id} leads term {term}"),
            Self::AgentAdded(id, checkpoint) => write!(f, "agent {id} added for {checkpoint}"),
            Self::AgentUpdated(id) => write!(f, "agent {id} updated"),
            Self::AgentSuperseded { old, new } => write!(f, "agent {old} goes on as {new}"),
            Self::AgentAway(id) => write!(f, "agent {id} is away"),
            Self::AgentReturned(id, _) => write!(f, "agent {id} is back"),
            Self::AgentUnreachable(id) => write!(f, "agent {id} is unreachable"),
            Self::AgentUnregistered(id) => write!(f, "agent {id} has unregistered"),
            Self::AgentGone(id) => write!(f, "agent {id} is gone"),
            Self::AgentForgotten(id) => write!(f, "agent {id} is forgotten"),
            Self::ReservationGone { agent_id, resource } => {
                write!(f, "reservation gone with {agent_id}: {resource}")
            }
            Self::VolumeGone { agent_id, resource } => {
                write!(f, "volume gone with {agent_id}: {resource}")
            }
            Self::OperationSettled(id, state) => write!(f, "operation {id} {state}"),
            Self::TransactionUpdated(id, state) => write!(f, "transaction {id} {state}"),
            Self::FrameworkSubscribed(id) => write!(f, "framework {id} subscribed"),
            Self::FrameworkUpdated(id) => write!(f, "framework {id} updated"),
            Self::FrameworkDisconnected(id) => write!(f, "framework {id} disconnected"),
            Self::FrameworkRemoved(id) => write!(f, "framework {id} removed"),
            Self::TaskAdded(task) => write!(f, "task {} added", task.full_name()),
            Self::TaskUpdated(task) => write!(f, "task {} {}", task.full_name(), task.state),
            Self::QuotaUpdated(roles) => write!(f, "quota of {} updated", names(roles)),
            Self::QuotaSet(roles) => write!(f, "quota of {} set", names(roles)),
            Self::MaintenanceScheduled(agents) => {
                write!(f, "maintenance scheduled")?;
                agents.iter().try_for_each(|id| write!(f, " {id}"))
            }
            Self::AgentShutDown(id) => write!(f, "agent {id} shut down with its machine"),
            Self::MachinesUp(machines) => {
                write!(f, "machines up")?;
                machines.iter().try_for_each(|machine| write!(f, " {machine}"))
            }
            Self::WeightsUpdated(roles) => write!(f, "weight of {} updated", names(roles)),
            Self::AclsReplaced => f.write_str("access control lists replaced"),
            Self::GuardUpdated(role) => write!(f, "role guard of {role} updated"),
            Self::SafeguardChanged(change) => write!(f, "{change} on {}", change.agent_id),
            Self::CopyChanged(change) => change.fmt(f),
            Self::LossRecorded(it) => write!(f, "volume {}/{} {it}", it.name.0, it.name.1),
            Self::LossCleared(it) => write!(f, "loss of {}/{} cleared", it.name.0, it.name.1),
            Self::LeaseExpiring(warning) => {
                let (id, LeaseWarning { agent_id, left, .. }) =
                    (warning.reservation_id(), &**warning);
                write!(f, "reservation {id} on {agent_id} expires in {left:?}")
            }
            Self::PurgeStarted(id, scope) => write!(f, "purge {id} of {scope} started"),
            Self::PurgeAgentFinished(id, agent_id) => {
                write!(f, "purge {id} is through with {agent_id}")
            }
            Self::PurgeCancelled(id) => write!(f, "purge {id} cancelled"),
            Self::AlarmRaised(text) => write!(f, "ALARM {text}"),
        }
    }
}

fn names(roles: &[Role]) -> String {
    let names: Vec<&str> = roles.iter().map(Role::as_str).collect();
    names.join(", ")
}
