//! The desired state of volumes and reservations (see docs/start/reservations.md).
//!
//! The leader plans a file on a snapshot, authorizes the resulting operations, and proposes them.
//! Only this file is part of `apply`, so the planner can change without a feature level.
//!
//! A plan is rejected, and then made again, if another declaration has changed the state since its
//! snapshot. So two callers never create one item twice, even on different agents or under
//! different leaders. Other commands outdate a plan only if they touch its resources.
//!
//! - `catalog.rs`: finds items and agents without a scan
//! - `plan.rs`: locates or places each item
//! - `steps.rs`: the operations that change one item
//! - `refusal.rs`: the reasons for which an item is refused

mod catalog;
mod plan;
mod refusal;
mod steps;

use std::collections::BTreeMap;
use std::slice;

use resources::resource::value::Value;
use resources::types::id::Principal;

pub use self::catalog::Catalog;
pub use self::plan::{Context, Plan};
pub use self::refusal::{Obstacle, Refusal};
use super::command::{Effect, Rejection, Response};
use super::frameworks::tasks::dedup_capacity_changes;
pub use super::values::{Declaration, ItemChange, ItemKind, ItemName, ItemReport, Report};
use super::values::{Member, TransactionId};
use super::{Moment, State};

/// Amounts by resource name. A volume has only `disk`.
pub type Amounts = BTreeMap<String, Value>;

/// A volume or reservation as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// Its identity. The name must be valid as a volume's id.
    pub name: ItemName,
    /// Empty if it must be absent.
    pub amounts: Amounts,
    /// An agent's id, id suffix or hostname.
    pub agent: Option<String>,
    /// The attributes that its agent must have.
    pub attributes: BTreeMap<String, String>,
    /// A volume's container path.
    pub path: Option<String>,
    /// Whether a volume is protected.
    pub protected: Option<bool>,
}

impl ItemKind {
    /// Returns the key of the label that has an item's name. For a volume, it marks the disk that
    /// is reserved for that volume alone, and is released with it.
    const fn label(self) -> &'static str {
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
                    && agent.move_of(resource).is_none()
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
            effects = draft.transact(now, principal, transaction_id, members).map_err(outdated)?.1;
            report.transaction_id = Some(transaction_id.clone());
            report.awaited.extend(members.iter().map(|it| it.operation_id.clone()));
        }
        for (agent_id, volume, action) in &declaration.safeguards {
            let done = draft.safeguard(now, principal, agent_id, slice::from_ref(volume), *action);
            effects.extend(done.map_err(outdated)?.1);
        }
        draft.declarations += u64::from(declaration.has_changes());
        *self = draft;
        Ok((Response::Declared(report), dedup_capacity_changes(effects)))
    }
}
