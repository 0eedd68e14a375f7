//! Certificates come to their end while processes run: the files are looked at again and again,
//! and what is new in them holds for connections that are made from then on. Must not know how a
//! handshake goes. Next: `stream.rs`.

use std::sync::Arc;
use std::time::Duration;

use crate::configs::Configs;
use crate::files::Stamp;
use crate::{Shared, Tls};

/// Time between two looks at the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Looks that a certificate and its key may disagree: they are replaced one after the other.
const UNREADY_LOOKS: u32 = 5;
/// How long before its end a certificate is spoken of.
const SPEAK_BEFORE: Duration = Duration::from_secs(14 * 24 * 3600);
/// Looks until it is spoken of again: a day.
const SPEAK_AGAIN: u32 = 24 * 3600;

impl Tls {
    /// Takes over what changes in the files. What cannot be used changes nothing and is told
    /// once. Also says in time that the own certificate comes to its end. Never returns.
    pub async fn renew(self) {
        let mut looks = Looks::default();
        loop {
            let shared = Arc::clone(&self.0);
            // Files may lie on a disk that does not answer.
            let looking = tokio::task::spawn_blocking(move || {
                looks.look(&shared);
                looks
            });
            match looking.await {
                Ok(after) => looks = after,
                // The process ends.
                Err(_) => return,
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}

/// What was found so far.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// The files whose content is in force.
    stamp: Option<Stamp>,
    unready: u32,
    /// Looks until the end of the certificate is a matter again.
    silence: u32,
}

impl Looks {
    pub(crate) fn look(&mut self, shared: &Shared) {
        let stamp = shared.files.stamp();
        // Also at the first look: the files may have changed since the start.
        if self.stamp != Some(stamp) {
            self.take_over(shared, stamp);
        }
        self.silence = self.silence.saturating_sub(1);
        if self.silence == 0
            && let Some(end) = shared.current.read().end_within(SPEAK_BEFORE)
        {
            self.silence = SPEAK_AGAIN;
            tracing::warn!(files = %shared.files, "the own certificate {end}: renew it");
        }
    }

    fn take_over(&mut self, shared: &Shared, stamp: Stamp) {
        match Configs::load(&shared.files, shared.clients) {
            Ok(configs) => {
                *shared.current.write() = configs;
                if self.stamp.replace(stamp).is_some() {
                    tracing::info!(files = %shared.files, "renewed certificates are in force");
                }
                (self.unready, self.silence) = (0, 0);
            }
            Err(error) => {
                self.unready = self.unready.saturating_add(1);
                if self.unready == UNREADY_LOOKS {
                    tracing::warn!(%error, "new certificates cannot be used: the old ones stay");
                }
            }
        }
    }
}
