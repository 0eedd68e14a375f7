//! Keeps the leader informed of a freeze that counts against a service's disruption budget.

use std::time::Duration;

use client::Request;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use super::Server;
use crate::driver::Handle;

/// In a request, the step of the freeze. In a response, that the leader counts it.
pub(super) const HEADER: &str = "holdfast-freeze";
/// The leader counts a freeze for 30 seconds after each renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// Renews a freeze until it is dropped.
pub(super) struct Lease(oneshot::Sender<()>);

impl Lease {
    /// Starts to renew, with the request that redeemed the export's ticket.
    pub(super) fn start(server: &Server, driver: Handle, redeem: Request) -> Self {
        let ((lease, mut dropped), masters) = (oneshot::channel(), server.masters.clone());
        tokio::spawn(async move {
            loop {
                let has_ended = timeout(RENEW_INTERVAL, &mut dropped).await.is_ok();
                let step = if has_ended { "end" } else { "renew" };
                let answer =
                    masters.send(&driver.masters(), redeem.clone().header(HEADER, step)).await;
                let answer =
                    answer.inspect_err(|reason| warn!(reason, step, "cannot report a freeze"));
                if has_ended || answer.is_ok_and(|it| it.status.is_client_error()) {
                    return;
                }
            }
        });
        Self(lease)
    }

    /// Returns whether the leader has refused a renewal, and so may stop other instances.
    pub(super) fn has_expired(&self) -> bool {
        self.0.is_closed()
    }
}
