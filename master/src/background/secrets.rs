//! Keeps this master's copy of the rotated secrets and the replicated ones in step.

use std::sync::Arc;
use std::time::Duration;

use crate::api::App;
use crate::leader::{Leadership, Request};
use crate::rotated_secrets;
use crate::state::cluster::principals::{PrincipalAction, PrincipalUpdate};
use crate::state::{CommandKind, Rule};

/// The pause between reads of the copy, which an operator may edit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub(super) async fn watch(app: Arc<App>) {
    let principals = app.config.authenticator.principals();
    let (mut changes, mut last_error) = (principals.subscribe(), None);
    loop {
        let current = changes.borrow_and_update().rotated.clone();
        let dir = app.config.identities.issuer_dir.clone();
        let merged = tokio::task::spawn_blocking(move || rotated_secrets::merge(&dir, &current));
        let merged = merged.await.unwrap_or_else(|error| Err(error.to_string()));
        let error = merged.map(|it| principals.add_rotated(&it)).err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::error!(error, "cannot keep the rotated secrets for a start or a restore");
        }
        last_error = error;
        Box::pin(reinstate(&app)).await;
        let _unchanged = tokio::time::timeout(CHECK_INTERVAL, changes.changed()).await;
    }
}

/// Proposes the secrets that the log has lost, so that all hosts get them.
async fn reinstate(app: &App) {
    if !matches!(app.handle.leadership(), Leadership::Leading { .. }) {
        return;
    }
    let own = app.config.authenticator.principals().accounts();
    let replicated = Arc::clone(&app.handle.accounts().borrow());
    let lost: Vec<_> = own.rotated.later_than(&replicated.rotated).collect();
    for (name, secret) in lost {
        let update = PrincipalUpdate::new(name.clone(), PrincipalAction::Reinstate(secret.clone()));
        let kind = CommandKind::SetRule(Box::new(Rule::Principal(update.into())));
        // After a failure, or below the feature level, the next round tries again.
        if app.handle.level() >= kind.required_level()
            && app.handle.execute(Request::internal(kind)).await.is_ok()
        {
            tracing::info!(principal = %name, "reinstated a rotated secret that the log lacked");
        }
    }
}
