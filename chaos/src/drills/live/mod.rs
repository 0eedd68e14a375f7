//! The drill for a cluster in use. It needs only the API: the leader injects the faults into
//! itself, and decides whether they are safe.
//!
//! The isolated leader behaves like a frozen process: its kernel accepts connections, and nothing
//! answers. The drill's waits grow in proportion to the isolation. A gap that ended only with the
//! isolation is a lower bound, and violates any `--max-gap`. So does a gap for writes or agents
//! that could not be measured. The first violation ends the drill, and so does a fault that the
//! leader keeps refusing. If no agent has room for canaries, the drill injects nothing and fails.
//!
//! - `lease.rs`: the steps of a drill at the masters
//! - `fault.rs`: one fault, and the leaders and agents after it
//! - `canary.rs`: reservations and volumes that count the acknowledged calls
//! - `framework.rs`: a framework that takes no offers, and the outages of the others
//! - `gap.rs`: measures the pauses between successful calls
//! - `instances.rs`: detects restarts of the services' instances
//! - `report.rs`: the result as text, JSON and HTML

mod canary;
mod fault;
mod framework;
mod gap;
mod instances;
mod lease;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use client::latest::{DRILL_ROLE as ROLE, DrillAction};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use self::canary::Canary;
use self::fault::{Fault, Succession};
use self::framework::Framework;
use self::gap::Window;
use self::instances::Excluded;
pub use self::lease::Lease;
pub use self::report::Report;
use self::report::{Failover, Gaps};
use crate::report::record::Record;
use crate::report::record::invariant::Invariant;
use crate::wait;

/// The limit of each call.
const DEADLINE: Duration = Duration::from_secs(90);
/// The time for frameworks to return after the last fault. Marathon has to restart.
const RETURN_TIME: Duration = Duration::from_secs(30);
/// The pause between the reads of a wait. Some of them list all agents.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The settings of a live drill.
pub struct Options<'a> {
    /// The principal that owns the canaries.
    pub principal: Option<&'a str>,
    /// The number of rounds.
    pub rounds: usize,
    /// A longer gap is a violation.
    pub max_gap: Option<Duration>,
    /// Receives a line for each step.
    pub progress: fn(&str),
}

/// Runs the rounds under a lease that was just taken, and gives it up.
///
/// # Errors
/// Fails if the canaries cannot be set up. Later failures are violations in the report.
pub async fn run(lease: &Lease, options: Options<'_>, record: &Record) -> anyhow::Result<Report> {
    let max_gap_ms = options.max_gap.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
    let mut drill = Drill {
        lease,
        options,
        record,
        report: Report { max_gap_ms, id: lease.id, started_at: unix_time(), ..Report::default() },
        agents: BTreeMap::new(),
        excluded: Excluded::default(),
        canaries: Vec::new(),
        framework: None,
    };
    let work = Box::pin(async {
        drill.set_up().await?;
        let down = framework::down(&lease.client).await?;
        let rounds = drill.run_rounds().await;
        anyhow::Ok(if rounds.is_ok() { drill.await_frameworks(&down).await } else { rounds })
    });
    let result = tokio::select! {
        result = work => result,
        error = lease.keep() => Ok(Err(error.into())),
    };
    let cleaned = Box::pin(drill.clean_up()).await;
    let errors = [result?.err(), cleaned.err()].into_iter().flatten();
    drill.report.violations.extend(errors.map(|error| format!("{error:#}")));
    drill.report.interrupted = !record.is_running() && drill.report.rounds < drill.options.rounds;
    drill.report.ended_at = unix_time();
    drill.report.outcome = drill.report.result().outcome;
    Ok(drill.report)
}

fn unix_time() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

struct Drill<'a> {
    lease: &'a Lease,
    options: Options<'a>,
    record: &'a Record,
    report: Report,
    /// The addresses, by id, of the agents that have responded since the start.
    agents: BTreeMap<String, String>,
    excluded: Excluded,
    canaries: Vec<Canary>,
    framework: Option<Framework>,
}

/// Each canary's result, or `None` if its agent has not responded in time.
type Results<T> = Vec<Option<anyhow::Result<T>>>;

impl Drill<'_> {
    async fn set_up(&mut self) -> anyhow::Result<()> {
        let (client, cluster) = (&self.lease.client, &mut self.report.cluster);
        let members = client.servers().await?.into_iter();
        cluster.masters = members.map(|it| (it.id, it.advertise.unwrap_or(it.peer))).collect();
        cluster.id = client.server().await?.cluster_id.unwrap_or_default();
        let agents = client.agents(&[("connected", "true")]).await?;
        cluster.agents = agents.len();
        self.agents = agents.into_iter().map(|it| (it.id, it.address)).collect();
        self.report.masters = cluster.masters.keys().copied().collect();
        self.create_canaries().await?;
        match Framework::subscribe(client, self.options.principal).await {
            Ok(framework) => self.framework = Some(framework),
            Err(error) => _ = self.report.skipped.insert(format!("frameworks: {error:#}")),
        }
        let hidden = client.diagnostics().await?.services_hidden;
        if hidden > 0 {
            self.report.skipped.insert(format!("{hidden} services that you may not view"));
        }
        Ok(())
    }

    async fn create_canaries(&mut self) -> anyhow::Result<()> {
        (self.options.progress)("creating the canaries");
        self.canaries = canary::create(self.lease, self.options.principal, &self.agents).await?;
        let hosts = self.canaries.iter().map(|it| self.agents[&it.agent_id].clone());
        self.report.cluster.measured_agents.extend(hosts);
        if !self.canaries.iter().any(Canary::has_volume) {
            self.report.skipped.insert("volumes: no agent has unreserved root disk".to_owned());
        }
        Ok(())
    }

    async fn run_rounds(&mut self) -> anyhow::Result<()> {
        let mut current = instances::read(&self.lease.client).await?;
        let crashing = current.iter().filter(|it| it.crashing);
        self.excluded.crashing.extend(crashing.map(|it| it.name.clone()));
        for round in 1..=self.options.rounds {
            for fault in [DrillAction::Transfer, DrillAction::Isolate] {
                if !self.record.is_running() || !self.report.violations.is_empty() {
                    return Ok(());
                }
                // The canary for committed calls may have been lost with its agent.
                if self.canaries.iter().all(|it| it.waits_for_agent) {
                    self.create_canaries().await?;
                }
                let failover = Box::pin(self.fail_over(round, fault)).await;
                failover.with_context(|| format!("round {round}, {fault}"))?;
                self.check_canaries().await?;
                let after = instances::read(&self.lease.client).await?;
                let found = instances::compare(&current, &after, &self.excluded);
                current = after;
                self.report.instances = self.report.instances.max(found.checked);
                self.report.instances_restarted += found.restarts.len();
                self.report.skipped.extend(found.skipped);
                self.note(Invariant::NoRestarts, found.checked, found.restarts);
            }
            self.report.rounds = round;
        }
        Ok(())
    }

    /// Waits for the frameworks to subscribe again, apart from those that were down `before`.
    async fn await_frameworks(&mut self, before: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let end = Instant::now() + RETURN_TIME;
        loop {
            let mut down = framework::down(&self.lease.client).await?;
            down.retain(|id, _| !before.contains_key(id));
            if down.is_empty() || Instant::now() >= end || !self.record.is_running() {
                self.report.frameworks_down = down;
                return Ok(());
            }
            if down != self.report.frameworks_down {
                let names = report::list(down.values().cloned());
                (self.options.progress)(&format!("waiting for frameworks to return: {names}"));
                self.report.frameworks_down = down;
            }
            wait::sleep(POLL_INTERVAL * 4).await;
        }
    }

    /// Injects one fault while all canaries make calls.
    async fn fail_over(&mut self, round: usize, action: DrillAction) -> anyhow::Result<()> {
        let (lease, record, client) = (self.lease, self.record, &self.lease.client);
        let Options { rounds, progress, .. } = self.options;
        let progress = |text: &str| progress(&format!("round {round} of {rounds}: {text}"));
        let agents: BTreeSet<String> = self.agents.keys().cloned().collect();
        let (fault, window) = (Fault { lease, record, action }, Window::default());
        let inject = async {
            let succession = fault.inject(agents.clone(), progress).await?;
            window.close();
            progress(&format!("master {} leads", succession.leader));
            anyhow::Ok((succession, fault.lost(agents).await?))
        };
        let loads = self.canaries.iter_mut().map(|it| it.load(client, record, &window));
        let loads = join_all(loads.map(|load| window.limit(lease.patience(), load)));
        let framework = async {
            let Some(framework) = &mut self.framework else { return Ok(None) };
            window.longest_gap(async || framework.ping(client).await).await.map(Some)
        };
        record.load_started();
        let result = tokio::try_join!(async { anyhow::Ok(loads.await) }, framework, inject);
        record.load_ended();
        self.report.acknowledged = record.snapshot().totals().accepted;
        self.report.has_unmeasured_fault = true;
        let (results, frameworks, (succession, lost)) = result?;
        let results = self.skip_lost(lost, results);
        self.check_succession(&succession);

        let mut gaps = Gaps { frameworks, ..Gaps::default() };
        for (canary, gap) in self.canaries.iter().zip(results?) {
            let longest = if canary.waits_for_agent { &mut gaps.agents } else { &mut gaps.writes };
            *longest = Some(gap).max(*longest);
        }
        let Succession { old, new, leader, .. } = succession;
        let mut ended_with_isolation = Vec::new();
        if action == DrillAction::Isolate && self.report.violations.is_empty() {
            ended_with_isolation =
                gaps.spanning(Duration::try_from_secs_f64(old.isolation_seconds)?);
        }
        self.report.add(Failover {
            round,
            fault: action,
            old_leader: old.leader,
            new_leader: new.leader,
            final_leader: leader,
            gaps,
            ended_with_isolation,
        });
        ensure!(
            !self.agents.is_empty(),
            "no agent responds to master {}; if they are running, use `holdfast server \
             transfer-leader`",
            self.report.master(leader)
        );
        Ok(())
    }

    /// Blames the successor for the agents that have returned only after it lost the lead.
    fn check_succession(&mut self, succession: &Succession) {
        let returned = report::list(succession.stranded.iter().filter_map(|id| self.agent(id)));
        let violation = if returned.is_empty() {
            succession.refusal.as_ref().map(|it| format!("the masters have not recovered: {it}"))
        } else {
            Some(format!(
                "master {} failed as the successor, and gave the lead to master {}: it was not \
                 reached by {returned}",
                self.report.master(succession.new.leader),
                succession.leader
            ))
        };
        self.note(Invariant::Heals, 1, Vec::from_iter(violation));
    }

    /// Describes an agent, unless it has been skipped.
    fn agent(&self, id: &str) -> Option<String> {
        self.agents.get(id).map(|address| format!("agent {id} ({address})"))
    }

    /// Skips the `lost` agents from now on, and those whose canaries have no result. Returns the
    /// results of the remaining canaries.
    fn skip_lost<T>(
        &mut self,
        mut lost: BTreeSet<String>,
        results: Results<T>,
    ) -> anyhow::Result<Vec<T>> {
        let mut all: Vec<_> = std::mem::take(&mut self.canaries).into_iter().zip(results).collect();
        let silent = all.iter().filter(|it| it.1.as_ref().is_none_or(canary::has_lost_its_agent));
        lost.extend(silent.map(|(canary, _)| canary.agent_id.clone()));
        all.retain(|(canary, _)| !lost.contains(&canary.agent_id));
        let (canaries, results): (Vec<_>, Results<T>) = all.into_iter().unzip();
        self.canaries = canaries;
        self.skip(lost, "stopped responding during the drill");
        results.into_iter().flatten().collect()
    }

    fn skip(&mut self, agents: BTreeSet<String>, reason: &str) {
        if agents.is_empty() {
            return;
        }
        let names = report::list(agents.iter().filter_map(|id| self.agent(id)));
        (self.options.progress)(&format!("skipping {names}: {reason}"));
        self.report.skipped.insert(format!("{names}: {reason}"));
        self.agents.retain(|id, _| !agents.contains(id));
        self.excluded.agents.extend(agents);
    }

    async fn check_canaries(&mut self) -> anyhow::Result<()> {
        let lease = self.lease;
        let checks = self.canaries.iter_mut().map(|it| it.check(&lease.client));
        let results = join_all(checks.map(|check| timeout(lease.patience(), check))).await;
        let results = results.into_iter().map(Result::ok).collect();
        let violations: Vec<String> =
            self.skip_lost(BTreeSet::new(), results)?.into_iter().flatten().collect();
        self.report.canaries_damaged += violations.len();
        self.note(Invariant::NoLostWrites, self.canaries.len(), violations);
        Ok(())
    }

    fn note(&mut self, invariant: Invariant, count: usize, violations: Vec<String>) {
        self.record.record_checks(invariant, count, &violations);
        self.report.violations.extend(violations);
    }

    async fn clean_up(&mut self) -> anyhow::Result<()> {
        (self.options.progress)("removing the canaries");
        self.lease.step(DrillAction::End, None).await.context("cannot end the drill")?;
        let late = canary::wait_for_removal(self.lease, &self.agents).await?;
        self.skip(late, "canaries are not removed yet; see `holdfast purge list`");
        Ok(())
    }
}

/// Polls until `probe` succeeds, slowly enough for a cluster in use.
async fn until<T>(
    description: &str,
    deadline: Duration,
    mut probe: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    wait::until(description, deadline, async || {
        let result = Box::pin(probe()).await;
        if result.is_err() {
            wait::sleep(POLL_INTERVAL).await;
        }
        result.map_err(|error| format!("{error:#}"))
    })
    .await
}
