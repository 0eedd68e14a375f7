//! A snapshot of the ACLs. Caches of filtered responses keep one to detect that the ACLs changed.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::{Acls, Authorizer};

/// The ACLs at one point in time. Two snapshots are equal if no replacement happened between them.
#[derive(Debug, Clone)]
pub struct AclSnapshot(Option<Arc<Acls>>);

impl Authorizer {
    /// Returns a snapshot of the current ACLs.
    #[must_use]
    pub fn snapshot(&self) -> AclSnapshot {
        AclSnapshot(self.acls.load_full())
    }
}

impl AclSnapshot {
    /// Returns whether there were no ACLs, so that everything was allowed.
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// Returns an authorizer fixed to this snapshot.
    #[must_use]
    pub fn authorizer(&self) -> Authorizer {
        Authorizer { acls: Arc::new(ArcSwapOption::new(self.0.clone())), startup: None }
    }
}

impl PartialEq for AclSnapshot {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for AclSnapshot {}
