//! Records Raft membership changes as operations. A change is logged before it starts, so that a
//! new leader can resume it, and is kept after it ends. The Raft layer validates and executes it.

use std::fmt;

use resources::cluster::members::{MemberChange, MembershipError};
use resources::types::id::{LogIndex, MasterId, Principal, Term};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::command::Response;
use crate::command::limits::{MEMBER_OPERATIONS_MAX, MEMBER_OPERATIONS_PENDING_MAX};
use crate::operations::OperationState;
pub use crate::values::{ChangeId, Outcome};
use crate::{Moment, State};

/// A pending or completed membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOperation {
    pub id: ChangeId,
    /// The requested change.
    pub change: MemberChange,
    /// The principal that requested it.
    pub principal: Option<Principal>,
    /// The leader that accepted it, and its term.
    pub accepted_by: Option<(MasterId, Term)>,
    /// Index of the log entry that accepted it.
    pub index: LogIndex,
    /// Wall time of its acceptance, for display.
    pub submitted_at: Timestamp,
    /// Wall time and result of its completion. `None` while it is pending.
    pub end: Option<(Timestamp, Outcome)>,
}

impl MemberOperation {
    /// Returns whether the change is pending, finished or failed.
    pub const fn state(&self) -> OperationState {
        match self.end {
            None => OperationState::Pending,
            Some((_, Ok(()))) => OperationState::Finished,
            Some((_, Err(_))) => OperationState::Failed,
        }
    }

    /// Returns whether `change`, arriving directly after this one, is a retry. A completed
    /// leadership transfer never matches, because leadership may have moved again.
    fn is_repeated_by(&self, change: &MemberChange) -> bool {
        let is_durable = !matches!(change, MemberChange::TransferLeader { .. });
        self.change == *change && (is_durable || self.end.is_none())
    }
}

/// Formats the change and, if it failed, the error.
impl fmt::Display for MemberOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.end {
            Some((_, Err(error))) => write!(f, "{}: {error}", self.change),
            Some((_, Ok(()))) | None => write!(f, "{}", self.change),
        }
    }
}

impl State {
    /// Returns pending and recently completed changes, oldest first.
    pub fn member_operations(&self) -> impl DoubleEndedIterator<Item = &MemberOperation> {
        self.cluster.member_operations.values()
    }

    /// Returns the pending changes in execution order.
    pub fn member_operations_pending(&self) -> impl Iterator<Item = &MemberOperation> {
        self.member_operations().filter(|operation| operation.end.is_none())
    }

    /// Looks up a change that is still retained.
    pub fn member_operation(&self, id: ChangeId) -> Option<&MemberOperation> {
        self.cluster.member_operations.get(&id)
    }

    pub(crate) fn begin_member_change(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        change: &MemberChange,
    ) -> Response {
        let last = self.member_operations().rfind(|it| it.state() != OperationState::Failed);
        if let Some(repeated) = last.filter(|last| last.is_repeated_by(change)) {
            return Response::MemberChangeAccepted { change_id: repeated.id };
        }
        let is_queue_full =
            self.member_operations_pending().count() >= MEMBER_OPERATIONS_PENDING_MAX;
        self.cluster.member_change_count += 1;
        let operation = MemberOperation {
            id: ChangeId(self.cluster.member_change_count),
            change: change.clone(),
            principal: principal.cloned(),
            accepted_by: self.leader.as_ref().map(|leader| (leader.master_id, leader.term)),
            index: now.index,
            submitted_at: now.wall,
            end: is_queue_full.then_some((now.wall, Err(MembershipError::InProgress))),
        };
        let oldest = self.member_operations().find(|it| it.end.is_some()).map(|it| it.id);
        if let Some(id) =
            oldest.filter(|_| self.cluster.member_operations.size() >= MEMBER_OPERATIONS_MAX)
        {
            self.cluster.member_operations.remove_mut(&id);
        }
        let change_id = operation.id;
        self.cluster.member_operations.insert_mut(change_id, operation);
        Response::MemberChangeAccepted { change_id }
    }

    /// Records the result of a change. The first result wins.
    pub(crate) fn end_member_change(&mut self, now: Moment, id: ChangeId, outcome: &Outcome) {
        if let Some(operation) = self.cluster.member_operations.get_mut(&id) {
            let (_, outcome) = operation.end.get_or_insert_with(|| (now.wall, outcome.clone()));
            let is_move =
                matches!(operation.change, MemberChange::Replace { old, new, .. } if old == new);
            let removed = operation.change.removed_member();
            if let Some(removed) = removed.filter(|_| outcome.is_ok() && !is_move) {
                self.revoke_token_of_master(removed);
            }
        }
    }
}
