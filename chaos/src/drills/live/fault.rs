//! Has the leader inject one fault, and follows the leadership and the agents until the cluster has
//! recovered.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::Error;
use client::schema::{DrillAction, DrillStatus};

use super::{Lease, POLL_INTERVAL, until};
use crate::report::record::Record;
use crate::wait;

/// What happened after a fault.
pub(super) struct Succession {
    pub(super) old: DrillStatus,
    /// The first leader after the fault.
    pub(super) new: DrillStatus,
    /// The leader at the end.
    pub(super) leader: u64,
    /// The agents without which the successor has led, and then lost the lead.
    pub(super) stranded: BTreeSet<String>,
    /// The reason why the cluster still cannot spare a master.
    pub(super) refusal: Option<String>,
}

pub(super) struct Fault<'a> {
    pub(super) lease: &'a Lease,
    pub(super) record: &'a Record,
    pub(super) action: DrillAction,
}

impl Fault<'_> {
    pub(super) async fn inject(
        &self,
        agents: BTreeSet<String>,
        progress: impl Fn(&str),
    ) -> anyhow::Result<Succession> {
        let Self { lease, record, action } = *self;
        // The leader refuses until it has settled, and while a master lags.
        let old = until("waiting for the leader's consent", lease.patience(), async || {
            let status = self.observe().await?;
            let Err(error) = lease.step(action, Some(status.term)).await else { return Ok(status) };
            // The failover may have cut off the response. A repeat would hit the successor too.
            let is_lost = match &error {
                Error::Refused(response) => response.follows_lost_attempt,
                other => matches!(other, Error::Unknown { .. }),
            };
            if is_lost && self.observe().await?.term > status.term {
                return Ok(status);
            }
            Err(error.into())
        })
        .await?;
        record.observe_leader(old.leader, old.term);
        let (kind, length) = match action {
            DrillAction::Isolate => ("isolated", lease.isolation),
            _ => ("handed over", Duration::ZERO),
        };
        let target = format!("master {}", old.leader);
        progress(&format!("{target} {kind}"));
        let draw = async {
            record.fault_started(&target, kind);
            wait::sleep(length).await;
            record.fault_ended(&target, kind);
        };
        tokio::join!(draw, Box::pin(self.follow(old, agents, length))).1
    }

    async fn follow(
        &self,
        old: DrillStatus,
        mut missing: BTreeSet<String>,
        length: Duration,
    ) -> anyhow::Result<Succession> {
        let lease = self.lease;
        let new = until("the election of a new leader", lease.patience(), async || {
            let status = self.observe().await?;
            ensure!(status.term > old.term, "master {} still leads", old.leader);
            Ok(status)
        })
        .await?;
        // The successor waits for missing agents for as long as an isolation lasts.
        let limit = length + lease.isolation + lease.patience();
        let (mut arrived_at, mut is_overdue) = (Instant::now(), false);
        loop {
            let refusal = lease.check().await?.err();
            let absent = absent(lease, &missing).await?;
            // Read last, so that it says which leader has answered the other two.
            let now = self.observe().await?;
            if now.term == new.term {
                if absent.len() < missing.len() {
                    (missing, arrived_at) = (absent, Instant::now());
                }
                is_overdue = !missing.is_empty() && arrived_at.elapsed() > lease.isolation / 2;
            }
            let is_given_back = is_overdue && now.leader != new.leader;
            if is_given_back || refusal.is_none() || arrived_at.elapsed() > limit {
                let (stranded, refusal) =
                    if is_given_back { (missing, None) } else { (BTreeSet::new(), refusal) };
                return Ok(Succession { old, new, leader: now.leader, stranded, refusal });
            }
            wait::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the agents, and returns those that have not reconnected in time.
    pub(super) async fn lost(
        &self,
        mut agents: BTreeSet<String>,
    ) -> anyhow::Result<BTreeSet<String>> {
        let begin = Instant::now();
        loop {
            agents = absent(self.lease, &agents).await?;
            self.observe().await?;
            if agents.is_empty() || begin.elapsed() > self.lease.patience() {
                return Ok(agents);
            }
            wait::sleep(POLL_INTERVAL).await;
        }
    }

    async fn observe(&self) -> anyhow::Result<DrillStatus> {
        let status = self.lease.status().await?;
        self.record.observe_leader(status.leader, status.term);
        Ok(status)
    }
}

/// Returns those of the agents that are not connected to the leader.
async fn absent(lease: &Lease, agents: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
    if agents.is_empty() {
        return Ok(BTreeSet::new());
    }
    let listed = lease.client.agents(&[("connected", "true")]).await;
    let connected: BTreeSet<String> =
        listed.context("cannot list the agents")?.into_iter().map(|it| it.id).collect();
    Ok(agents - &connected)
}
