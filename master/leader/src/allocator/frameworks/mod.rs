//! Allocator methods that record framework changes, SUPPRESS and REVIVE.
//!
//! - `clients.rs`: the settings of each framework in each role
//! - `constraints.rs`: offer constraints on agent attributes

pub(super) mod clients;
pub mod constraints;

use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::Allocator;
use super::fairness::drf::NodeId;
use super::obstacle::Obstacle;
use super::types::{Activity, FrameworkView, UnknownRole};

/// The allocator's record of a framework.
#[derive(Debug)]
pub(super) struct Framework {
    view: FrameworkView,
    activity: Activity,
}

impl Framework {
    pub(super) fn is_active(&self) -> bool {
        self.activity == Activity::Active
    }
}

impl Allocator {
    /// Adds or updates a framework. A new one is inactive. Filters are cleared for roles that are
    /// no longer suppressed.
    pub fn framework_changed(&mut self, framework_id: &FrameworkId, view: FrameworkView) {
        let activity = self.frameworks.get(framework_id).map(|framework| framework.activity);
        let activity = activity.unwrap_or(Activity::Inactive);
        let framework = Framework { view, activity };
        if let Some(before) = self.frameworks.insert(framework_id.clone(), framework) {
            for role in &before.view.roles {
                if !self.frameworks[framework_id].view.roles.contains(role) {
                    self.unsubscribe(framework_id, role);
                }
            }
        }
        let view = self.frameworks[framework_id].view.clone();
        for role in &view.roles {
            self.subscribe(framework_id, role, &view);
        }
    }
    /// Activates or deactivates a framework. A change clears its filters.
    pub fn set_framework_activity(&mut self, framework_id: &FrameworkId, activity: Activity) {
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        if std::mem::replace(&mut framework.activity, activity) == activity {
            return;
        }
        for role in framework.view.roles.clone() {
            if let Some(client) = self.totals.tree.find_client(&role, framework_id) {
                self.filters.clear_client(client);
                self.update_active(client, activity);
            }
        }
    }
    /// Removes a framework. Its held and used resources count until they are released.
    pub fn framework_removed(&mut self, framework_id: &FrameworkId) {
        let Some(framework) = self.frameworks.remove(framework_id) else { return };
        for role in &framework.view.roles {
            self.unsubscribe(framework_id, role);
        }
    }
    /// Clears the suppression and filters of these roles, or of all roles if the list is empty.
    ///
    /// # Errors
    /// Fails without effect if the framework lacks one of the roles.
    pub fn revive(
        &mut self,
        framework_id: &FrameworkId,
        roles: &[Role],
    ) -> Result<(), UnknownRole> {
        for role in self.resolve_roles(framework_id, roles)? {
            if let Some(framework) = self.frameworks.get_mut(framework_id) {
                framework.view.suppressed.remove(&role);
            }
            if let Some(client) = self.totals.tree.find_client(&role, framework_id) {
                self.filters.clear_client(client);
                self.set_suppressed(framework_id, client, false);
                self.changed_clients.insert(client);
            }
        }
        Ok(())
    }
    /// Stops offers for these roles, or for all roles if the list is empty. Outstanding offers stay
    /// valid.
    ///
    /// # Errors
    /// Fails without effect if the framework lacks one of the roles.
    pub fn suppress(
        &mut self,
        framework_id: &FrameworkId,
        roles: &[Role],
    ) -> Result<(), UnknownRole> {
        for role in self.resolve_roles(framework_id, roles)? {
            if let Some(client) = self.totals.tree.find_client(&role, framework_id) {
                self.set_suppressed(framework_id, client, true);
            }
            if let Some(framework) = self.frameworks.get_mut(framework_id) {
                framework.view.suppressed.insert(role);
            }
        }
        Ok(())
    }

    /// Returns each role of a framework with its client node, or the obstacle that blocks all
    /// offers in it.
    pub(super) fn role_clients(
        &self,
        framework_id: &FrameworkId,
    ) -> Vec<(Role, Result<NodeId, Obstacle>)> {
        let Some(framework) = self.frameworks.get(framework_id) else { return Vec::new() };
        let reason = match framework.activity {
            Activity::Active => Obstacle::Suppressed,
            Activity::Inactive => Obstacle::Disconnected,
        };
        let node = |role: &Role| {
            let client = self.totals.tree.find_client(role, framework_id);
            client.filter(|client| self.totals.tree.is_active(*client)).ok_or(reason)
        };
        framework.view.roles.iter().map(|role| (role.clone(), node(role))).collect()
    }

    fn resolve_roles(
        &self,
        framework_id: &FrameworkId,
        roles: &[Role],
    ) -> Result<Vec<Role>, UnknownRole> {
        let framework = self.frameworks.get(framework_id).ok_or(UnknownRole)?;
        if roles.is_empty() {
            return Ok(framework.view.roles.iter().cloned().collect());
        }
        let has_all = roles.iter().all(|role| framework.view.roles.contains(role));
        if has_all { Ok(roles.to_vec()) } else { Err(UnknownRole) }
    }
    fn subscribe(&mut self, framework_id: &FrameworkId, role: &Role, view: &FrameworkView) {
        let client = self.totals.client(role, framework_id);
        let constraints = view.constraints.get(role);
        let minimum = view.min_allocatable.get(role);
        let Some(entry) = self.totals.clients.get_mut(client) else { return };
        let is_new = !entry.is_subscribed
            || entry.capabilities != view.capabilities
            || entry.constraints.as_ref() != constraints
            || entry.min_allocatable.as_ref() != minimum;
        entry.is_subscribed = true;
        entry.principal.clone_from(&view.principal);
        entry.service.clone_from(&view.service);
        entry.capabilities = view.capabilities;
        entry.constraints = constraints.cloned();
        let is_suppressed = view.suppressed.contains(role);
        let is_revived = entry.is_suppressed && !is_suppressed;
        self.totals.clients.set_minimum(client, minimum.cloned());
        if is_revived {
            self.filters.clear_client(client);
        }
        if is_new {
            self.changed_clients.insert(client);
        }
        self.set_suppressed(framework_id, client, is_suppressed);
    }
    fn unsubscribe(&mut self, framework_id: &FrameworkId, role: &Role) {
        let Some(client) = self.totals.tree.find_client(role, framework_id) else { return };
        self.filters.clear_client(client);
        self.totals.tree.set_active(client, false);
        self.totals.clients.set_minimum(client, None);
        if let Some(entry) = self.totals.clients.get_mut(client) {
            entry.is_subscribed = false;
        }
        self.totals.clients.mark_for_sweep(client);
    }
    fn set_suppressed(&mut self, framework_id: &FrameworkId, client: NodeId, is_suppressed: bool) {
        if let Some(entry) = self.totals.clients.get_mut(client) {
            entry.is_suppressed = is_suppressed;
        }
        if let Some(framework) = self.frameworks.get(framework_id) {
            self.update_active(client, framework.activity);
        }
    }
    fn update_active(&mut self, client: NodeId, activity: Activity) {
        let is_wanted = self
            .totals
            .clients
            .get(client)
            .is_some_and(|entry| entry.is_subscribed && !entry.is_suppressed);
        let is_active = is_wanted && activity == Activity::Active;
        if is_active && !self.totals.tree.is_active(client) {
            self.changed_clients.insert(client);
        }
        self.totals.tree.set_active(client, is_active);
    }
}
