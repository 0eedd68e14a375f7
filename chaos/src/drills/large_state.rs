//! Drill `large-state`: grows the state by hundreds of megabytes while one follower is throttled,
//! kills all masters, and then releases the state. The size must not cause an election (field
//! report L11), nothing may be lost in the kill, and the files must shrink again (L18).

use std::convert::Infallible;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::fixture::{DEADLINE, Fixture, Options};
use super::outcome::{Report, Round};
use super::workload::ROLE;
use crate::client::{Outcome, observe, wait};
use crate::cluster::Member;
use crate::cluster::process::Signal;
use crate::report::record::invariant::Invariant;

/// Size of a large label. The state holds it twice: in the reservation and in its operation.
const LABEL_BYTES: usize = 4_000;
/// Reservations of one transaction.
const BATCH_SIZE: usize = 100;
/// Transactions per minute of the drill (50 MB), and their overall limit.
const STEPS_PER_MINUTE: u64 = 62;
const STEPS_MAX: u64 = 10 * STEPS_PER_MINUTE;
/// The throttled follower's duty cycle of pausing and running.
const THROTTLE: [(Signal, Duration); 2] =
    [(Signal::STOP, Duration::from_millis(480)), (Signal::CONT, Duration::from_millis(20))];
/// Size limit of log and snapshot in a busy but empty cluster. Masters do not compact files below
/// half of this.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// Number of small operations within which the files must shrink to that limit.
const CHURN_MAX: usize = 4_000_000;
/// Small operations between two restarts of the masters.
const CHURN: usize = 250_000;

/// Runs one round with a state size proportional to `time`, and returns its report.
///
/// # Errors
/// Fails unless a cluster of at least three masters is running in the directory.
pub async fn run(options: Options, time: Duration) -> anyhow::Result<Report> {
    let mut fixture = Fixture::prepare(&options).await?;
    ensure!(fixture.workload.masters.len() >= 3, "the drill needs at least three masters");
    fixture.has_many_operations = true;
    let steps = usize::try_from((time.as_secs() * STEPS_PER_MINUTE / 60).clamp(1, STEPS_MAX))?;
    Ok(fixture.run_rounds(1, 0..steps, grow_and_shrink, async |_, _| Ok(())).await)
}

async fn grow_and_shrink(
    fixture: &mut Fixture,
    steps: &mut Range<usize>,
    round: usize,
) -> anyhow::Result<Round> {
    let (leader, term) = leader_and_term(fixture).await?;
    let before = reserved_milli(fixture).await?;
    let follower = Member::Master((leader + 1) % fixture.workload.masters.len());
    let grown = tokio::select! {
        grown = send(fixture, "RESERVE", steps.clone(), LABEL_BYTES) => grown,
        Err(error) = throttle(fixture, follower) => Err(error),
    };
    fixture.cluster.signal(follower, Signal::CONT)?;
    let reserved = grown?;
    check_digests_agree(fixture).await?;
    let (_, now) = leader_and_term(fixture).await?;
    let mut violations = Vec::from_iter((now != term).then(|| format!("term {now} after {term}")));

    let (recovery_ms, peak) = (kill_all(fixture).await?.as_millis(), file_bytes(fixture)?);
    let observed = reserved_milli(fixture).await? - before;
    let lost = (observed != i64::try_from(reserved)?)
        .then(|| format!("{observed} of {reserved} are held"));
    fixture.record.record_checks(Invariant::NoLostWrites, reserved, lost.as_slice());
    violations.extend(lost);

    let mut accepted = reserved + send(fixture, "UNRESERVE", steps.clone(), LABEL_BYTES).await?;
    while file_bytes(fixture)? > FILE_BYTES_MAX && fixture.record.is_running() {
        if accepted > CHURN_MAX {
            violations.push(format!("the files have not shrunk after {accepted} operations"));
            break;
        }
        for kind in ["RESERVE", "UNRESERVE"].repeat(CHURN / (2 * 10 * BATCH_SIZE)) {
            accepted += send(fixture, kind, 0..10, 0).await?;
        }
        // Files are compacted at the start.
        kill_all(fixture).await?;
    }
    check_digests_agree(fixture).await?;
    let fault = format!("{} MiB of files, then {}", peak >> 20, file_bytes(fixture)? >> 20);
    let target = "masters".to_owned();
    Ok(Round { round, target, fault, accepted, recovery_ms, violations, ..Round::default() })
}

/// Limits a process to 4 % of wall-clock time until this future is dropped.
async fn throttle(fixture: &Fixture, member: Member) -> anyhow::Result<Infallible> {
    loop {
        for (signal, time) in THROTTLE {
            fixture.cluster.signal(member, signal)?;
            wait::sleep(time).await;
        }
    }
}

/// Sends one transaction per step, round-robin over the agents; returns the operation count.
async fn send(
    fixture: &Fixture,
    kind: &str,
    steps: Range<usize>,
    label_bytes: usize,
) -> anyhow::Result<usize> {
    let workload = &fixture.workload;
    let mut target = workload.masters[leader_and_term(fixture).await?.0].clone();
    for step in steps.clone() {
        let operation = |number| {
            let label = format!("{}{step}-{number:0label_bytes$}", fixture.run_prefix);
            let what = json!({"resources": [workload.reserved("mem", 1, &label)]});
            let agent_id = &workload.agents[fixture.agent_of(step)];
            json!({"agent_id": agent_id, "type": kind, kind.to_lowercase(): what})
        };
        let body = json!({"operations": (0..BATCH_SIZE).map(operation).collect::<Vec<Value>>()});
        let outcome = wait::until(kind, DEADLINE, async || {
            match workload.client.send(&target, "/api/v1/transaction", &body).await {
                Outcome::NotExecuted { leader } => {
                    target = leader.unwrap_or_else(|| workload.next_master(&target));
                    Err("no master accepts it".to_owned())
                }
                other => Ok(other),
            }
        });
        match outcome.await? {
            Outcome::Accepted => {}
            other => bail!("{kind} {step}: {other:?}"),
        }
    }
    Ok(steps.len() * BATCH_SIZE)
}

/// Kills and restarts all masters; returns the time until all are ready.
async fn kill_all(fixture: &mut Fixture) -> anyhow::Result<Duration> {
    let masters: Vec<Member> = (0..fixture.workload.masters.len()).map(Member::Master).collect();
    fixture.cluster.terminate(&masters, &[Signal::KILL]).await?;
    let begin = Instant::now();
    fixture.start_dead()?;
    fixture.masters_ready().await?;
    Ok(begin.elapsed())
}

async fn check_digests_agree(fixture: &Fixture) -> anyhow::Result<()> {
    observe::digests_agree(&fixture.workload.client, &fixture.workload.masters, DEADLINE).await?;
    fixture.record.record_checks(Invariant::MastersAgree, 1, &[]);
    Ok(())
}

/// Returns the leader's index and term without reading the state.
async fn leader_and_term(fixture: &Fixture) -> anyhow::Result<(usize, u64)> {
    wait::until("a leader", DEADLINE, async || {
        for (index, master) in fixture.workload.masters.iter().enumerate() {
            let server = fixture.workload.client.get(master, "/api/v1/server").await?;
            if let Some(term) = server["term"].as_u64().filter(|_| server["role"] == "leader") {
                return Ok((index, term));
            }
        }
        Err("no master reports being the leader".to_owned())
    })
    .await
}

/// Returns the memory reserved for drills, once every agent is connected.
async fn reserved_milli(fixture: &Fixture) -> anyhow::Result<i64> {
    wait::until("all agents", DEADLINE, async || {
        let (leader, _) = leader_and_term(fixture).await.map_err(|error| error.to_string())?;
        let state =
            fixture.workload.client.get(&fixture.workload.masters[leader], "/state").await?;
        let agents = state["slaves"].as_array().into_iter().flatten();
        let active: Vec<&Value> = agents.filter(|agent| agent["active"] == true).collect();
        if active.len() < fixture.workload.agents.len() {
            return Err(format!("{} are active", active.len()));
        }
        let observed =
            active.iter().filter_map(|it| it["reserved_resources"][ROLE]["mem"].as_f64());
        Ok(observe::thousandths(observed.sum()))
    })
    .await?
}

/// Returns the largest combined size of log and snapshot on any master.
fn file_bytes(fixture: &Fixture) -> anyhow::Result<u64> {
    fixture.cluster.layout().masters.iter().try_fold(0, |largest, master| {
        let length = |name| {
            let path = Path::new(&master.work_dir).join(name);
            fs::metadata(&path).map(|file| file.len()).with_context(|| path.display().to_string())
        };
        Ok(largest.max(length("raft-log.redb")? + length("raft-snapshot.redb")?))
    })
}
