//! The holds on one agent after a restore of the masters. `addons/restore/` sets and lifts them.

use resources::containers::persistent::PersistentMap;
use resources::resource::Resource;
use resources::set::Resources;
use serde::{Deserialize, Serialize};

use crate::agents::Agent;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::values::Doubt;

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

/// The reason for the holds on an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HoldCause {
    /// An operator has restored the masters, or confirmed that they went back in time.
    #[default]
    Restore,
    /// It says that it is ahead of the log.
    OwnClaim,
    /// Another agent says so, which only delays deletions here.
    OtherClaim,
}

impl HoldCause {
    fn is_restore(&self) -> bool {
        *self == Self::Restore
    }
}

/// The holds on an agent as a whole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgentHold {
    pub(crate) stage: Stage,
    /// Whether an operator finished the restore without this agent.
    pub(crate) is_skipped: bool,
    /// Whether the trash, leases, purges and ended moves remove nothing.
    pub(crate) holds_deletions: bool,
    #[serde(default, skip_serializing_if = "HoldCause::is_restore")]
    pub(crate) cause: HoldCause,
}

/// The result of comparing a copy with its rivals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ruling {
    InDoubt(Doubt),
    /// The stamps have decided, and an operator may still confirm or overrule that.
    Settled,
}

/// The holds on an agent and its volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holds {
    pub(crate) agent: AgentHold,
    /// Volumes that may have become the current copy after the backup.
    pub(crate) changed: PersistentMap<VolumeName, ()>,
    /// Volumes that may be outdated, on which no task may start.
    pub(crate) withheld: PersistentMap<VolumeName, ()>,
    /// Empty below `level::COPY_STATES`, and so the rules that read it need no gate.
    pub(crate) rulings: PersistentMap<VolumeName, Ruling>,
}

impl Agent {
    /// Returns how far the masters have caught up with the agent since they were restored.
    #[must_use]
    pub fn restore_stage(&self) -> Stage {
        self.ownership.holds.agent.stage
    }

    /// Returns whether the agent has yet to register with the restored masters.
    pub fn is_awaited(&self) -> bool {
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
    pub fn has_holds(&self) -> bool {
        self.ownership.holds != Holds::default()
    }

    /// Returns why a copy may be outdated. Those of a skipped agent count as recorded until it
    /// returns, so that their instances can be recovered.
    pub(crate) fn doubt(&self, volume: &Resource) -> Option<Doubt> {
        let Holds { agent, withheld, rulings, .. } = &self.ownership.holds;
        if withheld.is_empty() || agent.is_skipped {
            return None;
        }
        let name = volume_name(volume).filter(|name| withheld.contains_key(name))?;
        Some(match rulings.get(&name) {
            Some(Ruling::InDoubt(doubt)) => *doubt,
            Some(Ruling::Settled) | None => Doubt::Unreported,
        })
    }

    pub(crate) fn is_possibly_outdated(&self, resource: &Resource) -> bool {
        volume_name(resource).is_some_and(|name| self.ownership.holds.withheld.contains_key(&name))
    }

    /// Returns the volumes of which another agent may have a newer copy.
    pub(crate) fn possibly_outdated(&self) -> Resources {
        let names = self.ownership.holds.withheld.keys();
        names.filter_map(|(role, id)| self.total.find_volume(role, id)).collect()
    }
}
