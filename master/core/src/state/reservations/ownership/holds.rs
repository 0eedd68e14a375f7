//! The holds on one agent after a restore of the masters. `state/restore/` sets and lifts them.

use resources::containers::persistent::PersistentMap;
use resources::set::Resources;
use serde::{Deserialize, Serialize};

use crate::state::agents::Agent;
use crate::state::reservations::safeguards::VolumeName;

/// How far the masters have caught up with an agent since they were restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It has not registered.
    Awaited,
    /// It has registered, and an operator must reconcile it.
    Unreconciled,
    /// Its record is current.
    #[default]
    Current,
}

/// The holds on an agent as a whole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgentHold {
    pub(crate) stage: Stage,
    /// Whether an operator finished the restore without this agent.
    pub(crate) is_skipped: bool,
    /// Whether the trash, leases, purges and ended moves remove nothing.
    pub(crate) holds_deletions: bool,
}

/// The holds on an agent and its volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holds {
    pub(crate) agent: AgentHold,
    /// Volumes that may have become the current copy after the backup.
    pub(crate) changed: PersistentMap<VolumeName, ()>,
    /// Volumes that may be outdated, on which no task may start.
    pub(crate) withheld: PersistentMap<VolumeName, ()>,
}

impl Agent {
    /// Returns how far the masters have caught up with the agent since they were restored.
    #[must_use]
    pub fn restore_stage(&self) -> Stage {
        self.ownership.holds.agent.stage
    }

    /// Returns whether the agent has yet to register with the restored masters.
    pub(crate) fn is_awaited(&self) -> bool {
        self.restore_stage() == Stage::Awaited
    }

    /// Returns whether the agent has registered since a restore, and awaits its reconciliation.
    pub fn is_unreconciled(&self) -> bool {
        self.restore_stage() == Stage::Unreconciled
    }

    /// Returns whether scheduled deletions wait until an operator finishes a restore.
    #[must_use]
    pub fn holds_deletions(&self) -> bool {
        self.ownership.holds.agent.holds_deletions
    }

    /// Returns whether a restore holds back anything on the agent.
    pub(crate) fn has_holds(&self) -> bool {
        self.ownership.holds != Holds::default()
    }

    /// Returns the volumes of which another agent may have a newer copy.
    pub(crate) fn possibly_outdated(&self) -> Resources {
        let names = self.ownership.holds.withheld.keys();
        names.filter_map(|(role, id)| self.total.find_volume(role, id)).collect()
    }
}
