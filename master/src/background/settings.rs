//! Keeps this master's copy of the shared settings, which its next start reads.

use std::sync::Arc;
use std::time::Duration;

use crate::api::App;
use crate::api::cluster::settings::store;

const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the copy up to date. Never returns.
pub(super) async fn watch(app: Arc<App>) {
    let mut known = None;
    loop {
        let error = store(&app).await.err().filter(|_| app.config.identities.is_self_managed);
        if let Some(error) = error.as_ref().filter(|_| error != known) {
            tracing::error!(error, "cannot store the shared settings for the next start");
        }
        known = error;
        tokio::time::sleep(STORE_INTERVAL).await;
    }
}
