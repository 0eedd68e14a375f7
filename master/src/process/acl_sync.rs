//! Keeps this master's authorizer in sync with the replicated ACLs, on every master and across
//! restarts.

use crate::api::apply_acls;
use crate::auth::Authorizer;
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
