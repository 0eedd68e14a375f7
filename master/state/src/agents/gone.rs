//! Agents that an operator marked gone. Their tasks and operations end, their reservations and
//! volumes are dropped, and their work directories cannot register unless an operator adopts them
//! (`adoption.rs`). Only the most recent records keep their list of resources.

use std::sync::Arc;

use agent_protocol::message::AgentInfo;
use resources::set::Resources;
use resources::task::{StatusReason, TaskState};
use resources::types::id::{AgentId, CheckpointId};
use resources::types::time::Timestamp;

use super::adoption::Retained;
use crate::command::records::OperationRecord;
use crate::command::rejection::Rejection;
use crate::command::{Change, Code, Effect, Message, Response, limits};
use crate::frameworks::tasks::dedup_capacity_changes;
use crate::values::OperationState;
use crate::{Moment, State};

/// An agent that was marked gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GoneAgent {
    /// Position among all gone agents, from 0.
    pub number: u64,
    /// The agent's former id.
    pub agent_id: AgentId,
    /// The agent's work directory, which cannot register.
    pub checkpoint_id: CheckpointId,
    /// The agent's info from its last registration.
    pub info: Arc<AgentInfo>,
    /// Wall time at which the agent was marked gone, for display.
    pub at: Timestamp,
    /// The agent's reservations and volumes. Empty for all but the most recently gone agents.
    pub resources: Resources,
    /// Cleared with `resources`, and empty if the agent was marked below `level::ADOPTION`.
    pub(crate) retained: Vec<Retained>,
}

impl State {
    /// Marks an agent gone. Idempotent.
    pub(crate) fn mark_gone(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        if self.agents.gone.contains_key(agent_id) {
            return Ok((Response::Done, Vec::new()));
        }
        self.known_agent(agent_id)?;
        Ok((Response::Done, dedup_capacity_changes(self.remove_as_gone(now, agent_id))))
    }

    pub(super) fn remove_as_gone(&mut self, now: Moment, agent_id: &AgentId) -> Vec<Effect> {
        let state = TaskState::GoneByOperator;
        let cause = (StatusReason::AgentRemovedByOperator, Code::AgentGone);
        let mut effects = self.end_all_tasks(now, agent_id, |_| state, cause);
        let Some(agent) = self.agents.by_id.get(agent_id).cloned() else { return effects };
        for (process, entry) in agent.stopping.iter() {
            effects.extend(self.notify_ended(agent_id, process, &entry.holds, state, now.wall));
        }
        let unsettled = agent.pending.values().filter(|record| !record.is_settled());
        let settled =
            unsettled.map(|record| settle_as_gone(record, now.wall, self.level)).collect();
        effects.extend(self.record_settled(settled));
        let older = self.older_copies(agent_id, &Vec::from_iter(agent.total.volumes()));
        self.extend_trash(now, older);
        let in_doubt = self.names_in_doubt(agent_id);
        self.agents.by_id.remove(agent_id);
        self.agents.by_checkpoint.remove(&agent.checkpoint_id);
        let retained = self.retain_for_adoption(&agent, &in_doubt);
        self.revoke_tokens_of(&agent);
        let resources = agent.total.checkpointed();
        for resource in resources.iter() {
            let (agent_id, resource) = (agent_id.clone(), Box::new(resource.clone()));
            effects.push(Effect::Change(if resource.is_persistent_volume() {
                Change::VolumeGone { agent_id, resource }
            } else {
                Change::ReservationGone { agent_id, resource }
            }));
        }
        self.insert_gone(GoneAgent {
            number: self.agents.gone.size() as u64,
            agent_id: agent_id.clone(),
            checkpoint_id: agent.checkpoint_id.clone(),
            info: Arc::clone(&agent.info),
            at: now.wall,
            resources,
            retained,
        });
        effects.push(Effect::Change(Change::AgentGone(agent_id.clone())));
        effects.extend(self.notify_agent_lost(agent_id));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        effects
    }

    /// Stores a gone agent and clears the resources of the oldest one beyond the limit.
    pub(crate) fn insert_gone(&mut self, gone: GoneAgent) {
        let (number, agent_id) = (gone.number, gone.agent_id.clone());
        self.agents.gone_checkpoints.insert_mut(gone.checkpoint_id.clone(), agent_id.clone());
        self.agents.gone_order.insert_mut(number, agent_id.clone());
        self.agents.gone.insert_mut(agent_id, Arc::new(gone));
        let Some(oldest) = number.checked_sub(limits::GONE_AGENTS_REMEMBERED_MAX) else { return };
        if let Some(id) = self.agents.gone_order.get(&oldest).cloned()
            && let Some(gone) = self.agents.gone.get_mut(&id)
        {
            let gone = Arc::make_mut(gone);
            (gone.resources, gone.retained) = (Resources::new(), Vec::new());
        }
    }

    /// Drops a record and renumbers the later ones, because a snapshot stores only their order.
    pub(super) fn remove_gone(&mut self, gone: &GoneAgent) {
        let agents = &mut self.agents;
        agents.gone.remove_mut(&gone.agent_id);
        agents.gone_checkpoints.remove_mut(&gone.checkpoint_id);
        let count = agents.gone.size() as u64;
        for number in gone.number..count {
            let id = agents.gone_order.get(&(number + 1)).expect("numbers have no gaps").clone();
            Arc::make_mut(agents.gone.get_mut(&id).expect("both maps have it")).number = number;
            agents.gone_order.insert_mut(number, id);
        }
        agents.gone_order.remove_mut(&count);
    }
}

/// Settles an order whose agent is gone. The status is sent once and needs no acknowledgement.
fn settle_as_gone(record: &OperationRecord, wall: Timestamp, level: u32) -> Arc<OperationRecord> {
    Arc::new(OperationRecord {
        state: OperationState::GoneByOperator,
        settled_at: Some(wall),
        message: Some(Message::from(Code::AgentGone).at_level(level)),
        ..record.clone()
    })
}
