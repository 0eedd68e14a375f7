//! The access control lists that this master's edges judge by follow those that the cluster holds:
//! on every master, also after a restart. Must not know who may set them. Next: `joining.rs`.

use resources::types::shared_str::Text;

use crate::auth::{Acls, Authorizer};
use crate::leader::Handle;

/// Follows the lists for as long as it runs.
pub(crate) async fn follow(handle: Handle, authorizer: Authorizer) {
    loop {
        let mut acls = handle.acls();
        loop {
            adopt(&authorizer, acls.borrow_and_update().as_ref());
            if acls.changed().await.is_err() {
                // A snapshot took the place of the state that was followed.
                break;
            }
        }
    }
}

/// Puts the cluster's lists in force; where it has none, those of the flags.
pub(crate) fn adopt(authorizer: &Authorizer, text: Option<&Text>) {
    let acls = text.map(|text| {
        Acls::parse(text).unwrap_or_else(|error| {
            // Set by a newer program: what it forbids must not become allowed here.
            tracing::error!(%error, "the cluster's access control lists cannot be read here");
            Acls::closed()
        })
    });
    authorizer.replace(acls);
}
