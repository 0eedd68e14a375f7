//! Reloads the certificate files when they change, and warns before our certificate expires.
//! Reloaded files apply to new connections only.

use std::sync::Arc;
use std::time::Duration;

use crate::configs::Configs;
use crate::files::Stamp;
use crate::{Shared, Tls};

/// Interval at which the files are polled.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Failed reloads before a warning. Certificate and key may briefly mismatch while being replaced.
const UNREADY_LOOKS: u32 = 5;
/// Time before expiry at which warnings start.
const SPEAK_BEFORE: Duration = Duration::from_secs(14 * 24 * 3600);
/// Polls between expiry warnings: one day.
const SPEAK_AGAIN: u32 = 24 * 3600;

impl Tls {
    /// Polls the files and reloads them on change. Unusable files are logged once and leave the old
    /// certificates in use. Also warns before our certificate expires. Runs until the process
    /// exits.
    pub async fn renew(self) {
        let mut looks = Looks::default();
        loop {
            let shared = Arc::clone(&self.0);
            // File access can block, for example on a hung disk.
            let looking = tokio::task::spawn_blocking(move || {
                looks.look(&shared);
                looks
            });
            match looking.await {
                Ok(after) => looks = after,
                // The runtime is shutting down.
                Err(_) => return,
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}

/// The state of the reload loop.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// The version of the files in use.
    stamp: Option<Stamp>,
    unready: u32,
    /// Polls until the next expiry warning.
    silence: u32,
}

impl Looks {
    pub(crate) fn look(&mut self, shared: &Shared) {
        let stamp = shared.files.stamp();
        // The first poll also reloads, as the files may have changed since startup.
        if self.stamp != Some(stamp) {
            self.take_over(shared, stamp);
        }
        self.silence = self.silence.saturating_sub(1);
        if self.silence == 0
            && let Some(end) = shared.current.read().end_within(SPEAK_BEFORE)
        {
            self.silence = SPEAK_AGAIN;
            tracing::warn!(files = %shared.files, "our TLS certificate {end}; renew it");
        }
    }

    fn take_over(&mut self, shared: &Shared, stamp: Stamp) {
        match Configs::load(&shared.files, shared.clients) {
            Ok(configs) => {
                *shared.current.write() = configs;
                if self.stamp.replace(stamp).is_some() {
                    tracing::info!(files = %shared.files, "reloaded the TLS certificates");
                }
                (self.unready, self.silence) = (0, 0);
            }
            Err(error) => {
                self.unready = self.unready.saturating_add(1);
                if self.unready == UNREADY_LOOKS {
                    tracing::warn!(%error, "cannot reload the certificates; keeping the old ones");
                }
            }
        }
    }
}
