//! This node's table of the members' addresses and store ids. A store id is the random id of a data
//! directory. A changed one reveals a wiped or replaced disk: the member has lost its votes and
//! entries and must not count under its old id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use proto::holdfast::raft as wire;
use tokio::sync::Notify;

use super::routes::Routes;
use crate::adapter::types::{Membership, StoredMembership};
use crate::network::{AckTracker, Confirmations, RoundTrips, TieBreak};
use crate::progress::Progress;

/// Store ids by node id.
pub(crate) type StoreIds = BTreeMap<u64, u64>;

/// The members known to this node.
#[derive(Debug, Default)]
pub(crate) struct Members {
    own_store_id: u64,
    /// Whether the local directory has stored a vote or an entry. Set by the log.
    history_flag: Arc<AtomicBool>,
    /// Whether formation found that the cluster has no other directory for this node id.
    admitted: AtomicBool,
    table: Mutex<MemberTable>,
    changed: Notify,
    /// The peer addresses at which the configuration places this node.
    pub(crate) own_claims: Vec<String>,
    /// Signals that a member claims a new address.
    pub(super) claimed: Notify,
    /// The indexes that followers have acknowledged to this leader.
    pub(crate) acknowledged: AckTracker,
    pub(crate) confirmations: Confirmations,
    pub(crate) round_trips: RoundTrips,
    pub(crate) tie_break: TieBreak,
    pub(crate) progress: Arc<Progress>,
    /// The application's report on this node, for the response to a greeting.
    pub(crate) report: Mutex<Bytes>,
    /// The members to pass over when a successor is chosen.
    pub(crate) unfit: Mutex<BTreeSet<u64>>,
}

#[derive(Debug, Default)]
struct MemberTable {
    routes: Routes,
    stores: StoreIds,
    committed: Arc<StoredMembership>,
    /// Ids and addresses of all masters known to this process, including former members.
    seen: BTreeSet<(u64, String)>,
}

impl Members {
    /// Creates the table from the local store id, the log's history flag and the persisted
    /// store ids.
    pub(crate) fn new(own_store_id: u64, history_flag: Arc<AtomicBool>, stores: StoreIds) -> Self {
        let table = Mutex::new(MemberTable { stores, ..MemberTable::default() });
        Self { own_store_id, history_flag, table, ..Self::default() }
    }

    pub(crate) fn own_store_id(&self) -> u64 {
        self.own_store_id
    }

    /// Returns whether the local directory holds an entry, a vote or a snapshot.
    pub(crate) fn has_history(&self) -> bool {
        self.history_flag.load(Ordering::Acquire)
    }

    /// Allows this node to participate although it has no history.
    pub(crate) fn admit(&self) {
        self.admitted.store(true, Ordering::Release);
    }

    /// Sets the history flag, as the log's first write does.
    #[cfg(test)]
    pub(crate) fn set_has_history(&self) {
        self.history_flag.store(true, Ordering::Release);
    }

    /// Returns whether this node may vote and acknowledge entries.
    pub(crate) fn may_participate(&self) -> bool {
        self.has_history() || self.admitted.load(Ordering::Acquire)
    }

    /// Returns a member's store id, or 0 if it is unknown.
    pub(crate) fn store_id_of(&self, node: u64) -> u64 {
        self.table.lock().stores.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn store_ids(&self) -> StoreIds {
        self.table.lock().stores.clone()
    }

    /// Returns the address at which to call a node of the effective membership.
    pub(crate) fn address_of(&self, node: u64) -> Option<String> {
        self.routes().address_of(node)
    }

    pub(crate) fn routes(&self) -> MappedMutexGuard<'_, Routes> {
        MutexGuard::map(self.table.lock(), |table| &mut table.routes)
    }

    /// Returns whether a hello has the store id that is on record for its sender.
    pub(crate) fn has_store_of(&self, hello: &wire::Hello) -> bool {
        hello.store != 0 && hello.store == self.store_id_of(hello.node)
    }

    /// Has the addresses in a valid hello checked, if they differ from its sender's route.
    pub(crate) fn record_claim(&self, hello: &wire::Hello) {
        if self.routes().record_claim(hello) {
            self.claimed.notify_one();
        }
    }

    /// Records store ids, replacing earlier ones of the same nodes.
    pub(crate) fn record_store_ids(&self, stores: &StoreIds) {
        let mut table = self.table.lock();
        let before = table.stores.clone();
        table.stores.extend(stores);
        if table.stores != before {
            self.changed.notify_one();
        }
    }

    /// Records a member's store id on first contact. Ignores non-members.
    pub(crate) fn record_first_contact(&self, node: u64, store: u64) {
        let mut table = self.table.lock();
        if table.routes.address_of(node).is_some() && !table.stores.contains_key(&node) {
            table.stores.insert(node, store);
            self.changed.notify_one();
        }
    }

    /// Updates addresses and store ids from the effective membership.
    pub(crate) fn update_from(&self, membership: &Membership) {
        let stores: StoreIds = membership
            .nodes()
            .filter(|(_, peer)| peer.store != 0)
            .map(|(node, peer)| (*node, peer.store))
            .collect();
        self.routes().update_from(membership);
        self.record_store_ids(&stores);
        self.remember(membership);
    }

    pub(crate) fn set_committed(&self, committed: Arc<StoredMembership>) {
        self.table.lock().committed = committed;
    }

    /// Returns the last membership known to be committed.
    pub(crate) fn committed(&self) -> Arc<StoredMembership> {
        self.table.lock().committed.clone()
    }

    /// Returns whether the effective membership has no other node.
    pub(crate) fn is_alone(&self) -> bool {
        self.routes().len() <= 1
    }

    /// Records these nodes as current or former masters of the cluster.
    pub(crate) fn remember(&self, membership: &Membership) {
        self.remember_addresses(membership.nodes().map(|(node, peer)| (*node, peer.addr.clone())));
    }

    /// Records masters by id and address. Id 0 means unknown.
    pub(crate) fn remember_addresses(&self, masters: impl IntoIterator<Item = (u64, String)>) {
        self.table.lock().seen.extend(masters);
    }

    /// Returns the addresses of all known masters. Removed ones are included, so that they can
    /// connect and learn of their removal.
    pub(crate) fn seen_addresses(&self) -> Vec<String> {
        self.table.lock().seen.iter().map(|(_, address)| address.clone()).collect()
    }

    /// Returns the ids of all known current and former members.
    pub(crate) fn all_known_ids(&self) -> BTreeSet<u64> {
        let table = self.table.lock();
        table.seen.iter().map(|(node, _)| node).chain(table.stores.keys()).copied().collect()
    }

    /// Wakes the task that persists the table.
    pub(crate) fn notify_changed(&self) {
        self.changed.notify_one();
    }

    /// Waits until the table has changed since the last call. Supports one waiter.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::adapter::types::Peer;

    fn membership(store_of_two: u64) -> Membership {
        let peer = |addr: &str, store| Peer { addr: addr.to_owned(), store };
        let nodes = BTreeMap::from([(1, peer("a:1", 0)), (2, peer("b:1", store_of_two))]);
        Membership::new(vec![BTreeSet::from([1])], nodes).unwrap()
    }

    #[test]
    fn store_id_is_recorded_on_first_contact() {
        let members = Members::default();
        members.record_first_contact(1, 10);
        assert_eq!(members.store_id_of(1), 0, "a stranger");
        members.update_from(&membership(0));
        assert_eq!(members.address_of(1).as_deref(), Some("a:1"));
        assert!(members.changed().now_or_never().is_none());
        members.record_first_contact(1, 10);
        members.record_first_contact(1, 11);
        assert_eq!(members.store_id_of(1), 10);
        assert!(members.changed().now_or_never().is_some());
    }

    #[test]
    fn membership_overrides_recorded_store_ids() {
        let members = Members::new(7, Arc::default(), StoreIds::from([(2, 20)]));
        members.update_from(&membership(21));
        assert_eq!(members.store_id_of(2), 21);
        assert!(members.changed().now_or_never().is_some());
        members.update_from(&membership(21));
        assert!(members.changed().now_or_never().is_none());
    }

    #[test]
    fn participation_needs_history_or_admission() {
        let history_flag = Arc::new(AtomicBool::new(false));
        let members = Members::new(7, history_flag.clone(), StoreIds::new());
        assert!(!members.may_participate());
        members.admit();
        assert!(members.may_participate() && !members.has_history());
        history_flag.store(true, Ordering::Release);
        assert!(members.has_history());
    }
}
