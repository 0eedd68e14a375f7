//! Counters of the leader's activity since the process started. Only metrics read them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use resources::containers::persistent::PersistentMap;
use resources::task::TaskState;
use resources::types::id::{AgentId, FrameworkId};

use crate::leader::types::scheduler::SchedulerRequest;
use crate::state::command::{Change, FeedbackState};
use crate::state::operations::OperationState;

/// Counters of this master's activity as leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Offer counters for all frameworks.
    pub offers: OfferCounts,
    /// Offer counters per framework, dropped when the framework is removed.
    pub by_framework: PersistentMap<FrameworkId, OfferCounts>,
    /// Registrations that went through the log: new or changed agents.
    pub agents_registered: u64,
    /// Re-registrations of unchanged agents.
    pub agents_reregistered: u64,
    /// Agent state transitions.
    pub agents: AgentCounts,
    /// Framework subscriptions and resubscriptions.
    pub frameworks_subscribed: u64,
    /// Operation outcomes, by Mesos operation name.
    pub operations: BTreeMap<&'static str, OperationCounts>,
    /// Task transitions, by new state.
    pub tasks: BTreeMap<TaskState, u64>,
    /// Scheduler calls, by Mesos call name.
    pub calls: BTreeMap<&'static str, u64>,
    /// Task status updates received from agents.
    pub status_updates: u64,
    /// Other messages from agents and frameworks.
    pub messages: MessageCounts,
    pub queues: QueueLengths,
    pub cycles: CycleStats,
    /// The time from this master's last election until its state was current.
    pub takeover_time: Duration,
}

/// Counters of messages from agents and frameworks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageCounts {
    /// Messages that reached the core outside a term.
    pub dropped: u64,
    /// Agent sessions and framework subscriptions with an authenticated principal.
    pub authenticated: u64,
    /// Subscriptions with a framework id.
    pub resubscriptions: u64,
    /// Streams that their scheduler closed.
    pub streams_closed: u64,
    /// Launch operations in ACCEPT calls.
    pub launches: u64,
    pub executor_exits: u64,
    pub statuses: Deliveries,
    pub acknowledgements: Deliveries,
    pub to_executors: Deliveries,
    pub to_frameworks: Deliveries,
}

/// Counters of relayed messages. One is invalid if its task or its recipient is missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deliveries {
    pub valid: u64,
    pub invalid: u64,
}

impl Deliveries {
    pub(super) fn record(&mut self, is_valid: bool) {
        self.valid += u64::from(is_valid);
        self.invalid += u64::from(!is_valid);
    }
}

/// The lengths of the event loop's queues at the last tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueLengths {
    /// Published as `master/event_queue_http_requests`.
    pub calls: usize,
    /// Published as `master/event_queue_messages`.
    pub agent_messages: usize,
    /// Published as `master/event_queue_dispatches`.
    pub applied_entries: usize,
    /// Commands that wait for a log entry. Published as `registrar/queued_operations`.
    pub proposals: usize,
}

/// Statistics of allocation cycles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CycleStats {
    pub runs: u64,
    /// The durations of the ticks that ran a cycle.
    pub times: RecentTimes,
    /// The times by which cycles were overdue.
    pub delays: RecentTimes,
}

/// The last 512 durations, oldest first. A timer's metrics appear with its first sample.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecentTimes(pub VecDeque<Duration>);

impl RecentTimes {
    const SAMPLES_MAX: usize = 512;

    /// Adds a sample, and drops the oldest if there are too many.
    pub fn record(&mut self, time: Duration) {
        if self.0.len() == Self::SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(time);
    }
}

/// Counters of agent state transitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AgentCounts {
    /// Agents marked away after one ping timeout of silence.
    pub marked_away: u64,
    /// Agents that reconnected before they were marked unreachable.
    pub reconnected: u64,
    /// Agents that reconnected after being unreachable or unregistered.
    pub returned: u64,
    /// Agents marked unreachable.
    pub unreachable: u64,
    /// Unreachable agents that never re-registered with this leader.
    pub not_recovered: u64,
    /// Agents that unregistered themselves.
    pub unregistered: u64,
    /// Agents marked gone by an operator.
    pub gone: u64,
    /// Absent agents removed by garbage collection.
    pub forgotten: u64,
}

impl Counts {
    /// Returns a framework's counters. Their map is persistent, because each tick publishes a copy.
    pub(super) fn of_framework(&mut self, id: &FrameworkId) -> &mut OfferCounts {
        if !self.by_framework.contains_key(id) {
            self.by_framework.insert_mut(id.clone(), OfferCounts::default());
        }
        self.by_framework.get_mut(id).expect("inserted above")
    }
}

/// Counters of offer outcomes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OfferCounts {
    /// Offers sent to frameworks.
    pub sent: u64,
    /// Offers accepted by frameworks.
    pub accepted: u64,
    /// Offers declined by frameworks.
    pub declined: u64,
    /// Offers rescinded by the leader.
    pub rescinded: u64,
}

/// Counters of operation outcomes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// Operations that their agent made durable.
    pub finished: u64,
    /// Operations that failed on their agent.
    pub failed: u64,
    /// Operations abandoned because their agent was marked gone.
    pub gone: u64,
    /// Operators' operations rejected by validation against the state.
    pub rejected: u64,
    /// Frameworks' operations that ended as OPERATION_ERROR, whether or not they had an id.
    pub error: u64,
    /// Frameworks' operations whose agent could not take them.
    pub dropped: u64,
}

impl Counts {
    pub(crate) fn record_outcome(&mut self, name: &'static str, state: OperationState) {
        let counts = self.operations.entry(name).or_default();
        match state {
            OperationState::Pending => {}
            OperationState::Finished => counts.finished += 1,
            OperationState::Failed => counts.failed += 1,
            OperationState::GoneByOperator => counts.gone += 1,
        }
    }
    pub(super) fn record_change(
        &mut self,
        change: &Change,
        has_returned: impl Fn(&AgentId) -> bool,
    ) {
        if let Change::AgentUnreachable(agent_id) = change
            && !has_returned(agent_id)
        {
            self.agents.not_recovered += 1;
        }
        let AgentCounts {
            marked_away,
            reconnected,
            returned,
            unreachable,
            not_recovered: _,
            unregistered,
            gone,
            forgotten,
        } = &mut self.agents;
        let count = match change {
            Change::AgentAway(_) => marked_away,
            Change::AgentReturned(_, previous) if previous.is_counted() => reconnected,
            Change::AgentReturned(..) => returned,
            Change::AgentUnreachable(_) => unreachable,
            Change::AgentUnregistered(_) => unregistered,
            Change::AgentGone(_) => gone,
            Change::AgentForgotten(_) => forgotten,
            Change::ClusterFormed(_)
            | Change::LeaderAnnounced(..)
            | Change::AgentAdded(..)
            | Change::AgentUpdated(_)
            | Change::AgentSuperseded { .. }
            | Change::ReservationGone { .. }
            | Change::VolumeGone { .. }
            | Change::OperationSettled(..)
            | Change::TransactionUpdated(..)
            | Change::FrameworkSubscribed(_)
            | Change::FrameworkDisconnected(_)
            | Change::FrameworkUpdated(_)
            | Change::FrameworkRemoved(_)
            | Change::TaskAdded(..)
            | Change::TaskUpdated(..)
            | Change::QuotaUpdated(_)
            | Change::QuotaSet(_)
            | Change::WeightsUpdated(_)
            | Change::MaintenanceScheduled(_)
            | Change::AgentShutDown(_)
            | Change::MachinesUp(_)
            | Change::AclsReplaced
            | Change::GuardUpdated(_)
            | Change::LeaseExpiring(_)
            | Change::SafeguardChanged(_)
            | Change::CopyChanged(_)
            | Change::LossRecorded(_)
            | Change::LossCleared(_)
            | Change::PurgeStarted(..)
            | Change::PurgeAgentFinished(..)
            | Change::PurgeCancelled(_)
            | Change::AlarmRaised(_) => return,
        };
        *count += 1;
    }
    pub(crate) fn record_rejection(&mut self, name: &'static str) {
        self.operations.entry(name).or_default().rejected += 1;
    }
    pub(super) fn record_refusal(&mut self, name: &'static str, state: FeedbackState) {
        let counts = self.operations.entry(name).or_default();
        if state == FeedbackState::Dropped { counts.dropped += 1 } else { counts.error += 1 }
    }
    pub(super) fn record_task_state(&mut self, state: TaskState) {
        *self.tasks.entry(state).or_default() += 1;
    }
    pub(super) fn record_call(&mut self, name: &'static str) {
        *self.calls.entry(name).or_default() += 1;
    }
}

impl SchedulerRequest {
    /// Returns the Mesos name of the call.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Teardown => "TEARDOWN",
            Self::Accept { .. } | Self::UseReserved(_) => "ACCEPT",
            Self::Decline { .. } => "DECLINE",
            Self::Revive(_) => "REVIVE",
            Self::Suppress(_) => "SUPPRESS",
            Self::Kill { .. } => "KILL",
            Self::Shutdown { .. } => "SHUTDOWN",
            Self::Acknowledge { .. } => "ACKNOWLEDGE",
            Self::AcknowledgeOperation { .. } => "ACKNOWLEDGE_OPERATION_STATUS",
            Self::Reconcile(_) => "RECONCILE",
            Self::ReconcileOperations(_) => "RECONCILE_OPERATIONS",
            Self::Message { .. } => "MESSAGE",
            Self::Update(_) => "UPDATE_FRAMEWORK",
            Self::RespondToInverseOffers { is_accepted: true, .. } => "ACCEPT_INVERSE_OFFERS",
            Self::RespondToInverseOffers { is_accepted: false, .. } => "DECLINE_INVERSE_OFFERS",
            Self::Request | Self::Demand(_) => "REQUEST",
        }
    }
}
