//! The desired state of volumes and reservations (see docs/volumes/declaring.md).
//!
//! The leader plans a file on a snapshot, authorizes the resulting operations, and proposes them.
//! Only this file and `failures.rs` are part of `apply`, so the planner can change without a
//! feature level.
//!
//! A plan is rejected, and then made again, if another declaration has changed the state since its
//! snapshot. So two callers never create one item twice, even on different agents or under
//! different leaders. Other commands outdate a plan only if they touch its resources.
//!
//! - `catalog.rs`: finds items and agents without a scan
//! - `item.rs`: one entry of a file
//! - `plan.rs`: orders the items, and joins their plans into transactions
//! - `batches.rs`: divides a plan among log entries, and rebuilds the result for a repeated key
//! - `planner.rs`: plans one item on a copy of the state
//! - `locate.rs`: finds the present resources of an item
//! - `place.rs`: chooses agents, finds drift and records placements
//! - `steps.rs`: the operations that change one item
//! - `failures.rs`: releases what was reserved for a volume whose CREATE has failed
//! - `refusal.rs`: the reasons for which an item is refused

mod batches;
mod catalog;
mod failures;
mod item;
mod locate;
mod place;
mod plan;
mod planner;
mod refusal;
mod steps;

use std::slice;

use resources::types::id::Principal;

pub use self::catalog::Catalog;
pub use self::item::{Amounts, Item, Owner};
pub use self::plan::{Context, FilePlan, ItemPlan, Plan, reversals};
pub use self::refusal::{Obstacle, Refusal};
pub use self::steps::{amount, sum};
use super::command::{Effect, Rejection, Response};
use super::frameworks::tasks::dedup_capacity_changes;
pub use super::values::{
    Declaration, DeclaredPlacement, ItemChange, ItemKind, ItemName, ItemReport, PlacementKey,
    Report,
};
use super::values::{Member, TransactionId};
use super::{Moment, State};

impl ItemKind {
    /// Returns the key of the label that has an item's name. For a volume, it marks the disk that
    /// is reserved for that volume alone, and is released with it.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Volume => "holdfast.volume_id",
            Self::Reservation => "holdfast.name",
        }
    }
}

impl Declaration {
    /// Returns whether it changes anything.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.report.items.iter().any(|it| it.change != ItemChange::Unchanged)
    }
}

impl State {
    /// Checks that the facts on which a plan rests still hold. One without changes was a read.
    pub fn check_declaration(&self, it: &Declaration) -> Result<(), Rejection> {
        let is_intact = it.basis.iter().all(|(agent_id, resource)| {
            self.agent(agent_id).is_some_and(|agent| {
                agent.total.counterpart(resource) == Some(resource)
                    && agent.job_of(resource).is_none()
            })
        });
        let created = it.report.items.iter().filter(|it| it.change == ItemChange::Created);
        let mut chosen = created.filter_map(|it| self.agent(it.agent_id.as_ref()?));
        let is_current = it.generation == self.declarations
            && is_intact
            && chosen.all(|agent| agent.activation.is_active());
        if is_current || !it.has_changes() { Ok(()) } else { Err(Rejection::PlanOutdated) }
    }

    /// Applies a whole plan, or nothing of it.
    pub(super) fn declare(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        transaction_id: &TransactionId,
        members: &[Member],
        declaration: &Declaration,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        self.check_declaration(declaration)?;
        // The planner has passed the same checks, so a failure means that the state has changed.
        let outdated = |_: Rejection| Rejection::PlanOutdated;
        let (mut draft, mut effects) = (self.clone(), Vec::new());
        let mut report = Box::new(declaration.report.clone());
        if !members.is_empty() {
            let done =
                draft.transact(now, principal, transaction_id, members, declaration.names_owners);
            effects = done.map_err(outdated)?.1;
            draft.mark_declared(transaction_id);
            report.transaction_id = Some(transaction_id.clone());
            report.awaited.extend(members.iter().map(|it| it.operation_id.clone()));
        }
        for (agent_id, name) in &declaration.imports {
            if let Some((old, agent)) = self.agent(agent_id).zip(draft.agent_mut(agent_id)) {
                agent.ownership.imports.insert_mut(name.clone(), old.next_seq);
                agent.note_used(name);
            }
            draft.continue_lost(agent_id, name);
        }
        for (agent_id, volume, action) in &declaration.safeguards {
            let done = draft.safeguard(now, principal, agent_id, slice::from_ref(volume), *action);
            effects.extend(done.map_err(outdated)?.1);
        }
        if !declaration.confirmed_losses.is_empty() {
            effects
                .extend(draft.confirm_losses(|it| declaration.confirmed_losses.contains(&it.uid)));
        }
        for (key, placement) in &declaration.placements {
            draft.set_placement(key, placement);
        }
        draft.declarations += u64::from(declaration.has_changes());
        *self = draft;
        Ok((Response::Declared(report), dedup_capacity_changes(effects)))
    }
}
