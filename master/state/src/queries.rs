//! Read-only access to the state. Lookups are cheap unless their documentation says otherwise.

use std::sync::Arc;

use agent_protocol::message::{Instruction, Order};
use resources::types::id::{
    AgentId, CheckpointId, ClusterId, FrameworkId, Incarnation, MasterId, OperationId, Seq, TaskId,
};
use resources::types::time::Timestamp;

use super::agents::Agent;
use super::agents::gone::GoneAgent;
use super::command::OperationStatus;
use super::frameworks::Framework;
use super::frameworks::tasks::Task;
use super::operations::OperationRecord;
use super::operations::idempotency::KeyTable;
use super::operations::transactions::{TransactionId, TransactionRecord};
use super::{Alarm, LeaderRecord, State};

impl State {
    /// Returns the active feature level.
    #[must_use]
    pub const fn level(&self) -> u32 {
        self.level
    }
    /// Returns the cluster id, or `None` before the cluster is formed.
    #[must_use]
    pub const fn cluster_id(&self) -> Option<&ClusterId> {
        self.cluster_id.as_ref()
    }
    /// Returns the incarnation, which every restore from a backup increases.
    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }
    /// Returns whether the state was restored from a backup and no leader has started a new
    /// incarnation yet. Agents may then hold resources that the state lacks.
    #[must_use]
    pub const fn is_restored(&self) -> bool {
        self.is_restored
    }
    /// Returns the cluster time of the last applied entry.
    #[must_use]
    pub const fn clock(&self) -> Timestamp {
        self.clock
    }
    /// Returns the last announced leader.
    #[must_use]
    pub const fn leader(&self) -> Option<&LeaderRecord> {
        self.leader.as_ref()
    }
    /// Returns the public address that a master announced when it last led.
    #[must_use]
    pub fn advertised_address(&self, master_id: MasterId) -> Option<&str> {
        self.masters.get(&master_id).map(String::as_str)
    }
    /// Returns all agents by id, including unreachable and unregistered ones.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents.by_id.values().map(Arc::as_ref)
    }
    /// Like `agents`, but yields handles that the caller can keep.
    pub fn shared_agents(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.agents.by_id.values()
    }
    /// Returns the agents that count towards cluster capacity, by id.
    pub fn counted_agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents().filter(|agent| agent.is_counted())
    }
    /// Returns the unreachable agents, by id.
    pub fn unreachable_agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents().filter(|agent| agent.presence.unreachable_since().is_some())
    }
    /// Looks up an agent that was marked gone.
    #[must_use]
    pub fn gone_agent(&self, id: &AgentId) -> Option<&GoneAgent> {
        self.agents.gone.get(id).map(Arc::as_ref)
    }
    /// Returns the agents that were marked gone, oldest first.
    pub fn gone_agents(&self) -> impl Iterator<Item = &GoneAgent> {
        self.agents.gone_order.values().filter_map(|id| self.gone_agent(id))
    }
    /// Looks up a gone agent by its work directory.
    #[must_use]
    pub fn gone_agent_by_checkpoint(&self, checkpoint_id: &CheckpointId) -> Option<&GoneAgent> {
        self.gone_agent(self.agents.gone_checkpoints.get(checkpoint_id)?)
    }
    /// Returns the number of agents, excluding gone and forgotten ones.
    #[must_use]
    pub fn agents_len(&self) -> usize {
        self.agents.by_id.len()
    }
    /// Looks up an agent by id.
    #[must_use]
    pub fn agent(&self, id: &AgentId) -> Option<&Agent> {
        self.agents.by_id.get(id).map(Arc::as_ref)
    }
    /// Like `agent`, but returns a handle that outlives later changes to the state.
    #[must_use]
    pub fn shared_agent(&self, id: &AgentId) -> Option<Arc<Agent>> {
        self.agents.by_id.get(id).cloned()
    }
    /// Looks up an agent by its work directory.
    #[must_use]
    pub fn agent_by_checkpoint(&self, checkpoint_id: &CheckpointId) -> Option<&Agent> {
        self.agent(self.agents.by_checkpoint.get(checkpoint_id)?)
    }
    /// Returns pending and recently settled operations by id, excluding launches.
    pub fn operations(&self) -> impl Iterator<Item = &OperationRecord> {
        self.operations.records.values().map(Arc::as_ref)
    }
    /// Looks up an operation by id.
    #[must_use]
    pub fn operation(&self, id: &OperationId) -> Option<&OperationRecord> {
        self.operations.records.get(id).map(Arc::as_ref)
    }
    /// Like `operation`, but returns a handle that outlives later changes to the state.
    #[must_use]
    pub fn shared_operation(&self, id: &OperationId) -> Option<Arc<OperationRecord>> {
        self.operations.records.get(id).cloned()
    }
    /// Returns the retained transactions, by id.
    pub fn transactions(&self) -> impl Iterator<Item = &TransactionRecord> {
        self.operations.transactions.values().map(Arc::as_ref)
    }
    /// Looks up a transaction by id.
    #[must_use]
    pub fn transaction(&self, id: &TransactionId) -> Option<&TransactionRecord> {
        self.operations.transactions.get(id).map(Arc::as_ref)
    }
    /// Returns the table of idempotency keys.
    #[must_use]
    pub const fn keys(&self) -> &KeyTable {
        &self.operations.keys
    }
    /// Returns an agent's unconfirmed orders in sequence order. The leader can resend from here at
    /// any time, so a lost `Effect::Order` does no harm.
    pub fn outstanding(&self, agent_id: &AgentId) -> impl Iterator<Item = Order> + '_ {
        self.agent(agent_id).into_iter().flat_map(|agent| agent.outstanding(Seq(0)))
    }
    /// Returns the retained alarms, oldest first.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.iter()
    }
}

/// Frameworks and their tasks and operations.
impl State {
    /// Returns the frameworks that have not been removed, by id.
    pub fn frameworks(&self) -> impl Iterator<Item = &Framework> {
        self.frameworks.by_id.values().map(Arc::as_ref)
    }
    /// Looks up a framework that has not been removed.
    #[must_use]
    pub fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.by_id.get(id).map(Arc::as_ref)
    }
    /// Looks up a framework, including the recently removed ones.
    #[must_use]
    pub fn live_or_completed_framework(&self, id: &FrameworkId) -> Option<&Framework> {
        let completed = || self.frameworks.completed.get(self.frameworks.tombstones.get(id)?);
        self.frameworks.by_id.get(id).or_else(completed).map(Arc::as_ref)
    }
    /// Returns whether this framework was removed. Its id can never be used again.
    #[must_use]
    pub fn is_framework_removed(&self, id: &FrameworkId) -> bool {
        self.frameworks.tombstones.contains_key(id)
            || !self.frameworks.by_id.contains_key(id) && self.was_issued(id)
    }
    /// Returns the recently removed frameworks, oldest first.
    pub fn completed_frameworks(&self) -> impl Iterator<Item = &Framework> {
        self.frameworks.completed.values().map(Arc::as_ref)
    }
    /// Looks up a task that is live or whose terminal status is unacknowledged.
    #[must_use]
    pub fn task(&self, framework_id: &FrameworkId, task_id: &TaskId) -> Option<&Task> {
        self.framework(framework_id)?.tasks.get(task_id).map(Arc::as_ref)
    }
    /// Returns the instructions to send to an agent after its orders: kill tasks, stop processes,
    /// shut down removed frameworks and run `members` commands. Takes
    /// time linear in the agent's tasks and orders.
    pub fn instructions(&self, agent_id: &AgentId) -> impl Iterator<Item = Instruction> {
        let pending = self.agent(agent_id).map(|agent| self.pending_instructions(agent));
        self.with_service_instructions(agent_id, pending.unwrap_or_default())
    }
    /// Looks up an operation by its framework-assigned id, until its final status is acknowledged.
    #[must_use]
    pub fn framework_operation(
        &self,
        framework_id: &FrameworkId,
        framework_operation_id: &OperationId,
    ) -> Option<&OperationRecord> {
        self.operation(self.framework(framework_id)?.operations.get(framework_operation_id)?)
    }
    /// Returns the final operation statuses that a framework has not acknowledged, for resending.
    pub fn unacknowledged_statuses(
        &self,
        framework_id: &FrameworkId,
    ) -> impl Iterator<Item = OperationStatus> {
        let framework = self.framework(framework_id).into_iter();
        let records = framework.flat_map(|framework| framework.operations.values());
        let settled = records
            .filter_map(|id| self.operation(id))
            .filter(|record| record.is_settled() && !record.is_acknowledged);
        settled.filter_map(OperationRecord::status)
    }
}
