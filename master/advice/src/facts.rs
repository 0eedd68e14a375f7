//! Everything that the advice is derived from.

use std::collections::BTreeSet;
use std::sync::Arc;

use edge::auth::{Authorizer, Viewer};
use master_leader::leader::types::view::{Leadership, View};
use master_leader::state::services::Service;
use master_leader::state::services::holdings::Holdings;
use master_services::instance::Context;
use master_services::memory::Memory;
use resources::containers::persistent::PersistentMap;
use resources::types::id::{AgentId, CheckpointId};

use crate::schedulers::Refusals;

/// The scheduler's memory of each service after its last pass.
pub type Memories = PersistentMap<String, Arc<Memory>>;

/// What one master knows at one moment, and who asks.
pub struct Facts<'a> {
    /// The state, the sessions and the time.
    pub view: &'a View,
    /// The access rules.
    pub authorizer: &'a Authorizer,
    /// The caller's read permissions.
    pub viewer: Viewer<'a>,
    /// Empty unless this master leads.
    pub memories: Memories,
    /// The work directories of the gone agents that have called this master recently.
    pub returned: BTreeSet<CheckpointId>,
    /// The subscriptions that this master has refused.
    pub refusals: Arc<Refusals>,
}

impl Facts<'_> {
    /// Returns whether this master leads. A follower has no sessions, and would take every agent
    /// for lost.
    #[must_use]
    pub const fn is_leader(&self) -> bool {
        matches!(self.view.leadership, Leadership::Leading { .. })
    }

    /// Reads a service with what this master knows of its agents.
    pub fn with_context<T>(
        &self,
        service: &Service,
        read: impl FnOnce(&Context<'_>, &Memory) -> T,
    ) -> T {
        // A stale read on a follower shows what the log says.
        let (view, is_leader) = (self.view, self.is_leader());
        let memory = if is_leader {
            self.memories.get(service.name()).cloned().unwrap_or_default()
        } else {
            Arc::new(Memory::of_follower(service))
        };
        let is_connected = |id: &AgentId| {
            let is_present = || view.state.agent(id).is_some_and(|it| it.presence.is_present());
            if is_leader { view.is_connected(id) } else { is_present() }
        };
        let context = Context {
            state: &view.state,
            holdings: &Holdings::of(&view.state, service.name()),
            service,
            is_connected: &is_connected,
            has_registered: &|id| view.has_registered(id),
            lapse: &|task| view.lapse(task),
            is_outdated: &|id| view.is_outdated(id),
            features: &|id| view.features(id),
            disks: &|agent| view.disks(agent),
            now: view.now,
        };
        read(&context, &memory)
    }
}
