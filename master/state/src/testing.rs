//! Access for tests, which link this crate and see only public items. Optimized builds omit it.

use std::sync::Arc;

use resources::cluster::quota::Quota;
use resources::containers::persistent::PersistentMap;
use resources::resource::value::Scalar;
use resources::types::id::AgentId;
use resources::types::role::Role;

use crate::{Agent, OperationRecord, State};

pub fn agent_mut<'a>(state: &'a mut State, id: &AgentId) -> Option<&'a mut Agent> {
    state.agent_mut(id)
}

pub fn quotas_mut(state: &mut State) -> &mut PersistentMap<Role, Arc<Quota>> {
    &mut state.cluster.quotas
}

pub fn refresh_sums(state: &mut State) {
    state.refresh_sums();
}

/// Returns the kept sums of a resource: what is unclaimed, and what is owed to other roles.
pub fn unclaimed_and_owed(state: &State, role: &Role, name: &str) -> (Scalar, Scalar) {
    let sums = state.current_sums();
    (sums.unclaimed.get(name), sums.owed_to_others(role, name))
}

/// Adds or replaces a settled operation, and evicts none.
pub fn push_settled(state: &mut State, record: OperationRecord) {
    let id = record.operation_id.clone();
    state.operations.records.put(Arc::new(record));
    state.operations.records.make_evictable(id);
}
