//! Drill `degraded`: masters half work under the storm's workload. Writes must resume during the
//! fault if a majority can commit, and after it otherwise.
//!
//! - `case.rs`: the faults and their targets
//! - `probes.rs`: the writes that measure the pause

mod case;
mod probes;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;

pub use self::case::{Case, Fault, Target};
use self::case::{Injector, Writes};
use self::probes::Probes;
use super::export::HistoryFile;
use super::{Load, check_exits};
use crate::cluster::Member;
use crate::cluster::network::Network;
use crate::cluster::throttle::LogPipe;
use crate::drills::cleanup::remove_all;
use crate::drills::fixture::{DEADLINE, Fixture, Options};
use crate::drills::links;
use crate::drills::outcome::Round;
use crate::report::record::invariant::Invariant;
use crate::report::{self, Column, Summary};

/// Approximate duration of a case.
pub(crate) const ROUND_TIME: Duration = Duration::from_secs(6);

/// How much longer a fault lasts if writes have not resumed.
const RESUME_DEADLINE: Duration = Duration::from_secs(30);

/// Few workers, so that a pause is due to the fault and not to the load.
const WORKERS: usize = 3;

/// The result of one case.
#[derive(Debug, Clone, Serialize)]
struct Measurement {
    fault: &'static str,
    on: &'static str,
    /// Whether writes succeeded again before the fault ended.
    resumed: bool,
    /// The longest time without an acknowledged write.
    pause_ms: u128,
    /// The number of new terms.
    elections: u64,
    /// From the end of the fault until a new write succeeded.
    healed_ms: u128,
}

const COLUMNS: &[Column<Measurement>] = &[
    ("FAULT", |it| it.fault.to_owned()),
    ("ON", |it| it.on.to_owned()),
    ("WRITES", |it| if it.resumed { "resumed" } else { "stopped" }.to_owned()),
    ("PAUSE MS", |it| it.pause_ms.to_string()),
    ("ELECTIONS", |it| it.elections.to_string()),
    ("HEALED MS", |it| it.healed_ms.to_string()),
];

/// The report of the drill. It serializes as the JSON report.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    seed: u64,
    cases: Vec<Measurement>,
    operations: usize,
    /// Descriptions of invariant violations.
    pub violations: Vec<String>,
    skipped: Vec<String>,
}

impl From<Report> for Summary {
    fn from(Report { seed, cases, operations, violations, skipped }: Report) -> Self {
        let (rounds, count) = (cases.len(), violations.len());
        let totals =
            format!("{rounds} cases, {operations} calls, {count} violations (seed {seed})");
        let table = report::table(COLUMNS, &cases);
        Self { rounds, operations, violations, skipped, table, totals }
    }
}

/// Chooses a different random case for each round, as far as there are any.
pub(crate) fn random_cases(options: &Options) -> Vec<Case> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    Case::select(&[], &[]).sample(&mut rng, options.rounds).copied().collect()
}

/// Runs the cases, cleans up, and returns a report with any violations. All calls on accounts are
/// written to `history`.
///
/// # Errors
/// Fails if no cluster is running in the directory, or `history` cannot be created.
pub async fn run(
    options: Options,
    mut cases: Vec<Case>,
    history: Option<&Path>,
) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let mut report = Report { seed: options.seed, ..Report::default() };
    let masters = fixture.workload.masters.len();
    if masters < 3 {
        report.skipped.push(format!("all cases: they need 3 masters; the cluster has {masters}"));
        return Ok(report);
    }
    let time = ROUND_TIME * u32::try_from(cases.len())?;
    let mut load = Load::new(&mut fixture, time, HistoryFile::create(history)?);
    load.workers = WORKERS;
    load.ledger.fill_bank(&fixture).await?;
    let mut logs = Vec::new();
    for master in (0..masters).map(Member::Master) {
        let log = LogPipe::open(fixture.cluster.log(master))?;
        fixture.wrappers.insert(master, log.wrapper());
        logs.push(log);
    }
    let injector = Injector { network: links::set_up(&mut fixture).await?, logs };
    for (fault, reason) in injector.unsupported(&fixture.cluster).await {
        if cases.extract_if(.., |case| case.fault == fault).count() > 0 {
            report.skipped.push(format!("{}: {reason}", fault.name()));
        }
    }
    let run_round = async |fixture: &mut Fixture, state: &mut (Injector, Load), round: usize| {
        let case = cases[round - 1];
        let done = Box::pin(run_case(fixture, state, round, case, &mut report)).await;
        done.with_context(|| format!("{} on {}", case.fault.name(), case.target.name()))
    };
    let tear_down = async |fixture: &mut Fixture, (injector, load): &mut (Injector, Load)| {
        // First, because the processes cannot work without this one until they have restarted.
        links::tear_down(fixture, injector.network.take()).await?;
        remove_all(&fixture.workload.client, &fixture.cluster, &probes::prefix(fixture)).await?;
        load.ledger.close(fixture).await
    };
    let rounds = fixture.run_rounds(cases.len(), (injector, load), run_round, tear_down);
    let checked = Summary::from(rounds.await);
    report.operations = checked.operations;
    report.violations.extend(checked.violations);
    Ok(report)
}

async fn run_case(
    fixture: &mut Fixture,
    (injector, load): &mut (Injector, Load),
    round: usize,
    case: Case,
    report: &mut Report,
) -> anyhow::Result<Round> {
    let (leader, count) = (fixture.leader().await?, fixture.workload.masters.len());
    let masters = match case.target {
        Target::Leader => vec![leader],
        Target::Follower => vec![(leader + fixture.rng.random_range(1..count)) % count],
        Target::All => (0..count).collect(),
    };
    load.baseline.degraded = masters.iter().copied().map(Member::Master).collect();
    let names: Vec<String> =
        load.baseline.degraded.iter().map(|it| fixture.cluster.name(*it)).collect();
    let mut probes = Probes::new(fixture)?;
    let done = load.run_round(fixture, round, async |fixture, _| {
        let measured = measure(fixture, injector, case, &masters, &mut probes).await;
        check_exits(fixture, &[]).await?;
        let measured = measured?;
        let Measurement { fault, on, pause_ms, elections, resumed, .. } = measured;
        report.cases.push(measured);
        if case.writes() == Writes::MustResume {
            // This violation leaves the cluster intact, so the other cases still run.
            let limit = RESUME_DEADLINE.as_secs();
            let stopped = (!resumed).then(|| format!("{fault} on {on}: no write in {limit} s"));
            fixture.record.record_checks(Invariant::MajorityWrites, 1, stopped.as_slice());
            report.violations.extend(stopped);
        }
        Ok(format!("{fault}, pause of {pause_ms} ms, {elections} elections"))
    });
    let mut done = Round { target: names.join(", "), ..done.await? };
    let lost = probes.check(fixture).await?;
    fixture.record.record_checks(Invariant::NoLostWrites, 1, lost.as_slice());
    done.violations.extend(lost);
    remove_all(&fixture.workload.client, &fixture.cluster, &probes::prefix(fixture)).await?;
    Ok(done)
}

/// Injects the fault, ends it, and waits until the cluster serves again.
async fn measure(
    fixture: &Fixture,
    injector: &Injector,
    case: Case,
    masters: &[usize],
    probes: &mut Probes,
) -> anyhow::Result<Measurement> {
    let (fault, on) = (case.fault.name(), case.target.name());
    let name = |master: &usize| fixture.cluster.name(Member::Master(*master));
    let first = probes.write_until_success(Instant::now(), DEADLINE).await?;
    first.context("no write succeeded before the fault")?;
    let term = highest_term(fixture).await?;

    let mut active = Vec::new();
    for master in masters {
        active.push(injector.inject(&fixture.cluster, case.fault, *master).await?);
        fixture.record.fault_started(&name(master), fault);
    }
    let began = Instant::now();
    let patience = match case.writes() {
        Writes::MustResume => RESUME_DEADLINE,
        Writes::MayFail | Writes::MustFail => Duration::ZERO,
    };
    let resumed = probes.write_until_success(began + case.duration(), patience).await?.is_some();
    let ended = Instant::now();
    drop(active);
    injector.network.iter().for_each(Network::open_links);
    masters.iter().for_each(|master| fixture.record.fault_ended(&name(master), fault));

    let healed = probes.write_until_success(ended, DEADLINE).await?;
    let limit = DEADLINE.as_secs();
    let healed = healed.with_context(|| format!("no write in {limit} s after the fault"))?;
    probes.finish().await;
    let has_succeeded = probes.first_success(began).is_some_and(|at| at < ended);
    if has_succeeded && case.writes() == Writes::MustFail {
        anyhow::bail!("a write was acknowledged although no majority could store it");
    }
    fixture.masters_ready().await?;
    Ok(Measurement {
        fault,
        on,
        resumed,
        pause_ms: probes.longest_pause(began, healed).as_millis(),
        elections: highest_term(fixture).await?.saturating_sub(term),
        healed_ms: (healed - ended).as_millis(),
    })
}

async fn highest_term(fixture: &Fixture) -> anyhow::Result<u64> {
    let mut highest = 0;
    for master in &fixture.workload.masters {
        let server = fixture.workload.client.get(master, "/api/v1/server").await;
        let term = server.map_err(anyhow::Error::msg)?["term"].as_u64();
        highest = term.with_context(|| format!("{master} reports no term"))?.max(highest);
    }
    Ok(highest)
}
