//! Keeps this master's authorizer in sync with the replicated ACLs and principals, on every master
//! and across restarts.

use crate::api::apply_acls;
use crate::auth::{Authorizer, Principals};
use crate::leader::Handle;

/// Applies each change of the replicated ACLs. Never returns.
pub(crate) async fn watch_acls(handle: Handle, authorizer: Authorizer) {
    loop {
        let mut acls = handle.acls();
        loop {
            apply_acls(&authorizer, acls.borrow_and_update().as_ref());
            if acls.changed().await.is_err() {
                // A snapshot replaced the replica, so subscribe again.
                break;
            }
        }
    }
}

/// Applies each change of the principals. Never returns.
pub(crate) async fn watch_principals(handle: Handle, principals: Principals) {
    loop {
        let mut accounts = handle.accounts();
        principals.replace(&accounts.borrow_and_update());
        // An error means that a snapshot replaced the replica, which is a change too.
        let _replaced = accounts.changed().await;
    }
}
