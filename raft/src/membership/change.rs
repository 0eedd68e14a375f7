//! Executes a `MemberChange`, or validates it as a dry run.

use resources::types::id::MasterId;

use super::{MemberChange, MembershipError, MembershipView, Role};
use crate::error::ProposeError;
use crate::machine::Machine;
use crate::node::Node;

impl<M: Machine> Node<M> {
    /// Executes a change and waits for it to complete. Repeating a change is harmless.
    ///
    /// # Errors
    /// A [`MembershipError`] that describes what prevents the change.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        match change {
            MemberChange::Add { id, peer } => self.add_learner(*id, peer).await.map(drop),
            MemberChange::Promote { id } => self.promote(*id).await.map(drop),
            MemberChange::Remove { id } => self.remove(*id).await.map(drop),
            MemberChange::Replace { old, new, peer } => {
                if old == new {
                    self.check_member_change(change).await?;
                }
                self.replace(*old, *new, peer).await.map(drop)
            }
            MemberChange::TransferLeader { to } => {
                self.leader_view()?.check_successor(*to)?;
                if *to == Some(self.inner.config.id) {
                    return Ok(());
                }
                self.transfer_leadership(*to).await.map_err(|error| match error {
                    ProposeError::NoQuorum => no_successor(),
                    other => other.into(),
                })
            }
        }
    }

    /// Validates a change as [`Node::change_members`] would, without executing it. A replacement
    /// that responds is assumed to catch up.
    ///
    /// # Errors
    /// The error that the change would return.
    pub async fn check_member_change(&self, change: &MemberChange) -> Result<(), MembershipError> {
        let view = self.leader_view()?;
        match change {
            MemberChange::Add { id, peer } => {
                self.check_new_member(&view, *id, peer).await.map(drop)
            }
            MemberChange::Promote { id } => match view.role_of_member(*id)? {
                Role::Learner => self.check_promotion(*id).await.map(drop),
                Role::Voter => Ok(()),
            },
            MemberChange::Remove { id } => match view.role_of_member(*id)? {
                Role::Learner => Ok(()),
                Role::Voter => self.check_removal(*id).await.map(drop),
            },
            MemberChange::Replace { old, new, peer } if old == new => {
                if view.check_member(*old)?.addr == *peer {
                    // The address is unchanged, so succeed only if the member responds there.
                    let check = |view: &MembershipView| view.check_responsive(*old);
                    return self
                        .wait_for_view(self.inner.config.election_timeout_max(), check)
                        .await
                        .map(drop);
                }
                view.check_address_free(peer)?;
                self.identify_peer(*old, peer).await.map(drop)
            }
            MemberChange::Replace { old, new, .. } if view.is_replaced(*old, *new) => Ok(()),
            MemberChange::Replace { old, new, peer } => {
                view.check_member(*old)?;
                view.check_not_voter(*new)?;
                let is_reachable = self.check_new_member(&view, *new, peer).await?.is_some();
                let check = |view: &MembershipView| {
                    let mut view = view.clone();
                    view.responsive.extend(is_reachable.then_some(new.0));
                    view.check_responsive(*new)?;
                    view.check_quorum(&view.voters_replacing(*old, *new))
                };
                self.wait_for_view(self.inner.config.election_timeout_max(), check).await.map(drop)
            }
            MemberChange::TransferLeader { to } => view.check_successor(*to),
        }
    }

    /// Waits for up to an election timeout until every voter has answered this leader.
    pub async fn wait_for_voters(&self) {
        let check = |view: &MembershipView| {
            let mut voters = view.voters_with(&[], &[]).into_iter();
            voters.try_for_each(|id| view.check_responsive(MasterId(id)))
        };
        drop(self.wait_for_view(self.inner.config.election_timeout_max(), check).await);
    }
}

impl From<ProposeError> for MembershipError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::NoQuorum => Self::NoQuorum,
            ProposeError::Stopped => Self::Stopped,
            ProposeError::TooLarge { .. }
            | ProposeError::TooNew { .. }
            | ProposeError::DiskFull
            | ProposeError::Unknown => Self::Unknown,
        }
    }
}

pub(super) fn no_successor() -> MembershipError {
    MembershipError::Impossible { reason: "no other voter is reachable".to_owned() }
}
