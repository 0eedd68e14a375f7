//! A snapshot of the ACLs. Caches of filtered responses keep one to detect that the ACLs changed.

use std::sync::Arc;

use agent_protocol::account::Accounts;
use arc_swap::ArcSwapOption;

use super::{Acls, Authorizer};
use crate::auth::{Credentials, Principals};

/// The ACLs at one point in time. Two snapshots are equal if no replacement happened between them.
#[derive(Debug, Clone)]
pub struct AclSnapshot {
    acls: Option<Arc<Acls>>,
    accounts: Arc<Accounts>,
    file: Arc<Credentials>,
}

impl Authorizer {
    /// Returns a snapshot of the current ACLs.
    #[must_use]
    pub fn snapshot(&self) -> AclSnapshot {
        let (accounts, file) = (self.principals.accounts(), Arc::clone(self.principals.file()));
        AclSnapshot { acls: self.acls.load_full(), accounts, file }
    }
}

impl AclSnapshot {
    /// Returns whether there were neither ACLs nor accounts, so that everything was allowed.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.acls.is_none() && self.accounts.by_name.is_empty()
    }

    /// Returns an authorizer fixed to this snapshot.
    #[must_use]
    pub fn authorizer(&self) -> Authorizer {
        let principals = Principals::new(Arc::clone(&self.file), Arc::clone(&self.accounts));
        Authorizer {
            acls: Arc::new(ArcSwapOption::new(self.acls.clone())),
            startup: None,
            principals,
        }
    }
}

impl PartialEq for AclSnapshot {
    fn eq(&self, other: &Self) -> bool {
        self.acls.as_ref().map(Arc::as_ptr) == other.acls.as_ref().map(Arc::as_ptr)
            && self.accounts.version == other.accounts.version
    }
}

impl Eq for AclSnapshot {}
