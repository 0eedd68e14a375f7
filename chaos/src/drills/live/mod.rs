//! The drill for a cluster in use. It needs only the API: the leader injects the faults into
//! itself, and decides whether they are safe.
//!
//! - `lease.rs`: the steps of a drill at the masters
//! - `canary.rs`: reservations and volumes that count the acknowledged calls
//! - `framework.rs`: a framework that takes no offers
//! - `gap.rs`: measures the pauses between successful calls
//! - `instances.rs`: detects restarts of the services' instances
//! - `report.rs`: the result as text, JSON and HTML

mod canary;
mod framework;
mod gap;
mod instances;
mod lease;
mod report;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::Client;
use client::schema::{DrillAction, DrillStatus, routes};
use futures::future::try_join_all;

use self::canary::Canary;
use self::framework::Framework;
use self::gap::Window;
pub use self::lease::Lease;
use self::report::Failover;
pub use self::report::Report;
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;
use crate::wait;

/// The role of the canaries.
const ROLE: &str = "holdfast-drill";
/// The limit of each wait for the cluster.
const DEADLINE: Duration = Duration::from_secs(90);
/// The pause between the reads of such a wait. Some of them list all agents.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the rounds under a lease that was just taken, and gives it up.
///
/// # Errors
/// Fails if the canaries cannot be set up. Later failures are violations in the report.
pub async fn run(
    lease: &Lease,
    principal: Option<&str>,
    rounds: usize,
    record: &Record,
) -> anyhow::Result<Report> {
    let report = Report::default();
    let mut drill = Drill { lease, record, report, canaries: Vec::new(), framework: None };
    let work = Box::pin(async {
        drill.set_up(principal).await?;
        anyhow::Ok(drill.run_rounds(rounds).await)
    });
    let result = tokio::select! {
        result = work => result,
        error = lease.keep() => Ok(Err(error.into())),
    };
    let cleaned = Box::pin(drill.clean_up()).await;
    let errors = [result?.err(), cleaned.err()].into_iter().flatten();
    drill.report.violations.extend(errors.map(|error| format!("{error:#}")));
    Ok(drill.report)
}

struct Drill<'a> {
    lease: &'a Lease,
    record: &'a Record,
    report: Report,
    canaries: Vec<Canary>,
    framework: Option<Framework>,
}

impl Drill<'_> {
    async fn set_up(&mut self, principal: Option<&str>) -> anyhow::Result<()> {
        let client = &self.lease.client;
        self.report.masters = client.servers().await?.iter().map(|it| it.id).collect();
        self.canaries = canary::create(self.lease, principal).await?;
        if !self.canaries.iter().any(Canary::has_volume) {
            self.report.skipped.insert("volumes: no agent has unreserved root disk".to_owned());
        }
        match Framework::subscribe(client, principal).await {
            Ok(framework) => self.framework = Some(framework),
            Err(error) => _ = self.report.skipped.insert(format!("frameworks: {error:#}")),
        }
        let hidden = client.diagnostics().await?.services_hidden;
        if hidden > 0 {
            self.report.skipped.insert(format!("{hidden} services that you may not view"));
        }
        Ok(())
    }

    async fn run_rounds(&mut self, rounds: usize) -> anyhow::Result<()> {
        let client = &self.lease.client;
        let list = || client.call(routes::list_services()).send();
        let mut services = list().await?.services;
        for round in 1..=rounds {
            for fault in [DrillAction::Transfer, DrillAction::Isolate] {
                if !self.record.is_running() || !self.report.violations.is_empty() {
                    return Ok(());
                }
                let failover = Box::pin(self.fail_over(round, fault)).await;
                failover.with_context(|| format!("round {round}, {fault}"))?;
                self.check_canaries().await?;
                let before = std::mem::replace(&mut services, list().await?.services);
                let found = instances::compare(&before, &services, &client.moves(&[]).await?);
                self.report.instances = self.report.instances.max(found.checked);
                self.report.instances_restarted += found.restarts.len();
                self.report.skipped.extend(found.skipped);
                self.note(Invariant::NoRestarts, found.checked, found.restarts);
            }
            self.report.rounds = round;
        }
        Ok(())
    }

    /// Injects one fault while all canaries make calls.
    async fn fail_over(&mut self, round: usize, fault: DrillAction) -> anyhow::Result<()> {
        let (lease, record, client) = (self.lease, self.record, &self.lease.client);
        let agents = connected_agents(client).await?;
        let window = Window::default();
        let inject = async {
            let leaders = inject(lease, record, fault).await;
            window.close();
            leaders
        };
        let canaries = self.canaries.iter_mut().map(|it| it.load(client, record, &window));
        let framework = async {
            let Some(framework) = &mut self.framework else { return Ok(None) };
            window.longest_gap(async || framework.ping(client).await).await.map(Some)
        };
        record.load_started();
        let result = tokio::try_join!(try_join_all(canaries), framework, inject);
        record.load_ended();
        self.report.acknowledged = record.snapshot().totals().accepted;
        let (gaps, frameworks_gap_ms, (old, new)) = result?;
        self.report.failovers.push(Failover {
            round,
            fault,
            old_leader: old.leader,
            new_leader: new.leader,
            // The first canary is the one that does not wait for its agent.
            writes_gap_ms: gaps[0],
            agents_gap_ms: gaps.into_iter().skip(1).max().unwrap_or_default(),
            frameworks_gap_ms,
        });
        let returned = until("all agents reconnect", async || {
            let connected = connected_agents(client).await?;
            let missing: Vec<_> = agents.difference(&connected).take(10).collect();
            ensure!(missing.is_empty(), "missing {missing:?}");
            Ok(())
        });
        let violation = returned.await.err().map(|error| error.to_string());
        self.note(Invariant::Heals, 1, Vec::from_iter(violation));
        Ok(())
    }

    async fn check_canaries(&mut self) -> anyhow::Result<()> {
        let mut violations = Vec::new();
        for canary in &mut self.canaries {
            violations.extend(canary.check(&self.lease.client).await?);
        }
        self.report.canaries_damaged += violations.len();
        self.note(Invariant::NoLostWrites, self.canaries.len(), violations);
        Ok(())
    }

    fn note(&mut self, invariant: Invariant, count: usize, violations: Vec<String>) {
        self.record.record_checks(invariant, count, &violations);
        self.report.violations.extend(violations);
    }

    async fn clean_up(&self) -> anyhow::Result<()> {
        self.lease.step(DrillAction::End, None).await.context("cannot end the drill")?;
        canary::wait_for_removal(self.lease).await
    }
}

/// Has the leader inject a fault, and waits until the cluster can spare a master again. Returns
/// the status before and after.
async fn inject(
    lease: &Lease,
    record: &Record,
    fault: DrillAction,
) -> anyhow::Result<(DrillStatus, DrillStatus)> {
    let observe = async || {
        let status = lease.status().await?;
        record.observe_leader(status.leader, status.term);
        anyhow::Ok(status)
    };
    // The leader refuses while a master lags, which may be brief.
    let old = until("the leader accepts the fault", async || {
        let status = observe().await?;
        lease.step(fault, Some(status.term)).await?;
        Ok(status)
    })
    .await?;
    let target = format!("master {}", old.leader);
    let kind = if fault == DrillAction::Isolate { "isolated" } else { "handed over" };
    record.fault_started(&target, kind);
    let is_over_at = Instant::now() + Duration::try_from_secs_f64(2.0 * old.isolation_seconds)?;
    let new = until("the masters recover", async || {
        let status = observe().await?;
        ensure!(status.term > old.term || Instant::now() > is_over_at, "the fault is still ahead");
        lease.check().await?.map_err(anyhow::Error::msg)?;
        Ok(status)
    })
    .await;
    record.fault_ended(&target, kind);
    let new = new?;
    ensure!(new.term > old.term, "no new leader was elected");
    Ok((old, new))
}

async fn connected_agents(client: &Client) -> anyhow::Result<BTreeSet<String>> {
    Ok(client.agents(&[("connected", "true")]).await?.into_iter().map(|it| it.id).collect())
}

/// Polls until `probe` succeeds, slowly enough for a cluster in use.
async fn until<T>(
    description: &str,
    mut probe: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    wait::until(description, DEADLINE, async || {
        let result = Box::pin(probe()).await;
        if result.is_err() {
            wait::sleep(POLL_INTERVAL).await;
        }
        result.map_err(|error| format!("{error:#}"))
    })
    .await
}
