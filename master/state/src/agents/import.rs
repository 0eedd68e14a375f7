//! Admits an agent whose work directory was imported from Mesos. It keeps its id, because
//! frameworks find their volumes by it.
//!
//! The import counts as the agent's first order. Whenever the log lacks the imported objects, for
//! example after a restore from an earlier backup, the agent is therefore ahead of the log, and an
//! operator can reconcile it like any other.

use agent_protocol::message::Registration;
use resources::operation::conversion::apply_imported;
use resources::types::id::AgentId;

use super::Agent;
use crate::{Code, State};

impl State {
    /// Returns the agent's id in Mesos, unless it is taken or this cluster could issue it later.
    pub(super) fn imported_id(&self, registration: &Registration) -> Option<AgentId> {
        let id = mesos_id(registration)?;
        let is_ours = id.as_str().starts_with(&format!("{}-S", self.cluster_id()?));
        (!is_ours && !self.is_agent_id_taken(id)).then(|| id.clone())
    }
}

impl Agent {
    /// Records the imported objects of a new agent if they match its digest, and returns whether
    /// they do.
    pub(super) fn adopt_imported(&mut self, registration: &Registration) -> bool {
        let imported = registration.imported.as_ref();
        let total = imported.and_then(|imported| apply_imported(&self.base, imported).ok());
        let Some(total) = total.filter(|it| it.has_digest(registration.resources_digest)) else {
            return false;
        };
        self.total = total;
        self.confirmed_seq = registration.applied_seq;
        self.next_seq = registration.applied_seq.next();
        true
    }
}

/// Returns the alarm for an agent that could not keep its Mesos id.
pub(super) fn id_alarm(id: &AgentId, registration: &Registration) -> Option<Code> {
    let mesos_id = mesos_id(registration).filter(|mesos_id| *mesos_id != id)?;
    Some(Code::MesosIdTaken(id.clone(), mesos_id.clone()))
}

fn mesos_id(registration: &Registration) -> Option<&AgentId> {
    registration.imported.as_ref().and(registration.agent_id.as_ref())
}
