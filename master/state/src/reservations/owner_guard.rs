//! The role guard. Mesos offers a role's reservations to every framework in the role, so one
//! framework can destroy another's volumes. In a guarded role, only frameworks of the principal
//! that made a resource may use it. Operators are governed by ACLs instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::resource::Resource;
use resources::types::id::Principal;
use resources::types::role::Role;

use crate::State;
use crate::command::{Change, Effect};
pub use crate::values::GuardUpdate;

/// The roles that have the role guard. A guard does not extend to subroles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuardedRoles(Arc<BTreeSet<Role>>);

impl GuardedRoles {
    /// Returns whether no role is guarded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether this role is guarded.
    #[must_use]
    pub fn contains(&self, role: &Role) -> bool {
        self.0.contains(role)
    }

    /// Returns the guarded roles, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Role> {
        self.0.iter()
    }

    /// Returns whether a resource is guarded for an owner other than `principal`. The owner is a
    /// volume's creator, or else the reserving principal. A resource with neither is not guarded.
    #[must_use]
    pub fn is_owned_by_other(&self, resource: &Resource, principal: Option<&Principal>) -> bool {
        let Some(top) = resource.reservations.last() else { return false };
        let owner = resource.creator().or(top.principal.as_ref());
        self.contains(&top.role) && owner.is_some() && owner != principal
    }

    /// Returns whether frameworks of `principal` may be offered a resource. Shared volumes are
    /// exempt.
    #[must_use]
    pub fn may_use(&self, resource: &Resource, principal: Option<&Principal>) -> bool {
        resource.shared || !self.is_owned_by_other(resource, principal)
    }

    pub(crate) fn insert(&mut self, role: Role) {
        Arc::make_mut(&mut self.0).insert(role);
    }
}

impl State {
    /// Returns the roles that have the role guard.
    #[must_use]
    pub const fn guarded_roles(&self) -> &GuardedRoles {
        &self.reservations.guarded_roles
    }

    pub(crate) fn set_guard(&mut self, update: &GuardUpdate) -> Vec<Effect> {
        if update.is_guarded {
            self.reservations.guarded_roles.insert(update.role.clone());
        } else {
            Arc::make_mut(&mut self.reservations.guarded_roles.0).remove(&update.role);
        }
        vec![Effect::Change(Change::GuardUpdated(update.role.clone()))]
    }
}
