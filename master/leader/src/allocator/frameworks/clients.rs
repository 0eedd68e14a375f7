//! Stores the settings of each client (a framework in one role) and frees clients that are no
//! longer referenced.

use std::collections::BTreeSet;

use resources::types::id::{FrameworkId, Principal};
use resources::types::role::Role;

use super::constraints::Constraints;
use crate::allocator::fairness::drf::NodeId;
use crate::allocator::types::{Capabilities, MinAllocatable, Settings};

/// A framework in one role.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) framework_id: FrameworkId,
    pub(crate) role: Role,
    pub(crate) principal: Option<Principal>,
    pub(crate) service: Option<String>,
    pub(crate) capabilities: Capabilities,
    pub(crate) min_allocatable: Option<MinAllocatable>,
    pub(crate) constraints: Option<Constraints>,
    /// The framework is currently subscribed to the role.
    pub(super) is_subscribed: bool,
    pub(super) is_suppressed: bool,
    /// Number of agents whose ledger has an entry for this client.
    references: usize,
}

impl Client {
    /// Returns the minimum size of an offer to this client.
    pub(crate) fn minimum<'a>(&'a self, settings: &'a Settings) -> &'a MinAllocatable {
        self.min_allocatable.as_ref().unwrap_or(&settings.min_allocatable)
    }
}

/// All clients, indexed by tree node.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    slots: Vec<Option<Client>>,
    /// Clients with their own minimum, which may accept less than the default.
    with_own_minimum: BTreeSet<NodeId>,
    /// Clients to check in the next sweep.
    idle: BTreeSet<NodeId>,
}

impl Clients {
    pub(crate) fn get(&self, client: NodeId) -> Option<&Client> {
        self.slots.get(client.0)?.as_ref()
    }
    pub(crate) fn role(&self, client: NodeId) -> Option<&Role> {
        self.get(client).map(|client| &client.role)
    }
    /// Returns a client's framework and role.
    ///
    /// # Panics
    /// Panics if the slot is vacant.
    pub(crate) fn key(&self, client: NodeId) -> (FrameworkId, Role) {
        let client = self.get(client).expect("a referenced client is never removed");
        (client.framework_id.clone(), client.role.clone())
    }
    pub(crate) fn get_mut(&mut self, client: NodeId) -> Option<&mut Client> {
        self.slots.get_mut(client.0)?.as_mut()
    }
    /// Creates the client if its slot is vacant.
    pub(crate) fn ensure(&mut self, client: NodeId, role: &Role, framework_id: &FrameworkId) {
        if self.slots.len() <= client.0 {
            self.slots.resize_with(client.0 + 1, || None);
        }
        if self.slots[client.0].is_none() {
            self.slots[client.0] = Some(Client {
                framework_id: framework_id.clone(),
                role: role.clone(),
                principal: None,
                service: None,
                capabilities: Capabilities::default(),
                min_allocatable: None,
                constraints: None,
                is_subscribed: false,
                is_suppressed: false,
                references: 0,
            });
            self.idle.insert(client);
        }
    }
    /// Sets the client's own minimum.
    pub(super) fn set_minimum(&mut self, client: NodeId, minimum: Option<MinAllocatable>) {
        if minimum.is_some() {
            self.with_own_minimum.insert(client);
        } else {
            self.with_own_minimum.remove(&client);
        }
        if let Some(client) = self.get_mut(client) {
            client.min_allocatable = minimum;
        }
    }
    pub(crate) fn with_own_minimum(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.with_own_minimum.iter().copied()
    }
    /// Increments the reference count.
    pub(crate) fn add_reference(&mut self, client: NodeId) {
        if let Some(client) = self.get_mut(client) {
            client.references += 1;
        }
    }
    /// Decrements the reference count.
    pub(crate) fn remove_reference(&mut self, client: NodeId) {
        if let Some(entry) = self.get_mut(client) {
            entry.references -= 1;
            if entry.references == 0 {
                self.idle.insert(client);
            }
        }
    }
    /// Marks a client for the next sweep.
    pub(super) fn mark_for_sweep(&mut self, client: NodeId) {
        self.idle.insert(client);
    }
    /// Removes and returns the clients that are unsubscribed and unreferenced.
    pub(crate) fn sweep(&mut self) -> Vec<(NodeId, FrameworkId, Role)> {
        let mut removed = Vec::new();
        for client in std::mem::take(&mut self.idle) {
            let is_idle = |entry: &Client| entry.references == 0 && !entry.is_subscribed;
            if self.get(client).is_some_and(is_idle)
                && let Some(entry) = self.slots[client.0].take()
            {
                self.with_own_minimum.remove(&client);
                removed.push((client, entry.framework_id, entry.role));
            }
        }
        removed
    }
}
