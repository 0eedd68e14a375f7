//! Polling with deadlines. All of this crate's sleeps are here.

use std::time::{Duration, Instant};

use anyhow::bail;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sleeps briefly between two attempts of a client.
pub async fn pause() {
    tokio::time::sleep(Duration::from_millis(2)).await;
}

/// Sleeps for `time`, for example to inject a fault at a random moment.
pub async fn sleep(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Polls `probe` until it returns `Ok`. Its `Err` describes what is still missing.
///
/// # Errors
/// Fails after `deadline`, with the last such description.
pub async fn until<T, F>(description: &str, deadline: Duration, probe: F) -> anyhow::Result<T>
where
    F: AsyncFnMut() -> Result<T, String>,
{
    with_backoff(description, deadline, POLL_INTERVAL, probe).await
}

/// Like [`until`], for callers that measure no time: the interval grows to `interval_max`.
///
/// # Errors
/// Fails after `deadline`.
pub async fn with_backoff<T>(
    description: &str,
    deadline: Duration,
    interval_max: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    let begin = Instant::now();
    loop {
        match probe().await {
            Ok(value) => return Ok(value),
            Err(missing) if begin.elapsed() > deadline => {
                bail!("{description}: not within {} s: {missing}", deadline.as_secs())
            }
            Err(_) => sleep((begin.elapsed() / 4).min(interval_max).max(POLL_INTERVAL)).await,
        }
    }
}
