//! Keeps this master's authorizer in sync with the replicated ACLs, on every master and across
//! restarts.

use resources::types::shared_str::SharedStr;

use crate::auth::{Acls, Authorizer};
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

/// Activates the replicated ACLs, or those from the flags if the cluster has none.
pub(crate) fn apply_acls(authorizer: &Authorizer, text: Option<&SharedStr>) {
    let acls = text.map(|text| {
        Acls::parse(text).unwrap_or_else(|error| {
            // Fail closed: a newer version may have written rules that deny something.
            tracing::error!(%error, "cannot parse the cluster's ACLs; denying all actions");
            Acls::deny_all()
        })
    });
    authorizer.replace(acls);
}
