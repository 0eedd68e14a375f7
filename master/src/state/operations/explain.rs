//! Why what is wanted cannot be had on an agent: the refusal that the real call would get there
//! now, and who has reserved what is missing. Asks the early check of `dry_run.rs`, and writes
//! nothing. Next: `reservations.rs`.

use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, Principal};

use super::dry_run::{Asked, Together};
use crate::state::State;
use crate::state::command::limits;
use crate::state::command::rejection::Rejection;

/// Why an agent does not take what is wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    /// The first check that fails.
    pub rejection: Rejection,
    /// What the agent has of the kinds that are missing, reserved for whomever.
    pub reserved: Vec<Resource>,
}

impl State {
    /// What the real call would be refused for on this agent now; none when it would be accepted.
    /// Several operations are a transaction.
    #[must_use]
    pub fn explain(
        &self,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        operations: &[Operation],
    ) -> Option<Explained> {
        let asked = Asked {
            principal,
            if_versions: BTreeMap::new(),
            operations: operations.iter().map(|operation| (agent_id, operation)).collect(),
            together: if operations.len() == 1 { Together::No } else { Together::Yes },
        };
        let rejection = self.check(&asked).err()?;
        let reserved = self.reserved_of_missing(agent_id, &rejection);
        Some(Explained { rejection, reserved })
    }

    fn reserved_of_missing(&self, agent_id: &AgentId, rejection: &Rejection) -> Vec<Resource> {
        let Rejection::Insufficient { wanted, .. } = rejection.root() else { return Vec::new() };
        let Some(agent) = self.agent(agent_id) else { return Vec::new() };
        let names: BTreeSet<&str> = wanted.iter().map(|wanted| wanted.name.as_str()).collect();
        let is_missing = |held: &Resource| names.contains(held.name.as_str());
        let reserved = agent.total.iter().filter(|held| held.is_reserved() && is_missing(held));
        reserved.take(limits::BLOCKING_OBJECTS_MAX).cloned().collect()
    }
}
