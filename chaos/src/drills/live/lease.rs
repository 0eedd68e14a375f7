//! The calls of `/api/v1/drill`.

use std::time::Duration;

use client::schema::{DrillAction, DrillRequest, DrillStatus, DryRun, routes};
use client::{Client, Error, Request};

use super::{DEADLINE, POLL_INTERVAL};
use crate::wait;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the leader may take to learn whether every master could lead.
const FITNESS_WAIT: Duration = Duration::from_secs(10);

/// One drill's lease at the masters, which admit one drill at a time.
#[derive(Debug)]
pub struct Lease {
    pub(super) client: Client,
    /// The number that the drill has chosen for itself.
    pub id: u32,
    /// The length of an isolation.
    pub(super) isolation: Duration,
}

impl Lease {
    /// Chooses an id. The lease is not taken yet.
    #[must_use]
    pub fn new(client: Client, status: &DrillStatus) -> Self {
        let isolation = Duration::try_from_secs_f64(status.isolation_seconds).unwrap_or(DEADLINE);
        Self { client: client.with_deadline(DEADLINE), id: rand::random(), isolation }
    }

    /// Returns the time after which an agent's silence counts as lasting. It grows
    /// with the cluster's election timeout.
    pub(super) fn patience(&self) -> Duration {
        self.isolation * 2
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
        // Not sent as a read, whose response would be due before the leader's wait is over.
        let verdict: DryRun = self.client.json(self.start().query([("dry_run", "true")])).await?;
        Ok(verdict.failing.into_iter().next().map_or(Ok(()), |it| Err(it.report.message)))
    }

    /// Returns the request that takes the lease.
    pub fn start(&self) -> Request {
        self.request(DrillAction::Start, None)
    }

    fn request(&self, action: DrillAction, term: Option<u64>) -> Request {
        let body = DrillRequest { id: self.id, action, term };
        let request = Request::from(routes::step_drill(&body));
        let is_quick = matches!(action, DrillAction::Renew | DrillAction::End);
        if is_quick { request } else { request.may_take(FITNESS_WAIT) }
    }

    pub(super) async fn step(&self, action: DrillAction, term: Option<u64>) -> Result<(), Error> {
        self.client.send(self.request(action, term)).await.map(drop)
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
