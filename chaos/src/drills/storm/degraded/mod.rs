//! Drill `degraded`: masters half work under the storm's workload. Writes must resume during the
//! fault if a majority can commit, and after it otherwise.
//!
//! - `case.rs`: the faults and their targets
//! - `expected.rs`: the expected result and the limit of each case
//! - `probes.rs`: the writes that measure the pause
//! - `report.rs`: the result

mod case;
mod expected;
mod probes;
mod report;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::case::Injector;
pub use self::case::{Case, Fault, Target};
use self::expected::{Expected, Writes};
use self::probes::Probes;
use self::report::Measurement;
pub use self::report::{Misses, Report};
use super::export::HistoryFile;
use super::{Load, check_exits};
use crate::cluster::Member;
use crate::cluster::throttle::LogPipe;
use crate::drills::cleanup::remove_all;
use crate::drills::fixture::{DEADLINE, Fixture, Options};
use crate::drills::links;
use crate::drills::outcome::Round;
use crate::report::record::invariant::Invariant;
use crate::report::{Summary, count};

/// Approximate duration of a case.
pub(crate) const ROUND_TIME: Duration = Duration::from_secs(6);

/// How much longer a fault lasts if writes have not resumed.
const RESUME_DEADLINE: Duration = Duration::from_secs(30);

/// Few workers, so that a pause is due to the fault and not to the load.
const WORKERS: usize = 3;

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
    misses: Misses,
    history: Option<&Path>,
) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    let mut report = Report::new(options.seed);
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
        let done = Box::pin(run_case(fixture, state, round, case, misses, &mut report)).await;
        done.with_context(|| case.to_string())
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
    misses: Misses,
    report: &mut Report,
) -> anyhow::Result<Round> {
    let (leader, size) = (fixture.leader().await?, fixture.workload.masters.len());
    let masters = match case.target {
        Target::Leader => vec![leader],
        Target::Follower => vec![(leader + fixture.rng.random_range(1..size)) % size],
        Target::All => (0..size).collect(),
    };
    load.baseline.degraded = masters.iter().copied().map(Member::Master).collect();
    let names: Vec<String> =
        load.baseline.degraded.iter().map(|it| fixture.cluster.name(*it)).collect();
    let mut probes = Probes::new(fixture, case.fault)?;
    let mut healed_ms = 0;
    let done = load.run_round(fixture, round, async |fixture, _| {
        let measured = measure(fixture, injector, case, &masters, &mut probes).await;
        check_exits(fixture, &[]).await?;
        let measured = measured?;
        healed_ms = measured.healed_ms;
        let result = if report.add(case, measured, misses) { "as expected" } else { "MISSED" };
        if Expected::of(case, None).writes == Writes::MustResume {
            // This violation leaves the cluster intact, so the other cases still run.
            let limit = RESUME_DEADLINE.as_secs();
            let stopped = (!measured.resumed).then(|| format!("{case}: no write in {limit} s"));
            fixture.record.record_checks(Invariant::MajorityWrites, 1, stopped.as_slice());
            report.violations.extend(stopped);
        }
        let (fault, elections) = (case.fault.name(), count(measured.elections, "election"));
        Ok(format!("{fault}, pause of {} ms, {elections}, {result}", measured.pause_ms))
    });
    let done = done.await?;
    // The round's own time of recovery includes the checks.
    let mut done = Round { target: names.join(", "), recovery_ms: healed_ms, ..done };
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
    let (fault, writes) = (case.fault.name(), Expected::of(case, None).writes);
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
    let patience = match writes {
        Writes::MustResume => RESUME_DEADLINE,
        Writes::MayFail | Writes::MustFail => Duration::ZERO,
    };
    let resumed = probes.write_until_success(began + case.duration(), patience).await?.is_some();
    let ended = Instant::now();
    drop(active);
    masters.iter().for_each(|master| fixture.record.fault_ended(&name(master), fault));

    // The writes go on meanwhile, because a time without any would count as a pause.
    let probing = probes.write_until_success(ended, DEADLINE);
    let ((), healed) = tokio::try_join!(biased; injector.heal(case.fault), probing)?;
    let limit = DEADLINE.as_secs();
    let healed = healed.with_context(|| format!("no write in {limit} s after the fault"))?;
    probes.finish().await;
    let has_succeeded = probes.first_success(began).is_some_and(|at| at < ended);
    if has_succeeded && writes == Writes::MustFail {
        anyhow::bail!("a write was acknowledged although the fault must stop all writes");
    }
    fixture.masters_ready().await?;
    Ok(Measurement {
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
