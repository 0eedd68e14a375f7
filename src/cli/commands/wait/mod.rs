//! `holdfast server wait` and `holdfast agent wait`: the checks between the steps of a rolling
//! restart. They only read, and work with masters from release 0.6.0 on.
//!
//! - `agent.rs`: waits for an agent, its volumes and its instances
//! - `masters.rs`: waits for masters, and for a spare

pub(super) mod agent;
pub(super) mod masters;

use std::time::{Duration, Instant};

use clap::Args;
use edge::version::Release;
use schema::{PendingSettings, SharedSettings, routes};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::mutation::duration;
use crate::exit::Failure;
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The result of one check: the answer, or else what is still missing.
type Check<T> = Result<T, String>;

/// Flags of both commands.
#[derive(Debug, Args)]
struct Common {
    /// Also wait until it runs this release, such as 0.7.0
    #[arg(long, value_name = "VERSION")]
    release: Option<Release>,
    /// Maximum time to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    timeout: Duration,
}

impl Common {
    fn check_release(&self, version: &str) -> Check<()> {
        match self.release {
            Some(wanted) if Release::of(version) != Some(wanted) => {
                Err(format!("runs {version} instead of {wanted}"))
            }
            _ => Ok(()),
        }
    }

    /// Repeats a check until it passes, also through elections.
    async fn until<T>(
        &self,
        client: &mut Client,
        mut check: impl AsyncFnMut(&mut Client) -> Result<Check<T>, Failure>,
    ) -> Result<T, Failure> {
        let (begin, progress) = (Instant::now(), Progress::start("waiting for the masters"));
        loop {
            let is_last = begin.elapsed() >= self.timeout;
            match check(client).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(missing)) if is_last => {
                    return Err(Failure::Unknown(format!("timed out: {missing}")));
                }
                Ok(Err(missing)) => progress.set_text(|| missing),
                Err(Failure::NoLeader(_) | Failure::Unknown(_))
                    if begin.elapsed() < self.timeout => {}
                Err(failure) => return Err(failure),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the shared settings, unless the cluster has none or the caller may not view them.
async fn shared_settings(client: &mut Client) -> Result<Option<SharedSettings>, Failure> {
    match client.get(routes::list_shared_settings()).await {
        Err(Failure::Refused(_)) => Ok(None),
        read => Ok(Some(read?.value)),
    }
}

/// Adds a host's unused settings to its JSON, and returns them as the end of its line.
fn add_settings(entry: &mut Value, is_known: bool, pending: Option<&PendingSettings>) -> String {
    entry["needs_restart"] = json!(is_known.then_some(pending.is_some()));
    entry["settings_error"] = json!(pending.and_then(|it| it.error.as_ref()));
    pending.map_or_else(String::new, |it| match &it.error {
        Some(error) => format!("; it could not use the new settings: {error}"),
        None => format!("; new settings ({}) await its restart", it.flags.join(", ")),
    })
}
