//! Instantiates openraft's generic types for a `Machine`.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, ProgressResponder, leader_id_std};
use openraft::vote::RaftLeaderId;
use openraft::{ChangeMembers, EntryPayload, OptionalSend, RaftTypeConfig};

use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::runtime::Runtime;
use crate::apply::state_machine::StateMachine;
use crate::machine::{Batch, Machine};

/// A member's record in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Peer {
    /// The member's peer address.
    pub(crate) addr: String,
    /// The store id of its data directory. 0 for an initial member, whose store id is exchanged
    /// during cluster formation.
    pub(crate) store: u64,
}

/// Standard Raft leader id, with at most one leader per term. Cannot be changed once data exists.
pub(crate) type LeaderId = leader_id_std::LeaderId<u64, u64>;
pub(crate) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, Peer>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
pub(crate) type Payload<M> = EntryPayload<Proposal<<M as Machine>::Command>, Membership>;
pub(crate) type Entry<M> = openraft::Entry<CommittedLeaderId, Payload<M>>;
pub(crate) type Raft<M> = openraft::Raft<Types<M>, StateMachine<M>>;

/// openraft's type configuration for machine `M`. A marker type.
pub(crate) struct Types<M>(PhantomData<fn() -> M>);

impl<M: Machine> RaftTypeConfig for Types<M> {
    type D = Proposal<M::Command>;
    type R = Vec<M::Response>;
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, Peer>;
    type Payload = Payload<M>;
    type Entry = Entry<M>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

// Implemented by hand because a derive would add the same bounds to `M`.
impl<M> fmt::Debug for Types<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}
impl<M> Clone for Types<M> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<M> Copy for Types<M> {}
impl<M> Default for Types<M> {
    fn default() -> Self {
        Self(PhantomData)
    }
}
impl<M> PartialEq for Types<M> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl<M> Eq for Types<M> {}
impl<M> PartialOrd for Types<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<M> Ord for Types<M> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

/// A batch in the log. The bytes are stored, sent and digested. The decoded batch is owned by the
/// proposer, so the leader applies it without decoding and the log cache does not hold each batch
/// twice.
pub(crate) struct Proposal<C> {
    bytes: Bytes,
    decoded: Weak<Batch<C>>,
}

impl<C> Proposal<C> {
    pub(crate) fn from_bytes(bytes: Bytes) -> Self {
        Self { bytes, decoded: Weak::new() }
    }
    pub(crate) fn new(bytes: Bytes, batch: &Arc<Batch<C>>) -> Self {
        Self { bytes, decoded: Arc::downgrade(batch) }
    }
    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl<C: serde::de::DeserializeOwned> Proposal<C> {
    /// Returns the proposer's copy of the batch if it is still alive, and otherwise decodes it.
    pub(crate) fn batch(&self) -> Result<Arc<Batch<C>>, DecodeError> {
        match self.decoded.upgrade() {
            Some(batch) => Ok(batch),
            None => Ok(Arc::new(codec::decode_batch(&self.bytes)?)),
        }
    }
}

impl<C> Clone for Proposal<C> {
    fn clone(&self) -> Self {
        Self { bytes: self.bytes.clone(), decoded: self.decoded.clone() }
    }
}
impl<C> fmt::Debug for Proposal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
impl<C> fmt::Display for Proposal<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.bytes.len())
    }
}

/// Returns whether a majority of each set of voters meets a condition.
pub(crate) fn is_quorum(sets: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    sets.iter().all(|set| set.iter().filter(|id| counts(**id)).count() > set.len() / 2)
}
