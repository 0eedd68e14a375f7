//! Measures an outage as the longest time between two successful calls.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::wait;

/// The pause between two calls, which limits the load and the resolution.
const PAUSE: Duration = Duration::from_millis(20);

/// The time from before a fault until the masters have recovered.
#[derive(Default)]
pub(super) struct Window {
    is_closed: Cell<bool>,
}

impl Window {
    pub(super) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Returns `None` if `work` has not ended within `grace` after the window has closed.
    pub(super) async fn limit<T>(
        &self,
        grace: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let expiry = async {
            while !self.is_closed.get() {
                wait::sleep(PAUSE).await;
            }
            wait::sleep(grace).await;
        };
        tokio::select! {
            result = work => Some(result),
            () = expiry => None,
        }
    }

    /// Repeats `call`, and returns the longest gap in milliseconds. The last call starts after the
    /// window has closed, so an outage that lasts longer is measured in full.
    pub(super) async fn longest_gap(
        &self,
        mut call: impl AsyncFnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let (mut longest, mut previous) = (Duration::ZERO, Instant::now());
        loop {
            let is_last = self.is_closed.get();
            Box::pin(call()).await?;
            longest = longest.max(previous.elapsed());
            previous = Instant::now();
            if is_last {
                return Ok(longest.as_millis().try_into()?);
            }
            wait::sleep(PAUSE).await;
        }
    }
}
