//! A point-in-time view of the members, with the checks that membership changes must pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use resources::types::id::{LogIndex, MasterId};
use tokio::time::Instant;

use super::change::no_successor;
use super::{LAG_MAX, MembershipError, Role};
use crate::adapter::types::{LogId, Peer, StoredMembership};
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::node::Node;

/// The members as one node sees them.
#[derive(Clone)]
pub(super) struct MembershipView {
    pub(super) own_id: u64,
    pub(super) is_leading: bool,
    pub(super) membership: Arc<StoredMembership>,
    /// Members that responded recently, including this node.
    pub(super) responsive: BTreeSet<u64>,
    matched: BTreeMap<u64, Option<LogId>>,
    last_log: Option<u64>,
    /// Ids of current and former members.
    all_known_ids: BTreeSet<u64>,
}

impl MembershipView {
    /// Returns the current view.
    pub(super) fn current<M: Machine>(node: &Node<M>) -> Self {
        Self::since(node, None)
    }

    /// Returns the current view, counting as responsive only members that answered a message sent
    /// after `begin`. One that has just died would still be within the election timeout.
    pub(super) fn since<M: Machine>(node: &Node<M>, begin: Option<Instant>) -> Self {
        let inner = &node.inner;
        let is_leading = matches!(*inner.leadership.borrow(), Leadership::Leading { .. });
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let timeout = inner.config.election_timeout_max();
        let age_max = begin.map_or(timeout, |begin| begin.elapsed().min(timeout));
        let own_id = inner.config.id.0;
        let acks = metrics.heartbeat.iter().flatten();
        let responsive = acks
            .filter(|(_, at)| at.is_some_and(|at| at.elapsed() < age_max))
            .map(|(id, _)| *id)
            .chain([own_id])
            .collect();
        let mut matched = metrics.replication.clone().unwrap_or_default();
        if is_leading {
            matched.insert(own_id, *inner.state.applied().borrow());
        }
        Self {
            own_id,
            is_leading,
            membership: metrics.membership_config.clone(),
            responsive,
            matched: if is_leading { matched } else { BTreeMap::new() },
            last_log: metrics.last_log_index,
            all_known_ids: inner.members.all_known_ids(),
        }
    }

    /// Returns the log index of this membership.
    pub(super) fn index(&self) -> LogIndex {
        LogIndex(self.membership.log_id().as_ref().map_or(0, |id| id.index))
    }

    pub(super) fn peer(&self, id: u64) -> Option<&Peer> {
        self.membership.membership().get_node(&id)
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.peer(id).is_some()
    }

    pub(super) fn role(&self, id: u64) -> Role {
        let is_voter = self.membership.membership().voter_ids().any(|voter| voter == id);
        if is_voter { Role::Voter } else { Role::Learner }
    }

    pub(super) fn matched(&self, id: u64) -> Option<LogId> {
        self.matched.get(&id).copied().flatten()
    }

    /// Returns the number of local entries that a member is not known to have.
    pub(super) fn lag(&self, id: u64) -> u64 {
        let entries = |last: Option<u64>| last.map_or(0, |last| last + 1);
        let matched = self.matched(id).map(|id| id.index);
        entries(self.last_log).saturating_sub(entries(matched))
    }

    /// Returns the voters after a change. In a joint configuration it starts from the new set.
    pub(super) fn voters_with(&self, added: &[u64], removed: &[u64]) -> BTreeSet<u64> {
        let sets = self.membership.membership().get_joint_config();
        let mut voters = sets.last().cloned().unwrap_or_default();
        voters.extend(added);
        voters.retain(|id| !removed.contains(id));
        voters
    }

    /// Returns the voters after `new` replaces `old`.
    pub(super) fn voters_replacing(&self, old: MasterId, new: MasterId) -> BTreeSet<u64> {
        match self.role(old.0) {
            Role::Learner => self.voters_with(&[], &[]),
            Role::Voter => self.voters_with(&[new.0], &[old.0]),
        }
    }

    /// Returns whether the replacement is already complete. False if `old` never was a member.
    pub(super) fn is_replaced(&self, old: MasterId, new: MasterId) -> bool {
        let has_left = self.all_known_ids.contains(&old.0) && !self.contains(old.0);
        has_left && self.contains(new.0) && self.role(new.0) == Role::Voter
    }

    /// Rejects a replacement that already votes, since the cluster would lose a voter.
    pub(super) fn check_not_voter(&self, id: MasterId) -> Result<(), MembershipError> {
        // During a replacement it is in only one of the two sets.
        let sets = self.membership.membership().get_joint_config();
        if sets.iter().all(|voters| voters.contains(&id.0)) {
            let reason = format!("master {id} is already a voter and cannot replace another");
            return Err(MembershipError::Impossible { reason });
        }
        Ok(())
    }

    pub(super) fn role_of_member(&self, id: MasterId) -> Result<Role, MembershipError> {
        self.check_member(id).map(|_| self.role(id.0))
    }

    /// Checks that `to`, or else some other voter, can take over leadership.
    pub(super) fn check_successor(&self, to: Option<MasterId>) -> Result<(), MembershipError> {
        let Some(id) = to else {
            let is_alone = self.voters_with(&[], &[self.own_id]).is_disjoint(&self.responsive);
            return if is_alone { Err(no_successor()) } else { Ok(()) };
        };
        if self.role_of_member(id)? == Role::Learner {
            let reason = format!("master {id} is a learner and cannot lead");
            return Err(MembershipError::Impossible { reason });
        }
        self.check_responsive(id)
    }

    pub(super) fn check_member(&self, id: MasterId) -> Result<&Peer, MembershipError> {
        self.peer(id.0).ok_or(MembershipError::NotAMember { id })
    }

    pub(super) fn check_address_free(&self, address: &str) -> Result<(), MembershipError> {
        let mut nodes = self.membership.membership().nodes();
        match nodes.find(|(_, peer)| peer.addr == address) {
            Some((id, _)) => Err(MembershipError::AddressTaken {
                id: MasterId(*id),
                address: address.to_owned(),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn check_caught_up(&self, id: MasterId) -> Result<(), MembershipError> {
        let lag = self.lag(id.0);
        // A new learner has not caught up until it has matched an entry, however short the log.
        if lag > LAG_MAX || self.matched(id.0).is_none() {
            return Err(MembershipError::NotCaughtUp { id, lag, limit: LAG_MAX });
        }
        self.check_responsive(id)
    }

    pub(super) fn check_responsive(&self, id: MasterId) -> Result<(), MembershipError> {
        if !self.responsive.contains(&id.0) {
            return Err(MembershipError::NotAnswering { id });
        }
        Ok(())
    }

    /// Checks that a quorum of `voters` is responding.
    pub(super) fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        let answering = voters.intersection(&self.responsive).count();
        let needed = voters.len() / 2 + 1;
        if answering < needed {
            return Err(MembershipError::QuorumLost { voters: voters.len(), answering, needed });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::types::{CommittedLeaderId, Membership};

    /// Returns node 1's view of voters 1 to 3 and learner 4, at addresses `a1` to `a4`.
    fn view_with(answering: &[u64]) -> MembershipView {
        let peer = |id: u64| (id, Peer { addr: format!("a{id}"), store: 0 });
        let nodes: BTreeMap<u64, Peer> = (1..=4).map(peer).collect();
        let membership = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
        let at = |index| Some(LogId::new(CommittedLeaderId::new(1), index));
        MembershipView {
            own_id: 1,
            is_leading: true,
            all_known_ids: (1..=5).collect(),
            membership: Arc::new(StoredMembership::new(at(7), membership)),
            responsive: answering.iter().copied().collect(),
            matched: BTreeMap::from([(2, at(500)), (3, at(399)), (4, at(398)), (5, None)]),
            last_log: Some(500),
        }
    }

    fn lost(voters: usize, answering: usize, needed: usize) -> Result<(), MembershipError> {
        Err(MembershipError::QuorumLost { voters, answering, needed })
    }

    #[test]
    fn change_must_leave_a_quorum_that_answers() {
        let check = |answering: &[u64], added: &[u64], removed: &[u64]| {
            let view = view_with(answering);
            view.check_quorum(&view.voters_with(added, removed))
        };
        assert_eq!(check(&[1, 2, 3], &[], &[3]), Ok(()));
        assert_eq!(check(&[1, 2], &[], &[3]), Ok(()), "a dead one may go");
        assert_eq!(check(&[1, 3], &[], &[3]), lost(2, 1, 2));
        assert_eq!(check(&[1, 2], &[4], &[]), lost(4, 2, 3));
        assert_eq!(check(&[1, 2, 4], &[4], &[3]), Ok(()));
        assert_eq!(check(&[1], &[], &[1, 2, 3]), lost(0, 0, 1));
    }

    #[test]
    fn learner_must_have_caught_up_and_answer() {
        let id = MasterId;
        assert_eq!(view_with(&[3]).check_caught_up(id(2)), Err(not_answering(2)));
        assert_eq!(view_with(&[2]).check_caught_up(id(2)), Ok(()));
        assert_eq!(view_with(&[3]).lag(3), 101);
        let behind = |id, lag| MembershipError::NotCaughtUp { id, lag, limit: LAG_MAX };
        assert_eq!(view_with(&[4]).check_caught_up(id(4)), Err(behind(id(4), 102)));
        assert_eq!(view_with(&[5]).check_caught_up(id(5)), Err(behind(id(5), 501)));
    }

    fn not_answering(id: u64) -> MembershipError {
        MembershipError::NotAnswering { id: MasterId(id) }
    }

    #[test]
    fn roles_and_addresses_are_looked_up() {
        let view = view_with(&[]);
        assert_eq!((view.role(3), view.role(4)), (Role::Voter, Role::Learner));
        assert_eq!(view.index(), LogIndex(7));
        let taken = MembershipError::AddressTaken { id: MasterId(2), address: "a2".to_owned() };
        assert_eq!(view.check_address_free("a2"), Err(taken));
        assert_eq!(view.check_address_free("a9"), Ok(()));
        let stranger = MembershipError::NotAMember { id: MasterId(9) };
        assert_eq!(view.check_member(MasterId(9)).unwrap_err(), stranger);
    }

    #[test]
    fn only_a_former_member_counts_as_replaced() {
        let is_replaced = |old| view_with(&[1]).is_replaced(MasterId(old), MasterId(3));
        assert_eq!([2, 5, 9].map(is_replaced), [false, true, false]);
    }
}
