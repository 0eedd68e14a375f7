//! Executes a `MemberChange`, or validates it as a dry run.

use super::{MemberChange, MembershipError, Picture, Role};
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
                    self.try_members(change).await?;
                }
                self.replace(*old, *new, peer).await.map(drop)
            }
            MemberChange::TransferLeader { to } => {
                self.leading()?.expect_successor(*to)?;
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
    pub async fn try_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        let picture = self.leading()?;
        match change {
            MemberChange::Add { id, peer } => self.newcomer(&picture, *id, peer).await.map(drop),
            MemberChange::Promote { id } => match picture.expect_role(*id)? {
                Role::Learner => self.judge_promotion(*id).await.map(drop),
                Role::Voter => Ok(()),
            },
            MemberChange::Remove { id } => match picture.expect_role(*id)? {
                Role::Learner => Ok(()),
                Role::Voter => self.judge_removal(*id).await.map(drop),
            },
            MemberChange::Replace { old, new, peer } if old == new => {
                if picture.expect_member(*old)?.addr == *peer {
                    // The address is unchanged, so succeed only if the member responds there.
                    let check = |picture: &Picture| picture.expect_answering(*old);
                    return self
                        .judged(self.inner.config.election_timeout_max(), check)
                        .await
                        .map(drop);
                }
                picture.expect_free(peer)?;
                self.met(*old, peer).await.map(drop)
            }
            MemberChange::Replace { old, new, .. } if picture.is_replaced(*old, *new) => Ok(()),
            MemberChange::Replace { old, new, peer } => {
                picture.expect_member(*old)?;
                picture.expect_no_voter(*new)?;
                let is_met = self.newcomer(&picture, *new, peer).await?.is_some();
                let check = |picture: &Picture| {
                    let mut picture = picture.clone();
                    picture.answering.extend(is_met.then_some(new.0));
                    picture.expect_answering(*new)?;
                    picture.expect_quorum(&picture.voters_replacing(*old, *new))
                };
                self.judged(self.inner.config.election_timeout_max(), check).await.map(drop)
            }
            MemberChange::TransferLeader { to } => picture.expect_successor(*to),
        }
    }
}

impl From<ProposeError> for MembershipError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::NoQuorum => Self::NoQuorum,
            ProposeError::Stopped => Self::Stopped,
            ProposeError::TooLarge { .. } | ProposeError::TooNew { .. } | ProposeError::Unknown => {
                Self::Unknown
            }
        }
    }
}

pub(super) fn no_successor() -> MembershipError {
    MembershipError::Impossible { reason: "there is no other voter that answers".to_owned() }
}
