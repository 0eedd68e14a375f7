//! The holds after a restore or recovery of the masters.
//!
//! A restored state lacks the end of the cluster's history. Agents report their resources, but not
//! which volumes were protected, trashed or moved, and an agent that joined later is unknown until
//! it connects. So only an operator can finish a restore. This module decides what waits until
//! then, and stores that with the agents (`reservations/ownership/holds.rs`).
//!
//! | held | query | until |
//! |---|---|---|
//! | scheduled deletions | `Agent::holds_deletions` | the restore is finished |
//! | starts on a volume | `Agent::withheld` | all agents have reported, and one copy is left |
//! | new volumes of instances | `State::start_hold` | the restore is finished |
//! | requests of teams | `Accounts::is_suspended` | the restore is finished |
//! | pending orders, stops of unknown tasks | `Agent::review_reason` | the agent is reconciled |
//!
//! - `agents.rs`: an agent's return and reconciliation
//! - `rollback.rs`: agents show that the masters went back in time, which sets fewer holds
//! - `stamps.rs`: stores the agents' stamps of their copies
//! - `copies.rs`: finds the volumes whose current copy is in doubt
//! - `instances.rs`: the reasons for which an instance waits
//! - `decisions.rs`: the stamps or an operator choose a copy, and an operator finishes the restore

mod agents;
mod copies;
mod decisions;
mod instances;
mod rollback;
mod stamps;

use std::collections::BTreeMap;
use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::resource::Resource;
use serde::{Deserialize, Serialize};

pub use self::copies::{Condition, Conflict, ReportedCopy};
pub use self::instances::StartHold;
pub use self::rollback::Evidence;
use super::services::{Lifecycle, TRASH_GRACE};
use crate::command::{CommandKind, Effect, level};
use crate::reservations::ownership::holds::{HoldCause, Holds, Ruling, Stage};
use crate::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::{Activation, Agent, AgentStatus, Moment, State};

/// The phase of an unfinished restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RestorePhase {
    /// Some agent has not reported its volumes, so every volume may be outdated.
    Collecting,
    /// All known agents have reported.
    Deciding,
    /// An agent says that the masters went back in time, and no operator has confirmed that.
    Claimed,
}

impl Agent {
    /// Returns whether the restore waits for the list of this agent's volumes.
    fn is_unreported(&self) -> bool {
        let is_missing = match self.restore_stage() {
            Stage::Awaited => true,
            Stage::Unreconciled => {
                self.status.difference().is_none_or(|it| self.is_difference_truncated(&it))
            }
            Stage::Current => false,
        };
        is_missing && !self.ownership.holds.agent.is_skipped && !self.claims_to_be_ahead()
    }

    /// Puts a volume in the trash, unless it is protected or there for longer already.
    fn keep_in_trash(&mut self, now: Moment, volume: &Resource) {
        let (volumes, earliest) = (std::slice::from_ref(volume), now.clock + TRASH_GRACE);
        match self.safeguard(volume).cloned() {
            Some(Safeguard::Protected) => {}
            Some(Safeguard::Trashed { until, principal, .. }) => {
                self.put_in_trash(volumes, until.max(earliest), principal.as_ref());
            }
            None => self.put_in_trash(volumes, earliest, None),
        }
        self.bump_version(now.index);
    }
}

impl State {
    /// Marks the state as restored, and sets all holds. It runs offline, on each master alike.
    pub fn mark_restored(&mut self) {
        self.is_restored = true;
        self.rival_status = None;
        self.addons.lost_terms.clear();
        self.addons.reuses_indexes = self.level >= level::CURSOR_FINGERPRINTS;
        // These membership changes concerned the masters of the old cluster.
        self.cluster.member_operations = PersistentMap::default();
        self.cluster.elections = Arc::new(self.cluster.elections.restored());
        Arc::make_mut(&mut self.cluster.drill_log).mark_restored();
        // The machine may have returned, and started tasks, after the backup.
        Arc::make_mut(&mut self.addons.healing).cycle = None;
        // The holds must apply from the first entry on, whichever release wrote the backup. The
        // level also keeps a release that would ignore them from opening this state.
        self.level = self.level.max(level::RESTORE_HOLDS);
        let backup = self.snapshot();
        for old in backup.agents() {
            let Some(agent) = self.agent_mut(&old.id) else { continue };
            agent.await_return(HoldCause::Restore);
            // Tasks may have used them after the backup.
            old.total.volumes().filter_map(volume_name).for_each(|name| agent.note_used(&name));
            // A recorded difference is outdated too, so the agent must send its total again.
            if agent.status != AgentStatus::Registered {
                agent.status = AgentStatus::diverged();
            }
            // The renewals since the backup are lost.
            old.ownership.leases.keys().for_each(|stack| agent.renew_lease(stack, backup.clock));
            // The drain may be long over. It would stop newer tasks, and may mark the agent gone.
            if matches!(agent.activation, Activation::Draining(_)) {
                agent.activation = Activation::Deactivated;
            }
        }
        for old in backup.services() {
            // These permissions would extend to volumes that were grown or created since.
            let mut service = old.clone();
            service.shrinkable.clear();
            // The instances may have been ready since, and must not found a second cluster.
            service.cycle.forget_starts();
            // These may have been undone since, and a leave would then remove a wanted member.
            service.member_changes = Default::default();
            if let Lifecycle::Deleting { deletes_volumes } = &mut service.lifecycle {
                *deletes_volumes = false;
            }
            self.addons.services.insert_mut(old.name().to_owned(), Arc::new(service));
        }
        self.mark_accounts_restored();
        self.addons.restore = Some(RestorePhase::Deciding);
        self.update_withheld();
    }

    /// Returns whether the masters were restored or recovered, and no operator has finished that.
    #[must_use]
    pub const fn is_restore_open(&self) -> bool {
        matches!(self.addons.restore, Some(RestorePhase::Collecting | RestorePhase::Deciding))
    }

    /// Like `is_restore_open`, but includes a restore that rests only on agents' claims.
    #[must_use]
    pub const fn is_restore_unfinished(&self) -> bool {
        self.addons.restore.is_some()
    }

    /// Returns whether clients may have seen other entries at this log's indexes.
    #[must_use]
    pub const fn reuses_indexes(&self) -> bool {
        self.addons.reuses_indexes
    }

    /// Brings the holds up to date after a command.
    pub(crate) fn review_restore(&mut self, now: Moment, kind: &CommandKind) -> Vec<Effect> {
        let may_change_copies = matches!(
            kind,
            CommandKind::RegisterAgent(_)
                | CommandKind::RecordDivergence { .. }
                | CommandKind::Reconcile { .. }
                | CommandKind::MarkGone { .. }
                | CommandKind::CompleteDrain { .. }
                | CommandKind::Forget { .. }
                | CommandKind::Operate { operation: Operation::Destroy { .. }, .. }
                | CommandKind::Transact { .. }
                | CommandKind::Safeguard { .. }
                | CommandKind::EmptyTrash { .. }
                | CommandKind::Service(_)
                | CommandKind::Move(_)
                | CommandKind::Backup(_)
                | CommandKind::Restore(_)
        );
        if !self.is_restore_unfinished() || !may_change_copies {
            return Vec::new();
        }
        let may_settle = self.is_restore_open() && !self.agents().any(Agent::is_unreported);
        let mut effects = if may_settle { self.settle_copies(now) } else { Vec::new() };
        effects.extend(self.update_withheld());
        effects
    }

    /// Withholds the volumes that may be outdated, and releases the others. Visits every agent.
    fn update_withheld(&mut self) -> Vec<Effect> {
        let is_confirmed = self.is_restore_open();
        let is_collecting = is_confirmed && self.agents().any(Agent::is_unreported);
        let phase = if is_collecting { RestorePhase::Collecting } else { RestorePhase::Deciding };
        if is_confirmed && self.addons.restore.replace(phase) == Some(phase) && is_collecting {
            return Vec::new();
        }
        let (before, mut effects) = (self.snapshot(), Vec::new());
        let mut in_conflict: BTreeMap<_, Vec<(VolumeName, Ruling)>> = BTreeMap::new();
        for Conflict { doubt, copies } in before.restore_conflicts() {
            for it in copies {
                in_conflict.entry(it.agent_id).or_default().push((it.name, Ruling::InDoubt(doubt)));
            }
        }
        for old in before.agents() {
            let doubts = in_conflict.remove(&old.id);
            let doubts =
                doubts.filter(|_| is_confirmed || old.claims_to_be_ahead()).unwrap_or_default();
            let withheld = if is_collecting {
                old.total.volumes().filter_map(volume_name).map(|name| (name, ())).collect()
            } else {
                doubts.iter().map(|(name, _)| (name.clone(), ())).collect()
            };
            let rulings = old.ownership.holds.rulings.iter().map(|(name, it)| (name.clone(), *it));
            let doubts = doubts.into_iter().filter(|_| self.level >= level::COPY_STATES);
            let rulings = rulings.filter(|(_, it)| *it == Ruling::Settled).chain(doubts).collect();
            let holds = Holds { withheld, rulings, ..old.ownership.holds.clone() };
            if holds != old.ownership.holds
                && let Some(agent) = self.agent_mut(&old.id)
            {
                agent.ownership.holds = holds;
                effects.push(Effect::CapacityChanged(old.id.clone()));
            }
        }
        effects
    }
}
