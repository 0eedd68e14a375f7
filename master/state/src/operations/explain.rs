//! Explains why operations would be rejected on an agent, and which reservations hold the missing
//! resources. It uses the early check in `dry_run.rs` and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, Principal};

use super::dry_run::{OperationRequest, RequestKind};
use crate::State;
use crate::command::limits;
use crate::command::rejection::Rejection;

/// The reason that an agent cannot run the requested operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationExplanation {
    /// The first check that fails.
    pub rejection: Rejection,
    /// The agent's reserved resources of the missing kinds, for any role.
    pub reserved: Vec<Resource>,
}

impl State {
    /// Returns why the operations would be rejected on this agent, or `None` if they would be
    /// accepted. Several operations are checked as a transaction.
    #[must_use]
    pub fn explain(
        &self,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        operations: &[Operation],
    ) -> Option<OperationExplanation> {
        let request = OperationRequest {
            principal,
            if_versions: BTreeMap::new(),
            operations: operations.iter().map(|operation| (agent_id, operation)).collect(),
            kind: if operations.len() == 1 {
                RequestKind::Single
            } else {
                RequestKind::Transaction
            },
        };
        let rejection = self.check(&request).err()?;
        let reserved = self.reserved_of_missing(agent_id, &rejection);
        Some(OperationExplanation { rejection, reserved })
    }

    fn reserved_of_missing(&self, agent_id: &AgentId, rejection: &Rejection) -> Vec<Resource> {
        let Rejection::Insufficient { wanted, .. } = rejection.root() else { return Vec::new() };
        let Some(agent) = self.agent(agent_id) else { return Vec::new() };
        let names: BTreeSet<&str> = wanted.iter().map(|wanted| wanted.name.as_str()).collect();
        let is_missing = |entry: &Resource| names.contains(entry.name.as_str());
        let reserved = agent.total.iter().filter(|entry| entry.is_reserved() && is_missing(entry));
        reserved.take(limits::BLOCKING_OBJECTS_MAX).cloned().collect()
    }
}
