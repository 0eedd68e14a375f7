//! Cluster membership. Members are added as learners, promoted once they have caught up, removed
//! and replaced.
//!
//! The leader validates each step before proposing it: a quorum of the resulting voters must be
//! responding. Only one change runs at a time, and it uses joint consensus unless the old and new
//! quorums always overlap.
//!
//! - `mod.rs`: the individual operations
//! - `change.rs`: executes or dry-runs a `MemberChange`
//! - `view.rs`: a point-in-time view of the members, with the checks
//! - `finish.rs`: completes an abandoned joint configuration
//! - `fitness.rs`: probes of other members, and which of them should not lead
//! - `formation.rs`: forms a new cluster and detects wiped disks
//! - `peers.rs`: the members' addresses and store ids
//! - `registry.rs`: keeps that table current and durable
//! - `relocation.rs`, `routes.rs`: follow members to new addresses
//! - `removal.rs`: stops a node that was removed, or that runs on a copy

mod change;
mod finish;
mod fitness;
pub(crate) mod formation;
pub(crate) mod peers;
pub(crate) mod registry;
mod relocation;
pub(crate) mod removal;
pub(crate) mod routes;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use proto::holdfast::raft as wire;
pub use resources::cluster::members::{MemberChange, MembershipError};
use resources::types::id::{LogIndex, MasterId};
use tokio::time::Instant;

use self::peers::StoreIds;
use crate::adapter::types::{LogId, Peer};
use crate::apply::reads::not_leader_error;
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::network::{self, IdentifyError};
use crate::node::Node;

pub(crate) use finish::JointConfigFinisher;
pub use fitness::PeerProbe;
use view::MembershipView;

/// Timeout for committing a change, and for a replacement to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for waiting for another change to finish.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum lag, in entries, of a learner that is promoted. Allows for batches in flight.
const LAG_MAX: u64 = 100;

/// A member's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Votes and counts towards the quorum.
    Voter,
    /// Only replicates the log.
    Learner,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        })
    }
}

/// A cluster member, according to this node's membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's id.
    pub id: MasterId,
    /// Its role. In a joint configuration, members of either set are voters.
    pub role: Role,
    /// Its peer address.
    pub address: String,
    /// The public address that it announced, if it has been in contact.
    pub advertise: Option<String>,
    /// Whether it responded within the longest election timeout. Only the leader knows this.
    pub is_responsive: Option<bool>,
    /// Last entry known to be on its disk. Only the leader knows this.
    pub matched: Option<LogIndex>,
    /// Number of the leader's entries not known to be on its disk. Only the leader knows this.
    pub lag: Option<u64>,
    /// Median round-trip time of recent heartbeats, or of pre-votes while there is no leader.
    pub round_trip: Option<Duration>,
}

type Change = ChangeMembers<u64, Peer>;

impl<M: Machine> Node<M> {
    /// Returns all members, including this node, ordered by id.
    #[must_use]
    pub fn membership(&self) -> Vec<Member> {
        let view = MembershipView::current(self);
        let membership = view.membership.membership();
        let members = membership.nodes().map(|(id, peer)| Member {
            id: MasterId(*id),
            role: view.role(*id),
            address: peer.addr.clone(),
            advertise: if *id == view.own_id {
                Some(self.inner.config.advertise.clone())
            } else {
                self.peer_advertise(MasterId(*id))
            },
            is_responsive: view.is_leading.then(|| view.responsive.contains(id)),
            matched: view.matched(*id).map(|id| LogIndex(id.index)),
            lag: view.is_leading.then(|| view.lag(*id)),
            round_trip: self.inner.members.round_trips.median_of(*id),
        });
        members.collect()
    }

    /// Allows calls from masters at these addresses (`host:port`) when certificates are checked. A
    /// joining node needs this because it knows no members yet.
    pub fn allow_calls_from(&self, addresses: impl IntoIterator<Item = String>) {
        self.inner.members.remember_addresses(addresses.into_iter().map(|address| (0, address)));
    }

    /// Adds a node as a learner. It must be running (see [`Node::join`]) and respond at `address`.
    /// Its store id is permanently bound to its member id. Idempotent.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_learner(
        &self,
        id: MasterId,
        address: &str,
    ) -> Result<LogIndex, MembershipError> {
        let _guard = self.lock_membership().await?;
        self.add(id, address).await
    }

    /// Promotes a learner that has caught up to a voter. Idempotent.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn promote(&self, id: MasterId) -> Result<LogIndex, MembershipError> {
        let _guard = self.lock_membership().await?;
        let view = self.leader_view()?;
        if view.role_of_member(id)? == Role::Voter {
            return Ok(view.index());
        }
        let view = self.check_promotion(id).await?;
        self.commit(&view, ChangeMembers::AddVoterIds(BTreeSet::from([id.0]))).await
    }

    /// Removes a member. To remove itself, the leader transfers leadership and returns `NotLeader`
    /// with the new leader, to which the caller must repeat the request.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove(&self, id: MasterId) -> Result<LogIndex, MembershipError> {
        let _guard = self.lock_membership().await?;
        let view = self.leader_view()?;
        let ids = BTreeSet::from([id.0]);
        if view.role_of_member(id)? == Role::Learner {
            return self.commit(&view, ChangeMembers::RemoveNodes(ids)).await;
        }
        let view = self.check_removal(id).await?;
        self.transfer_if_self(id).await?;
        self.commit(&view, ChangeMembers::RemoveVoters(ids)).await
    }

    /// Replaces `old` with `new` at `address`: adds `new` if needed, waits for it to catch up, then
    /// swaps the voters in one change. If it does not catch up in time, it stays a learner and the
    /// call can be repeated. If `new` equals `old`, only the address changes. If `old` is this
    /// node, leadership is transferred first, as in [`Node::remove`].
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn replace(
        &self,
        old: MasterId,
        new: MasterId,
        address: &str,
    ) -> Result<LogIndex, MembershipError> {
        if old == new {
            return self.set_address(old, address).await;
        }
        let _guard = self.lock_membership().await?;
        let view = self.leader_view()?;
        if view.is_replaced(old, new) {
            return Ok(view.index());
        }
        view.check_member(old)?;
        view.check_not_voter(new)?;
        self.transfer_if_self(old).await?;
        self.add(new, address).await?;
        let view = self
            .wait_for_view(CHANGE_TIMEOUT, |view| {
                view.check_caught_up(new)?;
                view.check_quorum(&view.voters_replacing(old, new))
            })
            .await?;
        let change = match view.role(old.0) {
            Role::Learner => ChangeMembers::RemoveNodes(BTreeSet::from([old.0])),
            Role::Voter => ChangeMembers::ReplaceAllVoters(view.voters_replacing(old, new)),
        };
        self.commit(&view, change).await
    }

    /// Changes a member's peer address. It must respond there with its known store id. If it is
    /// this node, leadership is transferred first, as in [`Node::remove`].
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn set_address(
        &self,
        id: MasterId,
        address: &str,
    ) -> Result<LogIndex, MembershipError> {
        let _guard = self.lock_membership().await?;
        let view = self.leader_view()?;
        let peer = view.check_member(id)?;
        if peer.addr == address {
            return Ok(view.index());
        }
        view.check_address_free(address)?;
        self.transfer_if_self(id).await?;
        let hello = self.identify_peer(id, address).await?;
        let peer = Peer { addr: address.to_owned(), store: hello.store };
        self.commit(&view, ChangeMembers::SetNodes(BTreeMap::from([(id.0, peer)]))).await
    }

    /// Takes the membership lock. Waits briefly, because `JointConfigFinisher` takes it after every
    /// change.
    async fn lock_membership(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, MembershipError> {
        let waiting = tokio::time::timeout(LOCK_TIMEOUT, self.inner.membership_lock.lock());
        waiting.await.map_err(|_| MembershipError::InProgress)
    }

    /// Returns the current view of the members, or an error if this node does not lead.
    fn leader_view(&self) -> Result<MembershipView, MembershipError> {
        if self.inner.closing.is_cancelled() {
            return Err(MembershipError::Stopped);
        }
        match *self.inner.leadership.borrow() {
            Leadership::Leading { .. } => {}
            Leadership::Following { leader, .. } => {
                return Err(MembershipError::NotLeader { leader: Some(leader) });
            }
            Leadership::Unknown { .. } => return Err(MembershipError::NotLeader { leader: None }),
        }
        Ok(MembershipView::current(self))
    }

    async fn add(&self, id: MasterId, address: &str) -> Result<LogIndex, MembershipError> {
        let view = self.leader_view()?;
        let Some(hello) = self.check_new_member(&view, id, address).await? else {
            return Ok(view.index());
        };
        // Record the store id before replication starts. The new member accepts entries only from a
        // leader that sends its store id back.
        self.inner.members.record_store_ids(&StoreIds::from([(id.0, hello.store)]));
        let peer = Peer { addr: address.to_owned(), store: hello.store };
        self.commit(&view, ChangeMembers::AddNodes(BTreeMap::from([(id.0, peer)]))).await
    }

    /// Validates a node to add and returns its hello, or `None` if it is already a member at this
    /// address.
    async fn check_new_member(
        &self,
        view: &MembershipView,
        id: MasterId,
        address: &str,
    ) -> Result<Option<wire::Hello>, MembershipError> {
        match view.peer(id.0) {
            Some(peer) if peer.addr == address => return Ok(None),
            Some(peer) => {
                let address = peer.addr.clone();
                return Err(MembershipError::AlreadyMember { id, address });
            }
            None => view.check_address_free(address)?,
        }
        let known = self.inner.members.store_id_of(id.0);
        let hello = self.identify_peer(id, address).await?;
        // An earlier leader may have started to add it, with an entry that was later overwritten.
        let is_partly_added =
            known == 0 && self.cluster_id().is_some_and(|own| own == hello.cluster_id);
        if hello.stake() == wire::Stake::Formed && known != hello.store && !is_partly_added {
            let reason = "its directory belongs to a cluster already".to_owned();
            return Err(MembershipError::Refused { id, address: address.to_owned(), reason });
        }
        Ok(Some(hello))
    }

    async fn check_promotion(&self, id: MasterId) -> Result<MembershipView, MembershipError> {
        let check = |view: &MembershipView| {
            view.check_caught_up(id)?;
            view.check_quorum(&view.voters_with(&[id.0], &[]))
        };
        self.wait_for_view(self.inner.config.election_timeout_max(), check).await
    }

    async fn check_removal(&self, id: MasterId) -> Result<MembershipView, MembershipError> {
        let check = |view: &MembershipView| view.check_quorum(&view.voters_with(&[], &[id.0]));
        self.wait_for_view(self.inner.config.election_timeout_max(), check).await
    }

    /// Contacts `address` and checks that the node there is `id` and has a store id.
    async fn identify_peer(
        &self,
        id: MasterId,
        address: &str,
    ) -> Result<wire::Hello, MembershipError> {
        let inner = &self.inner;
        let refused =
            |reason: String| MembershipError::Refused { id, address: address.to_owned(), reason };
        let call = network::identify(inner.network.as_ref(), &inner.handshake, id.0, address);
        let hello = call.await.map_err(|error| match error {
            IdentifyError::Unreachable(reason) => {
                MembershipError::Unreachable { id, address: address.to_owned(), reason }
            }
            IdentifyError::Mismatch(reason) => refused(reason),
        })?;
        if hello.node != id.0 {
            return Err(refused(format!("it is master {}", hello.node)));
        }
        if hello.store == 0 {
            return Err(refused("its version is too old".to_owned()));
        }
        Ok(hello)
    }

    /// Transfers leadership if `id` is this node, so that a leader never removes or moves itself.
    async fn transfer_if_self(&self, id: MasterId) -> Result<(), MembershipError> {
        if id != self.inner.config.id {
            return Ok(());
        }
        self.transfer_leadership(None).await?;
        let timeout = self.inner.config.election_timeout_max() * 2;
        let mut leadership = self.leadership();
        let is_following = |now: &Leadership| matches!(now, Leadership::Following { .. });
        let known = tokio::time::timeout(timeout, leadership.wait_for(is_following)).await;
        let leader = match known.ok().and_then(Result::ok).map(|now| *now) {
            Some(Leadership::Following { leader, .. }) => Some(leader),
            _ => None,
        };
        Err(MembershipError::NotLeader { leader })
    }

    /// Waits until the view passes `check`, or returns the last error after `timeout`. Only members
    /// that have responded since this call began count as responding.
    async fn wait_for_view(
        &self,
        timeout: Duration,
        check: impl Fn(&MembershipView) -> Result<(), MembershipError>,
    ) -> Result<MembershipView, MembershipError> {
        let begin = Instant::now();
        let deadline = begin + timeout;
        let mut metrics = self.inner.raft.metrics();
        loop {
            drop(metrics.borrow_and_update());
            self.leader_view()?;
            let view = MembershipView::since(self, Some(begin));
            let Err(error) = check(&view) else { return Ok(view) };
            match tokio::time::timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(MembershipError::Stopped),
                Err(_) => return Err(error),
            }
        }
    }

    /// Proposes a change on condition that the membership is still the validated one, and waits for
    /// it to complete.
    async fn commit(
        &self,
        validated: &MembershipView,
        change: Change,
    ) -> Result<LogIndex, MembershipError> {
        // A new leader may change the members only once an entry of its term is committed.
        let (term, mut applied) = (self.status().term.0, self.inner.state.applied());
        let is_of_term =
            |id: &Option<LogId>| id.is_some_and(|id| id.committed_leader_id().term >= term);
        let timeout = self.inner.config.election_timeout_max();
        drop(tokio::time::timeout(timeout, applied.wait_for(is_of_term)).await);
        let last_membership_log_id: Option<LogId> = *validated.membership.log_id();
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let changing = self.inner.raft.change_membership_if(change, false, [unchanged]);
        let Ok(changed) = tokio::time::timeout(CHANGE_TIMEOUT, changing).await else {
            return Err(MembershipError::Unknown);
        };
        match changed {
            Ok(response) => Ok(LogIndex(response.log_id.index)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(not_leader_error(forward.leader_id, forward.reason).into())
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ))) => Err(MembershipError::InProgress),
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_))) => {
                Err(MembershipError::InProgress)
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(MembershipError::Impossible { reason: error.to_string() })
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(MembershipError::Unknown)
            }
            Err(RaftError::Fatal(_)) => Err(MembershipError::Stopped),
        }
    }
}
