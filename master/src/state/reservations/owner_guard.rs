//! The owner guard. Mesos offers what is reserved for a role to every framework in it, so that one
//! of them can clean up another one's volumes. In a guarded role each thing is for the frameworks
//! of the principal that made it. Must not know of operators: access control lists rule those.
//! Next: `audit.rs`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use resources::resource::Resource;
use resources::types::id::Principal;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::command::{Change, Effect};

/// The roles in which owners are guarded. A guard holds for its role alone, not for those below.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuardedRoles(Arc<BTreeSet<Role>>);

impl GuardedRoles {
    /// Whether no role is guarded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this role is.
    #[must_use]
    pub fn contains(&self, role: &Role) -> bool {
        self.0.contains(role)
    }

    /// The roles, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Role> {
        self.0.iter()
    }

    /// Whether a resource is guarded for somebody else than `principal`. A volume is its creator's,
    /// anything else its reserver's; what names neither is everybody's.
    #[must_use]
    pub fn is_anothers(&self, resource: &Resource, principal: Option<&Principal>) -> bool {
        let Some(top) = resource.reservations.last() else { return false };
        let owner = resource.creator().or(top.principal.as_ref());
        self.contains(&top.role) && owner.is_some() && owner != principal
    }

    /// Whether frameworks of `principal` may be offered a resource. A shared volume is made for
    /// others to use.
    #[must_use]
    pub fn may_use(&self, resource: &Resource, principal: Option<&Principal>) -> bool {
        resource.shared || !self.is_anothers(resource, principal)
    }

    pub(crate) fn insert(&mut self, role: Role) {
        Arc::make_mut(&mut self.0).insert(role);
    }
}

/// Puts the guard on a role, or takes it off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardUpdate {
    /// Which.
    pub role: Role,
    /// What it is from now on.
    pub is_guarded: bool,
}

impl fmt::Display for GuardUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_guarded { "guard-role" } else { "unguard-role" };
        write!(f, "{verb} {}", self.role)
    }
}

impl State {
    /// The roles in which owners are guarded.
    #[must_use]
    pub const fn guarded_roles(&self) -> &GuardedRoles {
        &self.guarded_roles
    }

    pub(crate) fn set_guard(&mut self, update: &GuardUpdate) -> Vec<Effect> {
        if update.is_guarded {
            self.guarded_roles.insert(update.role.clone());
        } else {
            Arc::make_mut(&mut self.guarded_roles.0).remove(&update.role);
        }
        vec![Effect::Change(Change::GuardUpdated(update.role.clone()))]
    }
}
