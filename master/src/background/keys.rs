//! Watches the keys that encrypt secrets.

use std::sync::Arc;
use std::time::Duration;

use crate::api::App;
use crate::keyring::NeededKeys;
use crate::leader::Consistency;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn watch(app: Arc<App>) {
    tokio::join!(save_needed_keys(&app), log_key_errors(&app));
}

/// Keeps a self-managed master's copy of the needed keys up to date.
async fn save_needed_keys(app: &App) {
    let path = app.config.secrets_key.as_ref();
    let Some(path) = path.filter(|_| app.config.identities.is_self_managed) else { return };
    let (mut copy, mut known, mut log_end) = (NeededKeys::default(), None, None);
    loop {
        let status = app.handle.status();
        if let Ok(view) = app.handle.view(Consistency::Stale).await {
            // The end of the log is from the last round, so that steady writes cannot keep the
            // state behind it forever.
            let is_current = status.has_caught_up
                && view.state.leader().is_some()
                && log_end.is_some_and(|end| view.applied >= end);
            let needed = view.state.encrypted_values().map(|(_, it)| it.key_id.clone()).collect();
            let error = copy.update(path, needed, is_current).await.err();
            if let Some(error) = error.as_ref().filter(|_| error != known) {
                tracing::error!("cannot update the copy of the secrets' keys: {error}");
            }
            known = error;
        }
        log_end = status.last_log;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Logs a missing or wrong key. A follower would otherwise notice only when it leads.
async fn log_key_errors(app: &App) {
    let mut known = None;
    loop {
        let error = app.secret_keys().await.error;
        match &error {
            _ if error == known => {}
            Some(error) => tracing::error!("cannot decrypt secrets: {error}"),
            None => tracing::info!("secrets can be decrypted again"),
        }
        known = error;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
