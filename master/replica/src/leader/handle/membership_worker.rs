//! Executes the pending membership changes one at a time while this master leads, and logs each
//! outcome. A change therefore survives both the caller disconnecting and a leader failover.

use std::time::Duration;

use raft::{MemberChange, MembershipError};
use resources::types::id::MasterId;

use super::Handle;
use crate::leader::types::request::Request;
use crate::leader::types::view::Leadership;
use crate::state::State;
use crate::state::cluster::members::{ChangeId, MemberOperation, Outcome};
use crate::state::command::CommandKind;

/// Delay before retrying a change whose outcome was not recorded.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Handle {
    /// Executes membership changes until the event loop exits.
    pub async fn run_membership_worker(self) {
        let pending = |state: &State| state.member_operations_pending().next().cloned();
        let mut leadership = self.leadership_changes();
        let mut last_attempted = None;
        loop {
            self.wait_for_state(pending).await;
            let Leadership::Leading { term } = *leadership.borrow_and_update() else {
                match leadership.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            // Read again: only a leader's state is sure to include the changes that earlier leaders
            // completed.
            let Some(operation) = self.node().read(|it| pending(it.state())) else { continue };
            let is_retry = last_attempted.replace(operation.id) == Some(operation.id);
            let is_own = operation.accepted_by == Some((self.identity().id, term));
            let outcome = if is_own && !is_retry {
                self.change_members(&operation.change).await
            } else {
                self.resume(&operation).await
            };
            let kind =
                CommandKind::EndMemberChange { change_id: operation.id, outcome: outcome.clone() };
            if !is_final(&outcome) || self.execute(Request::internal(kind)).await.is_err() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Waits until this master has applied the outcome of a change. Returns `None` if the change is
    /// no longer retained.
    pub async fn member_outcome(&self, id: ChangeId) -> Option<Outcome> {
        let ended = |state: &State| match state.member_operation(id) {
            Some(operation) => operation.end.clone().map(|(_, outcome)| Some(outcome)),
            None => Some(None),
        };
        self.wait_for_state(ended).await
    }

    /// Resumes a change that may be partly done.
    async fn resume(&self, operation: &MemberOperation) -> Outcome {
        // Never retry a transfer: a target that cannot win would depose one leader after another.
        if let MemberChange::TransferLeader { to } = operation.change {
            let from = operation.accepted_by.map(|(id, _)| id);
            return transfer_outcome(from, to, self.identity().id);
        }
        match (&operation.change, self.change_members(&operation.change).await) {
            (MemberChange::Remove { .. }, Err(MembershipError::NotAMember { .. })) => Ok(()),
            (_, outcome) => outcome,
        }
    }

    /// Waits until `find` returns a value, checking after each update of the membership changes.
    async fn wait_for_state<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let (found, mut updates) =
                self.node().read(|it| (find(it.state()), it.member_updates()));
            match found {
                Some(found) => return found,
                // The channel closes when a snapshot replaces the state, which also calls for a
                // check.
                None => _ = updates.changed().await,
            }
        }
    }
}

/// Derives the outcome of a leadership transfer from the current leader.
fn transfer_outcome(from: Option<MasterId>, to: Option<MasterId>, leader: MasterId) -> Outcome {
    if to.map_or(from != Some(leader), |to| to == leader) {
        Ok(())
    } else {
        Err(MembershipError::Impossible {
            reason: format!("master {leader} leads after the handover"),
        })
    }
}

/// Returns whether an outcome is final rather than a transient failure.
const fn is_final(outcome: &Outcome) -> bool {
    !matches!(
        outcome,
        Err(MembershipError::NotLeader { .. }
            | MembershipError::InProgress
            | MembershipError::NoQuorum
            | MembershipError::Stopped
            | MembershipError::Unknown)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_succeeds_when_the_target_leads() {
        let is_done = |to: Option<u64>| {
            let (from, to) = (Some(MasterId(1)), to.map(MasterId));
            [1, 2, 3].map(|leader| transfer_outcome(from, to, MasterId(leader)).is_ok())
        };
        assert_eq!(is_done(None), [false, true, true]);
        assert_eq!(is_done(Some(1)), [true, false, false]);
        assert_eq!(is_done(Some(3)), [false, false, true]);
    }
}
