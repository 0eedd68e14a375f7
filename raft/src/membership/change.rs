//! A change of the members as a value, to be carried out or only judged. Must not know how a step
//! is proposed. Next: `picture.rs`.

use std::fmt;

use resources::id::MasterId;

use super::{MembershipError, Picture, Role};
use crate::error::ProposeError;
use crate::machine::Machine;
use crate::node::Node;

/// A change of the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Take a master in as a learner.
    Add {
        /// Its number.
        id: MasterId,
        /// Its peer address.
        peer: String,
    },
    /// Make a learner that has caught up a voter.
    Promote {
        /// Its number.
        id: MasterId,
    },
    /// Let a member go.
    Remove {
        /// Its number.
        id: MasterId,
    },
    /// Put a master in the place of another.
    Replace {
        /// Who goes.
        old: MasterId,
        /// Who comes.
        new: MasterId,
        /// The peer address of who comes.
        peer: String,
    },
    /// Give leadership to another voter.
    TransferLeader {
        /// To whom; to the one with the longest log when none.
        to: Option<MasterId>,
    },
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { id, peer } => write!(f, "add master {id} at {peer}"),
            Self::Promote { id } => write!(f, "promote master {id}"),
            Self::Remove { id } => write!(f, "remove master {id}"),
            Self::Replace { old, new, peer } => {
                write!(f, "replace master {old} by master {new} at {peer}")
            }
            Self::TransferLeader { to: Some(to) } => {
                write!(f, "transfer leadership to master {to}")
            }
            Self::TransferLeader { to: None } => f.write_str("transfer leadership"),
        }
    }
}

impl<M: Machine> Node<M> {
    /// Carries a change out and returns when it is complete. Repeating one does no harm.
    ///
    /// # Errors
    /// [`MembershipError`]: what stands in the way, with numbers.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), MembershipError> {
        match change {
            MemberChange::Add { id, peer } => self.add_learner(*id, peer).await.map(drop),
            MemberChange::Promote { id } => self.promote(*id).await.map(drop),
            MemberChange::Remove { id } => self.remove(*id).await.map(drop),
            MemberChange::Replace { old, new, peer } => {
                self.replace(*old, *new, peer).await.map(drop)
            }
            MemberChange::TransferLeader { to } => {
                self.leading()?.expect_successor(*to)?;
                if *to == Some(self.inner.config.id) {
                    return Ok(());
                }
                self.transfer_leadership(*to).await.map_err(|error| match error {
                    ProposeError::NoQuorum => MembershipError::no_successor(),
                    other => other.into(),
                })
            }
        }
    }

    /// Judges a change as [`Node::change_members`] would, and changes nothing. A replacement that
    /// answers is trusted to catch up.
    ///
    /// # Errors
    /// What the change itself would meet.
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
                    return Ok(());
                }
                picture.expect_free(peer)?;
                self.met(*old, peer).await.map(drop)
            }
            MemberChange::Replace { old, new, .. } if picture.is_replaced(*old, *new) => Ok(()),
            MemberChange::Replace { old, new, peer } => {
                picture.expect_member(*old)?;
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
