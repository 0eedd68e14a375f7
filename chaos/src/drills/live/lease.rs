//! The calls of `/api/v1/drill`.

use std::time::Duration;

use client::schema::{DrillAction, DrillRequest, DrillStatus, routes};
use client::{Client, Error};

use super::{DEADLINE, POLL_INTERVAL};
use crate::wait;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// One drill's lease at the masters, which admit one drill at a time.
#[derive(Debug)]
pub struct Lease {
    pub(super) client: Client,
    pub(super) id: u32,
}

impl Lease {
    /// Chooses an id. The lease is not taken yet.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self { client: client.with_deadline(DEADLINE), id: rand::random() }
    }

    pub(super) async fn status(&self) -> Result<DrillStatus, Error> {
        self.client.call(routes::get_drill()).send().await
    }

    /// Waits until the lease of an earlier drill has ended or was renewed. A drill that was killed
    /// then causes no refusal, and one that is alive does.
    pub async fn wait_for_previous(&self) -> Result<(), Error> {
        let progress = |status: DrillStatus| status.running.map(|it| (it.id, it.steps));
        let first = progress(self.status().await?);
        while first.is_some() && progress(self.status().await?) == first {
            wait::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the reason for which the masters would refuse this drill now, if any.
    pub(super) async fn check(&self) -> Result<Result<(), String>, Error> {
        let verdict = self.client.call(routes::step_drill(&self.start())).dry_run().await?;
        Ok(verdict.failing.into_iter().next().map_or(Ok(()), |it| Err(it.report.message)))
    }

    /// Returns the request that takes the lease.
    #[must_use]
    pub const fn start(&self) -> DrillRequest {
        DrillRequest { id: self.id, action: DrillAction::Start, term: None }
    }

    pub(super) async fn step(&self, action: DrillAction, term: Option<u64>) -> Result<(), Error> {
        let body = DrillRequest { id: self.id, action, term };
        self.client.call(routes::step_drill(&body)).send().await.map(drop)
    }

    /// Renews the lease until that fails.
    pub(super) async fn keep(&self) -> Error {
        loop {
            wait::sleep(RENEWAL_INTERVAL).await;
            if let Err(error) = self.step(DrillAction::Renew, None).await {
                return error;
            }
        }
    }
}
