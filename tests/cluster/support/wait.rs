//! Polling for tests. It backs off, because probes take CPU time from the tests that run alongside.

use std::time::Duration;

const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Polls `probe` until it returns `Ok`. Fails after `deadline`, with its last `Err`.
pub(crate) async fn until<T>(
    description: &str,
    deadline: Duration,
    probe: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    chaos::wait::with_backoff(description, deadline, INTERVAL_MAX, probe).await
}
