//! The peer handshake. Every call and response carries a `Hello`, so that a process of another
//! cluster, a wrong address or a duplicate id is rejected before any message is handled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::{Mutex, RwLock};
use prost::Message;
use proto::holdfast::raft as wire;
use thiserror::Error;
use tokio::sync::watch;
use tonic::metadata::{BinaryMetadataKey, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::adapter::codec;
use crate::health::disk_reserve::DiskReserve;
use crate::membership::peers::Members;
use crate::progress::Reason;

/// Protocol version that this build sends, and the highest that it accepts.
const PROTOCOL: u32 = 1;
const KEY: &str = "holdfast-hello-bin";
/// The metadata of a rejection that is due to another lineage.
const OTHER_LINEAGE_KEY: &str = "holdfast-other-lineage";

/// A reason to reject a peer. The text is sent to it in the gRPC status.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum Mismatch {
    #[error("the call has no hello message")]
    Missing,
    #[error("peer {node} uses protocol {protocol}, but this master supports {PROTOCOL}")]
    Protocol { node: u64, protocol: u32 },
    #[error("peer {node} called master {to}, but this is master {own_id}")]
    Address { node: u64, to: u64, own_id: u64 },
    #[error("another process also runs as master {0}")]
    DuplicateId(u64),
    #[error("peer {node} belongs to cluster {theirs}, this master to {ours}")]
    ClusterIdentity { node: u64, theirs: String, ours: String },
    #[error("peer {0} was started with other initial members")]
    Peers(u64),
    #[error(
        "the cluster was restored or recovered without peer {0} or without this master: stop the \
         master that was left out, and add its host again with `holdfast join` and a master's \
         token, or with an empty directory and --join if the cluster is not self-managed"
    )]
    Lineage(u64),
    #[error(
        "peer {0} came back with another data directory: its disk was wiped or replaced; replace \
         master {0} with one that has a new id"
    )]
    PeerStoreChanged(u64),
    #[error("peer {0} knows this master with another data directory")]
    OwnStoreChanged(u64),
}

/// The set of checks for a hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CheckScope {
    /// All checks.
    Call,
    /// Does not reject a wrong store id, because the caller may need the response to learn that its
    /// disk was wiped.
    Greeting,
}

/// A directory's cluster id and lineage. The lineage changes with each restore or recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterIdentity {
    /// Empty until it is known.
    pub(crate) id: String,
    pub(crate) lineage: u64,
}

/// This process's identity towards its peers, and the last hello of each peer.
#[derive(Debug)]
pub(crate) struct Handshake {
    node: u64,
    boot: u64,
    level: u32,
    disk_reserve: Arc<DiskReserve>,
    advertise: String,
    peers_hash: Vec<u8>,
    cluster: RwLock<ClusterIdentity>,
    members: Arc<Members>,
    peer_hellos: Mutex<BTreeMap<u64, wire::Hello>>,
    /// Mismatches already logged, so that a retrying peer causes only one line.
    logged: Mutex<BTreeSet<String>>,
    /// The peers whose last answer said that they have another lineage.
    other_lineages: Mutex<BTreeSet<u64>>,
    /// The peer that has another store id for this node. Set only while this node has no history.
    store_rejected_by: watch::Sender<Option<u64>>,
    /// Whether this directory formed a one-node cluster, and thus never checked with peers.
    is_single_node_bootstrap: bool,
    /// The peer that called such a node expecting another store id.
    wiped_disk_reported_by: watch::Sender<Option<u64>>,
}

impl Handshake {
    pub(crate) fn new(
        boot: u64,
        level: u32,
        disk_reserve: Arc<DiskReserve>,
        advertise: String,
        identity: &wire::Identity,
        members: Arc<Members>,
    ) -> Self {
        Self {
            node: identity.node,
            boot,
            level,
            disk_reserve,
            advertise,
            members,
            peers_hash: hash_of(&identity.peers),
            cluster: RwLock::new(ClusterIdentity {
                id: identity.cluster_id.clone(),
                lineage: identity.lineage,
            }),
            peer_hellos: Mutex::default(),
            logged: Mutex::default(),
            other_lineages: Mutex::default(),
            store_rejected_by: watch::Sender::new(None),
            is_single_node_bootstrap: identity.peers.len() == 1 && identity.lineage == 0,
            wiped_disk_reported_by: watch::Sender::new(None),
        }
    }

    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// Subscribes to the peer that has another store id for this node, which has no history.
    pub(crate) fn store_rejected_by(&self) -> watch::Receiver<Option<u64>> {
        self.store_rejected_by.subscribe()
    }

    /// Waits until a peer reveals that this node formed a second cluster on a member's wiped disk,
    /// and returns that peer.
    pub(crate) async fn wiped_disk_reported_by(&self) -> u64 {
        let mut reports = self.wiped_disk_reported_by.subscribe();
        let peer = reports.wait_for(Option::is_some).await.expect("the sender is borrowed here");
        peer.unwrap_or_default()
    }

    /// Returns whether the caller expects this node id at this address with another store id. A
    /// node whose own cluster has grown holds data that others need, so it only rejects the caller.
    fn reveals_wiped_disk(&self, hello: &wire::Hello) -> bool {
        let is_addressed_here = hello.to == self.node && hello.node != self.node;
        let is_other_store = hello.you != 0 && hello.you != self.members.own_store_id();
        self.is_single_node_bootstrap
            && is_addressed_here
            && is_other_store
            && self.members.is_alone()
    }

    /// Builds the hello for node `to`, which is 0 in a response.
    pub(crate) fn hello(&self, to: u64) -> wire::Hello {
        let (cluster, progress) = (self.cluster.read().clone(), &self.members.progress);
        let stalled = progress.own_term().map(|(term, reason)| (term, reason.name().to_owned()));
        let (stalled_term, stalled_stage) = stalled.unwrap_or_default();
        wire::Hello {
            protocol: PROTOCOL,
            node: self.node,
            boot: self.boot,
            level: self.level,
            is_full: self.disk_reserve.is_full(),
            is_degraded: progress.is_degraded.load(Relaxed),
            stalled_term,
            stalled_stage,
            unreachable_term: progress.unreachable_term.load(Relaxed),
            to,
            cluster_id: cluster.id,
            lineage: cluster.lineage,
            peers_hash: self.peers_hash.clone().into(),
            advertise: self.advertise.clone(),
            peer_addresses: self.members.own_claims.clone(),
            store: self.members.own_store_id(),
            stake: self.stake().into(),
            you: if to == 0 { 0 } else { self.members.store_id_of(to) },
            ..wire::Hello::default()
        }
    }

    /// Builds the response to a greeting. It adds the store ids, the committed membership and the
    /// moved members, which formation, removal detection and relocation need.
    pub(crate) fn greeting_response(&self) -> wire::Hello {
        let known = |(node, store)| wire::KnownStore { node, store };
        let stores = self.members.store_ids().into_iter().map(known).collect();
        let committed = Some(codec::stored_membership_to_wire(&self.members.committed()));
        let moved = self.members.routes().moved().into_iter();
        let moved = moved.map(|(node, address)| wire::Member { node, address, store: 0 }).collect();
        wire::Hello { stores, committed, moved, ..self.hello(0) }
    }

    fn stake(&self) -> wire::Stake {
        if self.members.has_history() { wire::Stake::Formed } else { wire::Stake::Fresh }
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        Some(self.cluster().id).filter(|id| !id.is_empty())
    }

    pub(crate) fn cluster(&self) -> ClusterIdentity {
        self.cluster.read().clone()
    }

    pub(crate) fn set_cluster_id(&self, id: &str) {
        id.clone_into(&mut self.cluster.write().id);
    }

    /// Adopts the cluster id of the leader that added this node, unless one is known.
    pub(crate) fn join(&self, leader: &wire::Hello) {
        let mut known = self.cluster.write();
        if known.id.is_empty() && !leader.cluster_id.is_empty() {
            *known = ClusterIdentity { id: leader.cluster_id.clone(), lineage: leader.lineage };
            self.members.notify_changed();
        }
    }

    /// Returns the public address that `node` announced.
    pub(crate) fn advertise_of(&self, node: u64) -> Option<String> {
        self.peer_hellos.lock().get(&node).map(|hello| hello.advertise.clone())
    }

    /// Returns the feature level that `node` last announced, or 0 without any contact.
    pub(crate) fn level_of(&self, node: u64) -> u32 {
        self.peer_hellos.lock().get(&node).map_or(0, |hello| hello.level)
    }

    /// Returns whether `node` last reported a full disk.
    pub(crate) fn is_full(&self, node: u64) -> bool {
        self.peer_hellos.lock().get(&node).is_some_and(|hello| hello.is_full)
    }

    /// Returns whether `node` last reported that it is stalled or has just given way.
    pub(crate) fn is_degraded(&self, node: u64) -> bool {
        self.peer_hellos.lock().get(&node).is_some_and(|hello| hello.is_degraded)
    }

    /// Returns the term whose leader's public port `node` has lost, or 0.
    pub(crate) fn unreachable_term_of(&self, node: u64) -> u64 {
        self.peer_hellos.lock().get(&node).map_or(0, |hello| hello.unreachable_term)
    }

    /// Adds this process's hello to the metadata of a call or response.
    pub(crate) fn attach_hello(&self, metadata: &mut MetadataMap, to: u64) {
        metadata.insert_bin(key(), MetadataValue::from_bytes(&self.hello(to).encode_to_vec()));
    }

    /// Validates, records and returns the hello of a call or response.
    pub(crate) fn check(&self, metadata: &MetadataMap) -> Result<wire::Hello, Status> {
        self.check_in_scope(metadata, CheckScope::Call)
    }

    /// Like `check`, but tolerates a wrong store id.
    pub(crate) fn check_greeting(&self, metadata: &MetadataMap) -> Result<wire::Hello, Status> {
        self.check_in_scope(metadata, CheckScope::Greeting)
    }

    /// Returns the status for a caller whose certificate matches no known master. A node on a wiped
    /// disk knows none of its former peers, so such a call may still reveal the wipe.
    pub(crate) fn reject_unknown(&self, metadata: &MetadataMap) -> Status {
        if let Some(hello) = decode(metadata).filter(|hello| self.reveals_wiped_disk(hello)) {
            self.wiped_disk_reported_by.send_replace(Some(hello.node));
        }
        Status::failed_precondition("its certificate matches none of the known masters")
    }

    /// Records only the addresses in a hello, if it is from a member with its known store id.
    pub(super) fn record_claim(&self, metadata: &MetadataMap) {
        let is_member =
            |it: &wire::Hello| self.compare(it).is_ok() && self.members.has_store_of(it);
        if let Some(hello) = decode(metadata).filter(is_member) {
            self.members.record_claim(&hello);
        }
    }

    fn check_in_scope(
        &self,
        metadata: &MetadataMap,
        scope: CheckScope,
    ) -> Result<wire::Hello, Status> {
        let hello = decode(metadata);
        // Check this before the cluster ids, which would differ. A greeting is no proof: an
        // operator may have given another cluster the wrong address.
        if let Some(hello) = &hello
            && scope == CheckScope::Call
            && self.reveals_wiped_disk(hello)
        {
            self.wiped_disk_reported_by.send_replace(Some(hello.node));
        }
        let checked = match hello {
            Some(hello) => self.compare(&hello).map(|()| hello),
            None => Err(Mismatch::Missing),
        };
        let checked = checked.and_then(|hello| match self.compare_store(&hello) {
            Err(mismatch) if scope == CheckScope::Call => Err(mismatch),
            Err(mismatch) => {
                self.log(&mismatch.to_string());
                Ok(hello)
            }
            Ok(()) => {
                if let Some(reason) = Reason::from_name(&hello.stalled_stage) {
                    self.members.progress.record_term(hello.stalled_term, reason);
                }
                self.members.record_claim(&hello);
                self.other_lineages.lock().remove(&hello.node);
                if !self.members.routes().is_unverified(&hello) {
                    self.peer_hellos.lock().insert(hello.node, hello.clone());
                }
                Ok(hello)
            }
        });
        checked.map_err(|mismatch| {
            let text = mismatch.to_string();
            self.log(&text);
            let mut status = Status::failed_precondition(text);
            if matches!(mismatch, Mismatch::Lineage(_)) {
                status.metadata_mut().insert(OTHER_LINEAGE_KEY, MetadataValue::from_static("1"));
            }
            status
        })
    }

    /// Returns whether a member has answered that it was restored or recovered apart from this one.
    pub(crate) fn has_member_of_other_lineage(&self) -> bool {
        let (peers, committed) = (self.other_lineages.lock().clone(), self.members.committed());
        peers.iter().any(|id| committed.membership().get_node(id).is_some())
    }

    /// Records that a peer rejects this node, and logs that once per reason.
    pub(crate) fn record_rejection(&self, peer: u64, status: &Status) {
        if status.metadata().contains_key(OTHER_LINEAGE_KEY) {
            self.other_lineages.lock().insert(peer);
        }
        if status.code() == Code::FailedPrecondition {
            let text = format!("master {peer} refuses this master: {}", status.message());
            if self.logged.lock().insert(text.clone()) {
                tracing::warn!("{text}");
            }
        }
    }

    fn log(&self, mismatch: &str) {
        if self.logged.lock().insert(mismatch.to_owned()) {
            tracing::warn!("peer refused: {mismatch}");
        }
    }

    /// Checks both store ids. A member's votes and entries are in its directory, so another
    /// directory is a different member.
    fn compare_store(&self, hello: &wire::Hello) -> Result<(), Mismatch> {
        let (node, own) = (hello.node, self.members.own_store_id());
        if hello.you != 0 && own != 0 && hello.you != own {
            if !self.members.has_history() {
                self.store_rejected_by.send_replace(Some(node));
            }
            return Err(Mismatch::OwnStoreChanged(node));
        }
        // A node without history has no reliable store ids and relies on no peer yet.
        if hello.store == 0 || !self.members.has_history() {
            return Ok(());
        }
        match self.members.store_id_of(node) {
            0 if hello.stake() == wire::Stake::Formed => {
                self.members.record_first_contact(node, hello.store)
            }
            0 => {}
            known if known == hello.store => {}
            _ => return Err(Mismatch::PeerStoreChanged(node)),
        }
        Ok(())
    }

    fn compare(&self, hello: &wire::Hello) -> Result<(), Mismatch> {
        let node = hello.node;
        if hello.protocol > PROTOCOL {
            return Err(Mismatch::Protocol { node, protocol: hello.protocol });
        }
        // After a swap of addresses, a process reaches itself when it calls another member.
        let is_own_call = hello.boot == self.boot && hello.to != node;
        if node == self.node && !is_own_call {
            return Err(Mismatch::DuplicateId(node));
        }
        if hello.to != 0 && hello.to != self.node {
            return Err(Mismatch::Address { node, to: hello.to, own_id: self.node });
        }
        let ours = self.cluster.read();
        if !ours.id.is_empty() && !hello.cluster_id.is_empty() {
            if ours.id != hello.cluster_id {
                let theirs = hello.cluster_id.clone();
                return Err(Mismatch::ClusterIdentity { node, theirs, ours: ours.id.clone() });
            }
            if ours.lineage != hello.lineage {
                return Err(Mismatch::Lineage(node));
            }
        } else if !self.peers_hash.is_empty()
            && !hello.peers_hash.is_empty()
            && self.peers_hash.as_slice() != &hello.peers_hash[..]
        {
            return Err(Mismatch::Peers(node));
        }
        Ok(())
    }
}

fn decode(metadata: &MetadataMap) -> Option<wire::Hello> {
    wire::Hello::decode(metadata.get_bin(key())?.to_bytes().ok()?).ok()
}

fn key() -> BinaryMetadataKey {
    BinaryMetadataKey::from_static(KEY)
}

/// Returns the SHA-256 of the sorted members, or nothing if there are none.
fn hash_of(peers: &[wire::Member]) -> Vec<u8> {
    if peers.is_empty() {
        return Vec::new();
    }
    let mut lines: Vec<String> =
        peers.iter().map(|peer| format!("{}={}\n", peer.node, peer.address)).collect();
    lines.sort_unstable();
    crate::hash::checksum(lines.concat().as_bytes()).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::env::Environment;
    use crate::membership::peers::StoreIds;

    fn handshake(node: u64, cluster_id: &str, address: &str) -> Handshake {
        handshake_with_stores(node, cluster_id, address, StoreIds::new())
    }

    fn handshake_with_stores(
        node: u64,
        cluster_id: &str,
        address: &str,
        stores: StoreIds,
    ) -> Handshake {
        let member =
            |node, address: &str| wire::Member { node, address: address.to_owned(), store: 0 };
        let identity = wire::Identity {
            version: 1,
            node,
            peers: vec![member(1, address), member(2, "b:2")],
            cluster_id: cluster_id.to_owned(),
            ..wire::Identity::default()
        };
        let members = Arc::new(Members::new(node * 10, Arc::default(), stores));
        let disk_reserve = Arc::new(DiskReserve::new(Environment::os().disk, "nowhere".into()));
        Handshake::new(7, 1, disk_reserve, format!("public{node}:1"), &identity, members)
    }

    fn greet(from: &Handshake, to: u64, receiver: &Handshake) -> Result<(), Mismatch> {
        receiver.compare(&from.hello(to))
    }

    #[test]
    fn members_of_one_cluster_are_accepted() {
        let (one, two) = (handshake(1, "", "a:1"), handshake(2, "", "a:1"));
        assert_eq!(greet(&one, 2, &two), Ok(()));
        one.set_cluster_id("c");
        assert_eq!(greet(&one, 2, &two), Ok(()), "the id reaches masters one after the other");
        two.set_cluster_id("c");
        assert_eq!(greet(&one, 2, &two), Ok(()));
    }

    #[test]
    fn mismatched_peers_are_rejected() {
        let two = handshake(2, "c", "a:1");
        let refused = |from: &Handshake, to| greet(from, to, &two).unwrap_err();
        let other = handshake(1, "d", "a:1");
        assert!(matches!(refused(&other, 2), Mismatch::ClusterIdentity { node: 1, .. }));
        assert_eq!(refused(&handshake(1, "", "x:9"), 2), Mismatch::Peers(1));
        assert!(matches!(refused(&handshake(1, "c", "a:1"), 3), Mismatch::Address { .. }));
        assert_eq!(refused(&handshake(2, "c", "a:1"), 2), Mismatch::DuplicateId(2));
        let left_behind = wire::Hello { lineage: 7, ..handshake(1, "c", "a:1").hello(2) };
        assert_eq!(two.compare(&left_behind), Err(Mismatch::Lineage(1)));
        let newer = wire::Hello { protocol: PROTOCOL + 1, ..handshake(1, "c", "a:1").hello(2) };
        assert!(matches!(two.compare(&newer), Err(Mismatch::Protocol { .. })));
    }

    #[test]
    fn announced_addresses_are_remembered() {
        let (one, two) = (handshake(1, "", "a:1"), handshake(2, "", "a:1"));
        let mut metadata = MetadataMap::new();
        assert!(two.check(&metadata).is_err());
        one.attach_hello(&mut metadata, 2);
        two.check(&metadata).unwrap();
        assert_eq!(two.advertise_of(1).as_deref(), Some("public1:1"));
    }

    /// Checks a hello from node 1 on a node 2 that knows these store ids.
    fn call(
        stores: StoreIds,
        hello: &wire::Hello,
        has_history: bool,
    ) -> (Handshake, Result<(), Code>) {
        let two = handshake_with_stores(2, "c", "a:1", stores);
        if has_history {
            two.members.admit();
            two.members.set_has_history();
        }
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(key(), MetadataValue::from_bytes(&hello.encode_to_vec()));
        let checked = two.check(&metadata).map(drop).map_err(|status| status.code());
        (two, checked)
    }

    #[test]
    fn member_with_another_directory_is_refused() {
        let hello = handshake(1, "c", "a:1").hello(2);
        assert_eq!(hello.store, 10);
        let known = |store| StoreIds::from([(1, store)]);
        assert_eq!(call(known(10), &hello, true).1, Ok(()));
        assert_eq!(call(known(11), &hello, true).1, Err(Code::FailedPrecondition));
        assert_eq!(call(known(11), &hello, false).1, Ok(()), "nothing is sure yet");
        let older = wire::Hello { store: 0, ..hello };
        assert_eq!(call(known(11), &older, true).1, Ok(()), "a program without directories");
    }

    #[test]
    fn node_learns_that_its_store_id_is_wrong() {
        let hello = wire::Hello { you: 21, ..handshake(1, "c", "a:1").hello(2) };
        let (fresh, refused) = call(StoreIds::new(), &hello, false);
        assert_eq!(refused, Err(Code::FailedPrecondition));
        assert_eq!(*fresh.store_rejected_by().borrow(), Some(1));
        let (formed, refused) = call(StoreIds::new(), &hello, true);
        assert_eq!(refused, Err(Code::FailedPrecondition));
        assert_eq!(*formed.store_rejected_by().borrow(), None, "it holds what others may need");
        let right = wire::Hello { you: 20, ..hello };
        assert_eq!(call(StoreIds::new(), &right, false).1, Ok(()));
    }
}
