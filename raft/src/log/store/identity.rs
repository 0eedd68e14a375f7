//! Accessors for the metadata stored with the log: the directory's identity and the store ids.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use prost::Message;
use proto::holdfast::raft as wire;

use super::LogStore;
use crate::adapter::types::Membership;
use crate::log::rows::{IDENTITY, STORE, STORES, STORES_VERSION};
use crate::log::writer::Change;
use crate::machine::Machine;
use crate::membership::peers::StoreIds;

impl<M: Machine> LogStore<M> {
    /// Returns the identity of the directory's owner, if it has one.
    pub(crate) fn identity(&self) -> Option<wire::Identity> {
        self.shared.cache.read().identity.clone()
    }

    /// Stores the identity. It becomes visible only once it is durable.
    pub(crate) async fn set_identity(&self, identity: wire::Identity) -> io::Result<()> {
        self.write(Change::Meta(IDENTITY, identity.encode_to_vec().into())).await?;
        self.shared.cache.write().identity = Some(identity);
        Ok(())
    }

    /// Returns the directory's store id, if it has one.
    pub(crate) fn store_id(&self) -> Option<u64> {
        self.shared.cache.read().store
    }

    /// Stores the directory's store id. It becomes visible only once it is durable.
    pub(crate) async fn set_store_id(&self, store: u64) -> io::Result<()> {
        self.write(Change::Meta(STORE, store.to_be_bytes().to_vec().into())).await?;
        self.shared.cache.write().store = Some(store);
        Ok(())
    }

    /// Returns the members' store ids as they were when the log was opened.
    pub(crate) fn store_ids(&self) -> StoreIds {
        self.shared.cache.read().stores.clone()
    }

    /// Stores the members' store ids durably.
    pub(crate) async fn set_store_ids(&self, stores: &StoreIds) -> io::Result<()> {
        let known = |(node, store): (&u64, &u64)| wire::KnownStore { node: *node, store: *store };
        let stores = stores.iter().map(known).collect();
        let row = wire::KnownStores { version: STORES_VERSION, stores };
        self.write(Change::Meta(STORES, row.encode_to_vec().into())).await
    }

    /// Returns the shared flag that is set once this directory has stored a vote or an entry.
    pub(crate) fn history_flag(&self) -> Arc<AtomicBool> {
        self.shared.has_history.clone()
    }

    /// Returns the newest membership, committed or not, that the log held when it was opened.
    pub(crate) fn membership(&self) -> Option<Membership> {
        self.shared.cache.read().membership.clone()
    }
}
