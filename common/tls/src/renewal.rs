//! Reloads the certificate files when they change, and warns before our certificate expires.
//! Reloaded files apply to new connections only.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::files::Stamp;
use crate::{Shared, Tls};

/// Interval at which the files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Failed reloads before a warning. Certificate and key may briefly mismatch while being replaced.
const FAILURES_BEFORE_WARNING: u32 = 5;
/// Time before expiry at which warnings start.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);
/// Polls between expiry warnings: one day.
const POLLS_BETWEEN_WARNINGS: u32 = 24 * 3600;

impl Tls {
    /// Polls the files and reloads them on change. Unusable files are logged once and leave the old
    /// certificates in use. Also warns before our certificate expires. Runs until the process
    /// exits.
    pub async fn renew(self) {
        self.0.is_polled.store(true, Ordering::Relaxed);
        let mut reloader = Reloader::default();
        loop {
            let shared = Arc::clone(&self.0);
            // File access can block, for example on a hung disk.
            let polling = tokio::task::spawn_blocking(move || {
                reloader.poll(&shared);
                reloader
            });
            match polling.await {
                Ok(returned) => reloader = returned,
                // The runtime is shutting down.
                Err(_) => return,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The state of the reload loop.
#[derive(Debug, Default)]
pub(crate) struct Reloader {
    /// The version of the files in use.
    stamp: Option<Stamp>,
    failures: u32,
    /// Polls until the next expiry warning.
    polls_until_warning: u32,
}

impl Reloader {
    pub(crate) fn poll(&mut self, shared: &Shared) {
        let stamp = shared.files.stamp();
        // The first poll also reloads, as the files may have changed since startup.
        if self.stamp != Some(stamp) {
            self.reload(shared, stamp);
        }
        self.polls_until_warning = self.polls_until_warning.saturating_sub(1);
        if self.polls_until_warning == 0
            && let Some(expiry) = shared.current.read().expiry_within(EXPIRY_WARNING_PERIOD)
        {
            self.polls_until_warning = POLLS_BETWEEN_WARNINGS;
            tracing::warn!(files = %shared.files, "our TLS certificate {expiry}; renew it");
        }
    }

    fn reload(&mut self, shared: &Shared, stamp: Stamp) {
        match shared.reload() {
            Ok(()) => {
                if self.stamp.replace(stamp).is_some() {
                    tracing::info!(files = %shared.files, "reloaded the TLS certificates");
                }
                (self.failures, self.polls_until_warning) = (0, 0);
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(%error, "cannot reload the certificates; keeping the old ones");
                }
            }
        }
    }
}
